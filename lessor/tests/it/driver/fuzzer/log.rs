//! The driver's log: a `LocalLog`, or one member of a durable group. Either may be slow, or fail.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::task::{Poll, Waker};

use lessor::driver::{LocalLog, Log, LogError, LogEvent};
use lessor::{
    Command, Confirmation, Entry, Instant, LogIndex, MemberId, Proposal, Role, StateAt, Term,
};

use super::poll_once;
use super::world::{Fault, SECOND, Shared, World, expect_eq};

pub(super) const THIS: MemberId = MemberId(1);
pub(super) const OTHER: MemberId = MemberId(2);

pub(super) struct TestLog(pub(super) Shared);

#[derive(Default)]
pub(super) struct LogState {
    /// `None` in a group.
    pub(super) local: Option<LocalLog>,
    pub(super) term: Term,
    pub(super) leader: Option<MemberId>,
    /// The leader's proposals and ReadIndex rounds are lost until the next election.
    pub(super) is_partitioned: bool,
    pub(super) fails_next_round: bool,
    pub(super) events: VecDeque<Result<LogEvent, LogError>>,
    /// How many events a slow log may deliver.
    released: usize,
    waker: Option<Waker>,
    /// The last index that the driver has reported as applied or deferred.
    pub(super) reported: LogIndex,
    reported_durable: LogIndex,
    /// The index that the next snapshot must include, while one is wanted.
    wanted: Option<LogIndex>,
    snapshot_requests: usize,
    pub(super) snapshot_failed_at: Option<Instant>,
    pub(super) is_closed: bool,
    pub(super) is_dropped: bool,
}

impl LogState {
    pub(super) fn push(&mut self, event: Result<LogEvent, LogError>) {
        match (self.events.back_mut(), event) {
            (Some(Ok(LogEvent::Committed(batch))), Ok(LogEvent::Committed(entries))) => {
                batch.extend(entries);
            }
            (_, event) => self.events.push_back(event),
        }
        self.release(0);
    }

    pub(super) fn release(&mut self, events: usize) {
        self.released += events;
        self.waker.take().into_iter().for_each(Waker::wake);
    }

    pub(super) fn leads(&self) -> bool {
        self.leader == Some(THIS)
    }
}

/// Starts a new term of the group.
pub(super) fn elect(world: &mut World, leader: Option<MemberId>) {
    let term = Term(world.log.term.0 + 1);
    world.log.term = term;
    world.log.is_partitioned = false;
    let barrier = world.history.last();
    let is_this = leader == Some(THIS);
    let role = if is_this { Role::Leader { term, barrier } } else { Role::Follower { leader } };
    emit(world, LogEvent::Role(role));
}

/// Commits a command at the other member, which leads.
pub(super) fn commit_elsewhere(world: &mut World, command: Command) {
    let sequence = world.history.last().next().0;
    append(world, Proposal { term: world.log.term, sequence, command });
}

/// Replaces the undelivered entries by a snapshot.
pub(super) fn install(world: &mut World) {
    world.log.events.retain(|event| !matches!(event, Ok(LogEvent::Committed(_))));
    let state = world.history.latest().whole();
    world.say(format_args!("the leader sends a snapshot at {}", state.applied));
    world.log.push(Ok(LogEvent::Installed(state)));
}

/// The rules for an idle driver.
pub(super) fn check(world: &World) {
    let World { log, engine, store, .. } = world;
    if !world.has(Fault::SlowLog) {
        expect_eq("the log's events that the idle driver has left", &0, &log.events.len());
    }
    assert!(
        !log.leads()
            || engine.observer.is_primary
            || !world.is_overdue(engine.observer.role_since, SECOND),
        "expected `Log::resign` within 1 s of a failed ReadIndex round, but got no call"
    );
    if world.jobs == 0 {
        expect_eq("the last index passed to `Log::applied`", &store.durable, &log.reported_durable);
        expect_eq("the last index reported to the log", &store.applied, &log.reported);
        let may_wait = log.snapshot_failed_at.is_some_and(|at| !world.is_overdue(at, 60 * SECOND));
        assert!(log.wanted.is_none() || may_wait, "expected a snapshot for the log, but got none");
    }
}

fn append(world: &mut World, proposal: Proposal) {
    let index = world.history.last().next();
    let entry = Entry { index, term: proposal.term, proposal: Some(proposal) };
    emit(world, LogEvent::Committed(vec![entry]));
}

fn emit(world: &mut World, event: LogEvent) {
    if let LogEvent::Committed(entries) = &event {
        for entry in entries {
            if let Some(proposal) = &entry.proposal {
                expect_eq("the term of a proposal's entry", &proposal.term, &entry.term);
                world.say(format_args!("  the log commits {}: {}", entry.index, proposal.command));
            }
            world.history.push(entry.clone());
        }
    } else if let LogEvent::Role(role) = event {
        world.disrupt();
        match role {
            Role::Follower { leader } => world.log.leader = leader,
            Role::Leader { term, barrier } => {
                let last = world.history.latest().entry.term;
                assert!(term > last, "expected a term above {last}, but the log leads in {term}");
                expect_eq("the barrier of a new leader", &world.history.last(), &barrier);
                world.log.term = term;
                world.log.leader = Some(THIS);
            }
        }
        let leader = world.log.leader;
        let name = leader.map_or("no", |it| if it == THIS { "this" } else { "another" });
        world.say(format_args!("  {name} member leads"));
    }
    world.log.push(Ok(event));
}

