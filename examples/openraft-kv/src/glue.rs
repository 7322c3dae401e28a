//! Joins openraft to the lease engine. openraft's state machine only passes entries on, and the engine applies them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::{fmt, io};

use futures_util::{Stream, TryStreamExt as _};
use lessor::driver::{Bridge, BridgeLog, LogCall};
use lessor::redb::Database;
use lessor::{Confirmation, Entry, LogIndex, MemberId, Proposal, StateAt, Term};
use openraft::async_runtime::WatchReceiver as _;
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::type_config::alias::{LogIdOf, SnapshotMetaOf, SnapshotOf, StoredMembershipOf};
use openraft::{Config, EntryPayload, RaftSnapshotBuilder, ReadPolicy, ServerState};
use openraft::{SnapshotPolicy, StoredMembership};
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::log_store::LogStore;
use crate::network::{self, Peers};
use crate::{Error, Group, Raft, Types};

/// A member of the Raft group.
pub struct Member {
    /// The log to give to the engine.
    pub log: BridgeLog,
    pub admin: Admin,
    /// The task that runs openraft. It ends when the engine drops the log.
    pub task: JoinHandle<()>,
}

/// Changes the group.
pub struct Admin(watch::Receiver<Option<Raft>>);

impl Admin {
    /// Sets the group's voters; the other members stay as learners. Call this at the leader.
    pub async fn set_voters(&self, voters: BTreeSet<u64>) -> Result<(), Error> {
        let raft = self.0.borrow().clone().ok_or("openraft has not started")?;
        raft.change_membership(voters, true).await?;
        Ok(())
    }
}

/// Starts a member, with its log in `database`.
pub fn open(group: Group, database: Arc<Database>) -> Member {
    let (log, bridge, mut calls) = Bridge::open();
    let (running, admin) = watch::channel(None);
    let task = tokio::spawn(async move {
        while !calls.is_closed() {
            match run(&group, database.clone(), &bridge, &mut calls, &running).await {
                Ok(()) => bridge.follows(None),
                Err(error) => return bridge.fail(error),
            }
        }
    });
    Member { log, admin: Admin(admin), task }
}

/// Runs openraft. Returns when the engine has ended, or when openraft must be restarted.
async fn run(
    group: &Group,
    database: Arc<Database>,
    bridge: &Bridge,
    calls: &mut UnboundedReceiver<LogCall>,
    running: &watch::Sender<Option<Raft>>,
) -> Result<(), Error> {
    let config = Config {
        enable_pre_vote: Some(true),
        heartbeat_interval: 250,
        election_timeout_min: 1_000,
        election_timeout_max: 2_000,
        install_snapshot_timeout: 10_000,
        // These limits are low, so that short runs install snapshots too.
        snapshot_policy: SnapshotPolicy::LogsSinceLast(100),
        max_in_snapshot_log_to_keep: 10,
        replication_lag_threshold: 200,
        ..Config::default()
    };
    let store = LogStore::open(database)?;
    let mut machine =
        StateMachine { bridge: bridge.clone(), store: store.clone(), meta: <_>::default() };
    if let Some(snapshot) = store.snapshot()? {
        machine.deliver(snapshot);
    }
    let peers = Peers(group.addresses.clone());
    let raft = Raft::new(group.id, config.validate()?.into(), peers, store, machine).await?;
    if !raft.is_initialized().await? {
        raft.initialize(BTreeSet::from_iter(group.addresses.keys().copied())).await?;
    }
    running.send_replace(Some(raft.clone()));
    let ended = tokio::select! {
        ended = network::serve(&raft, &group.addresses[&group.id]) => ended,
        ended = report_roles(&raft, bridge) => ended,
        ended = serve_calls(&raft, bridge, calls, group) => ended,
    };
    // Without its engine this member must not go on leading, or the group has no primary.
    running.send_replace(None);
    raft.shutdown().await?;
    ended
}

async fn report_roles(raft: &Raft, bridge: &Bridge) -> Result<(), Error> {
    let mut metrics = raft.metrics();
    loop {
        let now = metrics.borrow_and_update().clone();
        now.running_state?;
        match now.state {
            ServerState::Leader => bridge.leads(Term(now.current_term)),
            _ => bridge.follows(now.current_leader.filter(|it| *it != now.id).map(MemberId)),
        }
        metrics.changed().await?;
    }
}

