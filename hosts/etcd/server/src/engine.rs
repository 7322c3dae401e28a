//! The running member behind the service. A defragmentation stops it, and opens another for the same node.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use lessor::driver::{DriverError, Handle};
use lessor_etcd::{KeyStore, Node, Replica};
use lessor_raft::{Group, OpenError, RaftError, Remedy};
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};

use crate::config::Config;

const STOP_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) struct Engine {
    pub(crate) node: Node,
    pub(crate) group: Group,
    /// Has no permits; closing it ends the streams that wait for this replica.
    pub(crate) closing: Arc<Semaphore>,
    pub(crate) handle: Handle,
}

impl Engine {
    pub(crate) async fn open(config: &Config) -> Result<Self, OpenError> {
        let replica = Replica::new();
        let opened = lessor_raft::open_with(config.raft.clone(), |store, info| {
            let store = KeyStore::new(store, replica.clone()).deferring();
            if info.has_log || config.keeps_revision {
                store
            } else {
                store.advancing_to(unused_revision())
            }
        });
        let (handle, group) = opened.await?;
        Ok(Self::new(handle, group, replica, config))
    }

    /// Opens the successor of a stopped engine, and resumes the paused node on it.
    pub(crate) async fn reopen(
        &self,
        config: &Config,
        replica: &Replica,
    ) -> Result<Self, OpenError> {
        let wrap = |store| KeyStore::new(store, replica.clone()).deferring();
        let (handle, group) = lessor_raft::open_with_backend(config.raft.clone(), wrap).await?;
        self.node.resume(handle.clone());
        Ok(Self { node: self.node.clone(), group, closing: self.closing.clone(), handle })
    }

    pub(crate) fn new(handle: Handle, group: Group, replica: Replica, config: &Config) -> Self {
        let node = Node::new(handle.clone(), replica, config.node.clone());
        Self { node, group, closing: Semaphore::new(0).into(), handle }
    }

    /// Ends the streams, and returns when the waiters among them have left their queues.
    pub(crate) async fn drain(&self) {
        self.closing.close();
        while self.node.has_waiters() {
            sleep(Duration::from_millis(5)).await;
        }
    }

    /// Whether the engine has ended because the cluster knows another store under its ID.
    pub(crate) async fn is_rejected(&self) -> bool {
        let Ok(Err(error)) = timeout(STOP_TIMEOUT, self.handle.stop()).await else { return false };
        let DriverError::Log(error) = &*error else { return false };
        matches!(error.downcast_ref(), Some(RaftError::StoreMismatch { .. }))
    }

    /// A leader hands over first.
    pub(crate) async fn stop(&self) -> Result<(), String> {
        let Ok(stopped) = timeout(STOP_TIMEOUT, self.handle.stop()).await else {
            return Err(format!("the store did not close within {STOP_TIMEOUT:?}; check the disk"));
        };
        stopped.map_err(|error| format!("{error} ({})", advice(Remedy::of(&error))))
    }
}

/// Microseconds since 1970. No cluster makes a million revisions a second, so this is above the old one's, even if
/// the same backup is restored twice. It stays exact in a JavaScript number.
pub(crate) fn unused_revision() -> i64 {
    SystemTime::UNIX_EPOCH
        .elapsed()
        .ok()
        .and_then(|time| time.as_micros().try_into().ok())
        .unwrap_or(0)
}

pub(crate) fn open_failure(error: &OpenError) -> String {
    format!("{error} ({})", advice(error.remedy()))
}

#[expect(clippy::wildcard_enum_match_arm, reason = "the enum is non-exhaustive")]
fn advice(remedy: Remedy) -> &'static str {
    match remedy {
        Remedy::Replace => {
            "replace this member: remove it from the cluster, start it with an empty --data-dir, and add it again"
        }
        Remedy::Reconfigure => "check --name, --data-dir and --initial-cluster",
        Remedy::Upgrade => "run a newer release",
        _ => "restart this member once the cause is gone",
    }
}
