//! A group of members on loopback, and a lessee that asks whoever leads.

use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use lessor::backend::{BackendError, RedbBackend};
use lessor::driver::{CallError, Handle};
use lessor::{LeaseId, MemberId, Request, RequestError, Response};
use lessor_raft::{Config, OpenError, Remedy, open_with_group};
use tempfile::TempDir;
use tokio::time::{sleep, timeout};

pub(crate) struct Group {
    folder: TempDir,
    pub(crate) addresses: Vec<(MemberId, String)>,
    /// Of the members that run, by their position.
    pub(crate) handles: Vec<Option<Handle>>,
    /// The same, for changes of the membership.
    pub(crate) memberships: Vec<Option<lessor_raft::Group>>,
}

impl Group {
    /// Founds a group of so many members.
    pub(crate) async fn found(members: u64) -> Self {
        let mut group = Self::prepare(members);
        for member in 1..=members {
            group.open(member).await.unwrap();
        }
        group
    }

    /// A group none of which runs yet.
    pub(crate) fn prepare(members: u64) -> Self {
        let addresses = (1..=members).map(|id| (MemberId(id), free_address())).collect();
        let handles = (0..members).map(|_| None).collect();
        let memberships = (0..members).map(|_| None).collect();
        Self { folder: tempfile::tempdir().unwrap(), addresses, handles, memberships }
    }

    pub(crate) fn store(&self, member: u64) -> PathBuf {
        self.folder.path().join(format!("{member}.redb"))
    }

    pub(crate) fn config(&self, member: u64) -> Config {
        let mut config = Config::new(MemberId(member), self.store(member), self.addresses.clone());
        // Tests look for the member that leads.
        config.forwards = false;
        config
    }

    pub(crate) async fn open(&mut self, member: u64) -> Result<(), OpenError> {
        self.open_as(member, self.config(member)).await
    }

    pub(crate) async fn open_as(&mut self, member: u64, config: Config) -> Result<(), OpenError> {
        let (handle, group) = open_with_group(config).await?;
        self.handles[position(member)] = Some(handle);
        self.memberships[position(member)] = Some(group);
        Ok(())
    }

    pub(crate) fn membership(&self, member: u64) -> &lessor_raft::Group {
        self.memberships[position(member)].as_ref().expect("it was opened")
    }

    /// Ends a member as a crash would.
    pub(crate) async fn kill(&mut self, member: u64) {
        let handle = self.handles[position(member)].take().expect("it runs");
        handle.abort();
        // Its file and its port are free a moment later.
        while is_open(&self.store(member)) {
            sleep(Duration::from_millis(5)).await;
        }
    }

    /// Waits until the engine of a member has ended and must be replaced, and says why.
    pub(crate) async fn why_ended(&mut self, member: u64) -> String {
        let handle = self.handles[position(member)].take().expect("it was opened");
        let ended = timeout(Duration::from_secs(10), async {
            loop {
                match handle.lookup(lease(1)).await {
                    Err(CallError::Failed(error)) => {
                        assert_eq!(Remedy::of(&error), Remedy::Replace, "{error}");
                        return error.to_string();
                    }
                    Ok(_) | Err(_) => sleep(Duration::from_millis(20)).await,
                }
            }
        });
        ended.await.expect("it ends")
    }

    /// Asks one member after another until one serves, and says which.
    pub(crate) async fn ask(&self, request: Request) -> (u64, Response) {
        let served = timeout(Duration::from_secs(30), async {
            loop {
                for (member, handle) in (1..).zip(&self.handles) {
                    let Some(handle) = handle else { continue };
                    match handle.request(request.clone()).await {
                        Ok(response) => return (member, response),
                        Err(CallError::Request(
                            RequestError::NotPrimary { .. } | RequestError::Unknown,
                        )) => {}
                        Err(error) => panic!("member {member}, {request:?}: {error}"),
                    }
                }
                sleep(Duration::from_millis(20)).await;
            }
        });
        served.await.expect("a majority serves")
    }
}

/// A loopback address below the ephemeral ports, so that no outgoing connection takes it while its member is down.
#[expect(clippy::disallowed_methods, reason = "keeps concurrent test runs apart")]
pub(crate) fn free_address() -> String {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    let port =
        || 10_000 + (std::process::id() % 40 * 500 + NEXT.fetch_add(1, Ordering::Relaxed)) % 20_000;
    let is_free = |address: &String| TcpListener::bind(address).is_ok();
    std::iter::repeat_with(|| format!("127.0.0.1:{}", port())).find(is_free).unwrap()
}

fn position(member: u64) -> usize {
    usize::try_from(member - 1).unwrap()
}

/// Whether somebody has a store open.
fn is_open(store: &Path) -> bool {
    matches!(RedbBackend::open(store), Err(BackendError::Locked { .. }))
}

pub(crate) fn lease(id: i64) -> LeaseId {
    LeaseId::new(id).unwrap()
}