async fn serve_calls(
    raft: &Raft,
    bridge: &Bridge,
    calls: &mut UnboundedReceiver<LogCall>,
    group: &Group,
) -> Result<(), Error> {
    let mut successors = group.addresses.keys().filter(|id| **id != group.id).cycle();
    while let Some(call) = calls.recv().await {
        match call {
            // Rules `in-order` and `own-term`. The write returns once openraft has queued the proposal.
            LogCall::Propose(proposal) => {
                let term = proposal.term.0;
                raft.write(Data(proposal)).with_leader(term).await?;
            }
            LogCall::Confirm(confirmation) => {
                tokio::spawn(confirm(raft.clone(), bridge.clone(), confirmation));
            }
            LogCall::Campaign => raft.trigger().elect(true).await?,
            // Rule `resign`. Without a successor, only a restart makes openraft step down.
            LogCall::Resign => match successors.next() {
                Some(successor) => raft.trigger().transfer_leader(*successor).await?,
                None => break,
            },
            _ => {}
        }
    }
    Ok(())
}

async fn confirm(raft: Raft, bridge: Bridge, confirmation: Confirmation) {
    // Rule `read-index`: a quorum must respond after the request.
    let confirmed = if cfg!(feature = "local-read-index") {
        raft.metrics().borrow_watched().local_committed
    } else {
        let linearizer = raft.get_read_linearizer(ReadPolicy::ReadIndex).await;
        linearizer.ok().map(|it| *it.read_log_id().log_id())
    };
    bridge.confirm(confirmation, confirmed.map(position));
}

/// openraft's entry 0 is the first membership, so its indexes are the engine's.
fn position(id: LogIdOf<Types>) -> (Term, LogIndex) {
    (Term(id.leader_id.term), LogIndex(id.index))
}

/// What the Raft log carries. The service's own writes are host commands inside it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Data(Proposal);

impl fmt::Display for Data {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "proposal {}", self.0.sequence)
    }
}

pub(crate) type Snapshot = SnapshotOf<Types, StateAt>;

/// openraft's state machine, which stores nothing but snapshots. After a restart openraft applies the entries after the
/// last snapshot again, and the engine skips those that it already has.
pub(crate) struct StateMachine {
    bridge: Bridge,
    store: LogStore,
    meta: SnapshotMetaOf<Types>,
}

impl StateMachine {
    fn deliver(&mut self, Snapshot { meta, snapshot }: Snapshot) {
        let (term, _) = meta.last_log_id.map(position).unwrap_or_default();
        self.bridge.install(term, snapshot);
        self.meta = meta;
    }
}

impl RaftStateMachine<Types> for StateMachine {
    type SnapshotData = StateAt;
    type SnapshotBuilder = Taken;

    async fn applied_state(
        &mut self,
    ) -> io::Result<(Option<LogIdOf<Types>>, StoredMembershipOf<Types>)> {
        Ok((self.meta.last_log_id, self.meta.last_membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + Send,
    {
        while let Some((entry, responder)) = entries.try_next().await? {
            self.meta.last_log_id = Some(entry.log_id);
            let proposal = match entry.payload {
                EntryPayload::Normal(Data(proposal)) => Some(proposal),
                EntryPayload::Blank => None,
                EntryPayload::Membership(members) => {
                    self.meta.last_membership = StoredMembership::new(Some(entry.log_id), members);
                    None
                }
            };
            // Rule `no-gaps`: openraft's own entries count too.
            let (term, index) = position(entry.log_id);
            self.bridge.commit(Entry { index, term, proposal });
            // openraft waits for this between the two steps of a membership change.
            responder.into_iter().for_each(|responder| responder.send(()));
        }
        Ok(())
    }

    /// No entry is applied while this runs. Right after a restart the engine is ahead of openraft, so this returns
    /// `None`, and openraft tries again later.
    async fn try_create_snapshot_builder(&mut self, _force: bool) -> Option<Taken> {
        let (_, index) = position(self.meta.last_log_id?);
        let snapshot = self.bridge.state(index).await.filter(|state| state.applied == index)?;
        Some(Taken(self.store.clone(), Snapshot { meta: self.meta.clone(), snapshot }))
    }

    async fn get_snapshot_builder(&mut self) -> Taken {
        unreachable!("only the default of `try_create_snapshot_builder` calls it")
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMetaOf<Types>,
        snapshot: StateAt,
    ) -> io::Result<()> {
        let snapshot = Snapshot { meta: meta.clone(), snapshot };
        self.store.save_snapshot(&snapshot)?;
        self.deliver(snapshot);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        self.store.snapshot()
    }
}

/// A snapshot that is not stored yet.
pub(crate) struct Taken(LogStore, Snapshot);

impl RaftSnapshotBuilder<Types> for Taken {
    type SnapshotData = StateAt;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        self.0.save_snapshot(&self.1)?;
        Ok(self.1.clone())
    }
}
