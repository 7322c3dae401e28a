//! A cluster on loopback, and a client that finds its leader.

use std::path::{Path, PathBuf};
use std::time::Duration;

use lessor::backend::{BackendError, RedbBackend};
use lessor::driver::{CallError, Handle};
use lessor::{Error, LeaseId, MemberId, Request, RequestError, Response, Term, Ttl};
use lessor_raft::{Config, GroupError, OpenError, Remedy, open_with_group};
use tempfile::TempDir;
use test_support::ports::free_address;
use test_support::timing::{eventually, within};
use tokio::time::sleep;

/// A TTL that outlasts every test.
pub(crate) const DAY: Ttl = Ttl::from_secs(86_400);

pub(crate) struct Group {
    directory: TempDir,
    pub(crate) addresses: Vec<(MemberId, String)>,
    /// The handles of the running members, by position.
    pub(crate) handles: Vec<Option<Handle>>,
    /// The members' `Group` handles, by position, for membership changes.
    pub(crate) memberships: Vec<Option<lessor_raft::Group>>,
}

impl Group {
    /// Bootstraps a cluster.
    pub(crate) async fn bootstrap(members: u64) -> Self {
        let mut group = Self::prepare(members);
        for member in 1..=members {
            group.open(member).await.unwrap();
        }
        group
    }

    /// A cluster whose members are not yet started.
    pub(crate) fn prepare(members: u64) -> Self {
        let addresses = (1..=members).map(|id| (MemberId(id), free_address())).collect();
        let handles = (0..members).map(|_| None).collect();
        let memberships = (0..members).map(|_| None).collect();
        Self { directory: tempfile::tempdir().unwrap(), addresses, handles, memberships }
    }

    pub(crate) fn store(&self, member: u64) -> PathBuf {
        self.directory.path().join(format!("{member}.redb"))
    }

    pub(crate) fn journal(&self, member: u64) -> PathBuf {
        self.store(member).with_added_extension("journal")
    }

    pub(crate) fn config(&self, member: u64) -> Config {
        let mut config = Config::new(MemberId(member), self.store(member), self.addresses.clone());
        // Tests look for the member that leads.
        config.forwards = false;
        config.leases.lock_ttl = Some(Duration::ZERO);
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

    /// Waits until a member's engine has failed permanently and closed its store, and returns the reason.
    pub(crate) async fn exit_reason(&mut self, member: u64) -> String {
        let handle = self.handles[position(member)].take().expect("it was opened");
        let ended = within("the end of a member", async {
            loop {
                match handle.lookup(lease(1)).await {
                    Err(CallError::Failed(error)) => {
                        assert_eq!(Remedy::of(&error), Remedy::Replace, "{error}");
                        // Calls fail before the store is closed.
                        handle.stop().await.expect_err("it has failed");
                        return error.to_string();
                    }
                    Ok(_) | Err(_) => sleep(Duration::from_millis(20)).await,
                }
            }
        });
        ended.await
    }

    /// Tries the members in turn, and returns the one that served. A grant that timed out but was applied gets the
    /// response of a renew.
    pub(crate) async fn submit(&self, mut request: Request) -> (u64, Response) {
        let served = async {
            let mut is_in_doubt = false;
            loop {
                for (member, handle) in (1..).zip(&self.handles) {
                    let Some(handle) = handle else { continue };
                    match handle.request(request.clone()).await {
                        Ok(response) => return (member, response),
                        Err(error) if is_transient(&error) => {
                            is_in_doubt |= error == RequestError::Unknown.into();
                        }
                        Err(error) => {
                            if let Request::Grant { id: Some(id), .. } = request
                                && is_in_doubt
                                && error.refusal() == Some(Error::LeaseExists)
                            {
                                request = Request::Renew { id };
                            } else {
                                panic!("member {member}, {request:?}: {error}");
                            }
                        }
                    }
                }
                sleep(Duration::from_millis(20)).await;
            }
        };
        within("a majority that serves", served).await
    }

    fn running(&self) -> impl Iterator<Item = u64> {
        (1..).zip(&self.handles).filter_map(|(member, handle)| handle.as_ref().map(|_| member))
    }

    /// Makes a call at the current leader, which is passed as its argument.
    pub(crate) async fn at_leader<T>(
        &self,
        call: impl AsyncFn(u64) -> Result<T, GroupError>,
    ) -> Result<T, GroupError> {
        eventually("a call at the leader", async || match call(self.leader().await).await {
            Err(GroupError::NotLeader { .. }) => None,
            result => Some(result),
        })
        .await
    }

    pub(crate) async fn leader(&self) -> u64 {
        eventually("a leader", async || {
            for member in self.running() {
                if self.membership(member).members().await.is_ok() {
                    return Some(member);
                }
            }
            None
        })
        .await
    }

    /// The latest term that a running member has seen. It rises with each election.
    pub(crate) async fn term(&self) -> Term {
        let mut term = Term(0);
        for member in self.running() {
            term = term.max(self.membership(member).status().await.unwrap().term);
        }
        term
    }

    /// Waits until all members know each other's stores: the leader has had contact with all, and all have applied a
    /// later entry.
    pub(crate) async fn settle(&self) {
        for _ in 0..2 {
            let (leader, _) = self.submit(Request::Grant { id: None, ttl: DAY }).await;
            let end = self.membership(leader).status().await.unwrap().committed;
            let members = async |leader| self.membership(leader).members().await;
            eventually("replication", async || {
                let members = self.at_leader(members).await.unwrap();
                members.iter().all(|member| member.behind == 0).then_some(())
            })
            .await;
            for member in self.running() {
                eventually("catching up", async || {
                    (self.membership(member).status().await.unwrap().applied >= end).then_some(())
                })
                .await;
            }
        }
    }
}

/// Repeats an idempotent call through timeouts and elections.
pub(crate) async fn served<T, F: Future<Output = Result<T, CallError>>>(
    call: impl Fn() -> F,
) -> Result<T, CallError> {
    let retry = async {
        loop {
            match call().await {
                Err(error) if is_transient(&error) => sleep(Duration::from_millis(20)).await,
                result => return result,
            }
        }
    };
    within("a response", retry).await
}

fn is_transient(error: &CallError) -> bool {
    matches!(error, CallError::Request(RequestError::NotPrimary { .. } | RequestError::Unknown))
}

fn position(member: u64) -> usize {
    usize::try_from(member - 1).unwrap()
}

/// Whether the store is locked.
fn is_open(store: &Path) -> bool {
    matches!(RedbBackend::open(store), Err(BackendError::Locked { .. }))
}

pub(crate) fn lease(id: i64) -> LeaseId {
    LeaseId::new(id).unwrap()
}
