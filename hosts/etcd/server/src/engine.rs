//! The running member behind the service. A defragmentation stops it, and opens another for the same node.

use std::sync::Arc;
use std::time::Duration;

use lessor::driver::{DriverError, Handle};
use lessor_etcd::{KeyStore, Node, Replica};
use lessor_raft::internal::{BackupSource, open_on};
use lessor_raft::{Group, OpenError, RaftError};
use tokio::sync::Semaphore;
use tokio::time::{sleep, timeout};

use crate::config::Config;
use crate::{Failure, remedy, revision};

const STOP_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) struct Engine {
    pub(crate) node: Node,
    pub(crate) group: Group,
    pub(crate) replica: Replica,
    /// Has no permits; closing it ends the streams that wait for this replica.
    pub(crate) closing: Arc<Semaphore>,
    pub(crate) handle: Handle,
    /// `None` if the member has no data directory, because another program has opened it.
    pub(crate) backups: Option<BackupSource>,
}

/// Why the cluster does not accept a member's store.
#[derive(PartialEq, Eq)]
pub(crate) enum Rejected {
    /// The cluster knows another store under that member ID, or was bootstrapped differently.
    Mismatch,
    /// The cluster was recovered without this member.
    Superseded,
}

impl Rejected {
    #[expect(clippy::wildcard_enum_match_arm, reason = "the enum is non-exhaustive")]
    fn of(error: &DriverError) -> Option<Self> {
        let DriverError::Log(error) = error else { return None };
        match error.downcast_ref()? {
            RaftError::StoreMismatch { .. } | RaftError::GroupMismatch(_) => Some(Self::Mismatch),
            RaftError::Superseded(_) => Some(Self::Superseded),
            _ => None,
        }
    }
}

impl Engine {
    pub(crate) async fn open(config: &Config) -> Result<Self, OpenError> {
        let replica = Replica::new();
        let opened = open_on(config.platform.clone(), config.raft.clone(), |store, info| {
            let store = KeyStore::new(store, replica.clone()).deferring();
            if info.has_log || config.keeps_revision {
                store
            } else {
                let now = config.platform.unix_micros();
                let is_alone = config.raft.members.len() == 1;
                let least = config.min_revision;
                store.advancing_with(Box::new(move |stored, index| {
                    revision::after_recovery(stored, index.0, now, is_alone, least)
                }))
            }
        });
        let (handle, group, backups) = opened.await?;
        Ok(Self { backups: Some(backups), ..Self::new(handle, group, replica, config) })
    }

    /// Opens the successor of a stopped engine, and resumes the paused node on it.
    pub(crate) async fn reopen(
        &self,
        config: &Config,
        replica: &Replica,
    ) -> Result<Self, OpenError> {
        let wrap = |store, _| KeyStore::new(store, replica.clone()).deferring();
        let (handle, group, backups) =
            open_on(config.platform.clone(), config.raft.clone(), wrap).await?;
        self.node.resume(handle.clone());
        let node = self.node.clone();
        let closing = self.closing.clone();
        Ok(Self { node, group, replica: replica.clone(), closing, handle, backups: Some(backups) })
    }

    pub(crate) fn new(handle: Handle, group: Group, replica: Replica, config: &Config) -> Self {
        let node = Node::new(handle.clone(), replica.clone(), config.node.clone());
        Self { node, group, replica, closing: Semaphore::new(0).into(), handle, backups: None }
    }

    /// False if another program has opened the member.
    pub(crate) fn has_data_dir(&self) -> bool {
        self.backups.is_some()
    }

    /// Ends the streams, and waits until all lock and campaign calls have left their queues.
    pub(crate) async fn drain(&self) {
        self.closing.close();
        while self.node.has_waiters() {
            sleep(Duration::from_millis(5)).await;
        }
    }

    /// Stops the engine, and tells whether it had ended because the cluster has rejected it.
    pub(crate) async fn rejected(&self) -> Option<Rejected> {
        Rejected::of(&*timeout(STOP_TIMEOUT, self.handle.stop()).await.ok()?.err()?)
    }

    /// Stops the engine. A leader transfers its leadership first.
    pub(crate) async fn stop(&self, config: &Config) -> Result<(), Failure> {
        let Ok(stopped) = timeout(STOP_TIMEOUT, self.handle.stop()).await else {
            return Err(
                format!("the store did not close within {STOP_TIMEOUT:?}; check the disk").into()
            );
        };
        stopped.map_err(|error| remedy::of_exit(&error, config))
    }
}