/// Makes a call to the `LocalLog` and takes its events. Returns false in a group.
fn call_local(world: &mut World, call: impl FnOnce(&mut LocalLog)) -> bool {
    let Some(mut local) = world.log.local.take() else { return false };
    call(&mut local);
    while let Some(event) = poll_once(local.next()) {
        emit(world, event.unwrap());
    }
    world.log.local = Some(local);
    true
}

impl Log for TestLog {
    fn start(&mut self, applied: LogIndex) -> Result<(), LogError> {
        let world = &mut *self.0.lock();
        if world.engine.has_log_failed {
            return Err("the log cannot start".into());
        }
        expect_eq("the index passed to `Log::start`", &world.store.applied, &applied);
        let local = world.log.local.is_some().then(LocalLog::new);
        world.log = LogState { local, term: world.log.term, ..LogState::default() };
        world.log.reported = applied;
        world.log.reported_durable = applied;
        if world.log.local.is_some() {
            world.history.truncate(applied);
        }
        if !call_local(world, |log| log.start(applied).unwrap()) {
            let entries = world.history.since(applied)[1..].iter().map(|it| it.entry.clone());
            world.log.push(Ok(LogEvent::Committed(entries.collect())));
            let leader = world.pick(&[THIS, OTHER]);
            elect(world, Some(leader));
        }
        Ok(())
    }

    fn propose(&mut self, proposal: Proposal) {
        let world = &mut *self.0.lock();
        let log = &world.log;
        let commits = log.leads() && log.term == proposal.term && !log.is_partitioned;
        let expected = LogIndex(world.history.last().0 + u64::from(commits));
        if !call_local(world, |log| log.propose(proposal.clone())) && commits {
            append(world, proposal);
        }
        expect_eq("the last index after a proposal", &expected, &world.history.last());
    }

    fn confirm(&mut self, confirmation: Confirmation) {
        let world = &mut *self.0.lock();
        if std::mem::take(&mut world.log.fails_next_round) {
            world.log.push(Ok(LogEvent::Confirmed { confirmation, committed: None }));
            world.disrupt();
        } else if !call_local(world, |log| log.confirm(confirmation)) && !world.log.is_partitioned {
            let committed = world.log.leads().then_some(world.history.last());
            world.log.push(Ok(LogEvent::Confirmed { confirmation, committed }));
        }
    }

    fn applied(&mut self, applied: LogIndex) {
        self.deferred(applied);
        let world = &mut *self.0.lock();
        let durable = world.store.durable;
        assert!(
            applied <= durable,
            "expected `Log::applied` only up to the durable index {durable}, but got {applied}"
        );
        world.log.reported_durable = applied;
    }

    fn deferred(&mut self, applied: LogIndex) {
        let world = &mut *self.0.lock();
        let subject = "the index reported to the log, which the store must have applied";
        expect_eq(subject, &world.store.applied, &applied);
        world.log.reported = applied;
    }

    fn campaign(&mut self) {
        let world = &mut *self.0.lock();
        if !call_local(world, Log::campaign) && !world.log.leads() {
            elect(world, Some(THIS));
        }
        assert!(world.log.leads(), "expected the log to lead after `campaign`, but it follows");
    }

    fn resign(&mut self) {
        let world = &mut *self.0.lock();
        if !call_local(world, Log::resign) && world.log.leads() {
            elect(world, Some(OTHER));
        }
        assert!(!world.log.leads(), "expected the log to follow after `resign`, but it leads");
    }

    fn state(&mut self, state: StateAt) {
        let world = &mut *self.0.lock();
        let applied = state.applied;
        world.say(format_args!("  the log gets a snapshot at {applied}"));
        assert!(world.log.snapshot_requests > 0, "expected no snapshot, but got one at {applied}");
        world.log.snapshot_requests -= 1;
        let least = world.log.wanted.take().unwrap_or_default();
        assert!(applied >= least, "expected a snapshot that includes {least}, but got {applied}");
        world.history.at(applied).expect_in("a snapshot for the log", &state);
        let has_failed = world.log.snapshot_failed_at.take().is_some();
        world.reach("a snapshot is read after a failure", has_failed);
    }

    fn next(&mut self) -> impl Future<Output = Result<LogEvent, LogError>> + Send {
        poll_fn(|cx| {
            let world = &mut *self.0.lock();
            let is_ready = !world.has(Fault::SlowLog) || world.log.released > 0;
            let log = &mut world.log;
            let Some(event) = log.events.pop_front_if(|_| is_ready) else {
                log.waker = Some(cx.waker().clone());
                return Poll::Pending;
            };
            log.released = log.released.saturating_sub(1);
            if let Ok(LogEvent::StateWanted) = event {
                log.wanted = Some(log.reported);
                log.snapshot_requests += 1;
            }
            world.engine.has_log_failed |= event.is_err();
            if event.is_err() && world.one_in(2) {
                world.say("  the log skips an entry");
                let index = world.history.last().next().next();
                let entry = Entry { index, term: world.log.term, proposal: None };
                return Poll::Ready(Ok(LogEvent::Committed(vec![entry])));
            }
            Poll::Ready(event)
        })
    }

    async fn close(&mut self) {
        self.0.delay(Fault::SlowLog, "the log closes").await;
        self.0.lock().log.is_closed = true;
    }
}

impl Drop for TestLog {
    fn drop(&mut self) {
        self.0.lock().log.is_dropped = true;
    }
}
