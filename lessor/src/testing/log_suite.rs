//! Workloads that run a group's logs under a [`LogChecker`].

use std::collections::BTreeMap;
use std::future::{Future, poll_fn};
use std::io::Write as _;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use super::log::{LogChecker, LogViolation};
use crate::driver::{Log, LogError, LogEvent, Runtime};
use crate::types::digest::mix;
use crate::{Command, Confirmation, LogIndex, MemberId, Proposal, Role, StateAt, Term};

/// Runs a random workload on a group's logs, and checks them against the contract of [`Log`]. It injects no faults;
/// [`group_suite`] does.
///
/// `logs` are the logs of all members, none of which may be started yet. For `pace` use the time that the group needs
/// to commit an entry. `seed` determines the workload. The workload takes some 500 times as long as `pace`, and then
/// the suite waits until all members catch up.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use std::time::Duration;
///
/// use lessor::MemberId;
/// use lessor::driver::{LocalLog, TokioRuntime};
/// use lessor::testing::log_suite;
///
/// let logs = vec![(MemberId(1), LocalLog::new())];
/// let checker = log_suite(&TokioRuntime::new(), logs, Duration::from_micros(10), 1).await?;
/// assert!(checker.committed() > 100);
/// # Ok(()) }
/// ```
///
/// # Errors
///
/// The first rule that is broken.
pub async fn log_suite<L: Log>(
    runtime: &impl Runtime,
    logs: Vec<(MemberId, L)>,
    pace: Duration,
    seed: u64,
) -> Result<LogChecker, LogViolation> {
    let mut run = Run::new(runtime, pace, seed, Vec::new());
    for (member, log) in logs {
        run.start(member, log, LogIndex(0))?;
    }
    run.work(500).await?;
    run.settle().await?;
    Ok(run.checker)
}

/// A group of logs that [`group_suite`] can restart and partition.
pub trait LogGroup {
    /// The log of one member.
    type Log: Log;

    /// Returns the IDs of all members. With fewer than three, no other member can take over from an isolated leader.
    fn members(&self) -> Vec<MemberId>;

    /// Opens a member's log from its stored state. The suite has dropped the member's previous log without calling
    /// `close`, as in a crash.
    ///
    /// # Errors
    ///
    /// Why the log cannot be opened, which fails the suite.
    fn open(&mut self, member: MemberId) -> impl Future<Output = Result<Self::Log, LogError>>;

    /// Drops all messages from and to this member from now on. `None` heals the partition.
    fn isolate(&mut self, member: Option<MemberId>);
}

/// As [`log_suite`], with restarts, partitions and resignations. After each fault the group must recover within 2,000
/// times `pace`.
///
/// A mistake that only delays the engine does not fail the suite. It is printed to standard error, and is among the
/// result's [`warnings`](LogChecker::warnings).
///
/// The whole run takes some thousand times `pace`, so pause tokio's clock if the log allows.
///
/// # Errors
///
/// The first rule that is broken.
pub async fn group_suite(
    runtime: &impl Runtime,
    mut group: impl LogGroup,
    pace: Duration,
    seed: u64,
) -> Result<LogChecker, LogViolation> {
    let members = group.members();
    let mut run = Run::new(runtime, pace, seed, SNAPSHOT_MARK.to_vec());
    run.restart(&mut group, &members).await?;
    for round in 0..3 * FAULTS.len() {
        let (leader, term) = run.settle().await?;
        let others = Vec::from_iter(members.iter().copied().filter(|it| *it != leader));
        let follower = others.get(run.below(others.len())).copied().unwrap_or(leader);
        // Leave some proposals in flight when the fault is injected.
        (0..run.below(3)).for_each(|_| run.propose(leader));
        match FAULTS[round % FAULTS.len()] {
            Fault::RestartLeader => run.restart(&mut group, &[leader]).await?,
            Fault::RestartFollower => run.restart(&mut group, &[follower]).await?,
            Fault::RestartAll => run.restart(&mut group, &members).await?,
            Fault::IsolateFollower => group.isolate(Some(follower)),
            Fault::IsolateLeader if others.len() > 1 => {
                group.isolate(Some(leader));
                run.elect(&others, term).await?;
                run.confirm(leader);
            }
            Fault::Resign if !others.is_empty() => run.resign(leader, term).await?,
            Fault::IsolateLeader | Fault::Resign => {}
        }
        run.work(60).await?;
        group.isolate(None);
    }
    run.settle().await?;
    run.await_confirmation().await?;
    run.check_first_round(&mut group).await?;
    Ok(run.checker)
}

#[derive(Clone, Copy)]
enum Fault {
    RestartLeader,
    IsolateLeader,
    IsolateFollower,
    RestartFollower,
    Resign,
    RestartAll,
}

const FAULTS: [Fault; 6] = [
    Fault::RestartLeader,
    Fault::IsolateLeader,
    Fault::IsolateFollower,
    Fault::RestartFollower,
    Fault::Resign,
    Fault::RestartAll,
];

/// One run of a suite, which stands in for the engine of every member.
struct Run<'a, R, L> {
    runtime: &'a R,
    pace: Duration,
    seed: u64,
    /// Counts draws, proposals and ReadIndex requests.
    count: u64,
    checker: LogChecker,
    logs: BTreeMap<MemberId, L>,
    /// The index that each log was told is durable.
    stored: BTreeMap<MemberId, LogIndex>,
    /// The index that each engine's store has applied. As in the driver, it trails the delivered entries.
    deferred: BTreeMap<MemberId, LogIndex>,
    /// The prefix of the host's part of each snapshot.
    host_state: Vec<u8>,
    /// The latest ReadIndex request that has succeeded.
    confirmed: Option<Confirmation>,
    /// Whether a member sends a ReadIndex request as soon as it is told that it leads.
    confirms_when_elected: bool,
}

impl<'a, R: Runtime, L: Log> Run<'a, R, L> {
    fn new(runtime: &'a R, pace: Duration, seed: u64, host_state: Vec<u8>) -> Self {
        Self {
            runtime,
            pace,
            seed,
            count: 0,
            checker: LogChecker::default(),
            logs: BTreeMap::new(),
            stored: BTreeMap::new(),
            deferred: BTreeMap::new(),
            host_state,
            confirmed: None,
            confirms_when_elected: false,
        }
    }

    fn start(&mut self, member: MemberId, mut log: L, at: LogIndex) -> Result<(), LogViolation> {
        self.checker.start(member, at);
        self.stored.insert(member, at);
        self.deferred.insert(member, at);
        log.start(at).map_err(|error| LogViolation::Ended { member, error })?;
        self.logs.insert(member, log);
        Ok(())
    }

    async fn restart(
        &mut self,
        group: &mut impl LogGroup<Log = L>,
        members: &[MemberId],
    ) -> Result<(), LogViolation> {
        self.logs.retain(|member, _| !members.contains(member));
        for &member in members {
            // A store may be ahead of what its log was told.
            let told = self.stored.get(&member).copied().unwrap_or_default();
            let applied = if self.below(2) == 0 { told } else { self.checker.applied(member) };
            let log = group.open(member).await;
            let log = log.map_err(|error| LogViolation::Ended { member, error })?;
            self.start(member, log, applied)?;
        }
        Ok(())
    }

    /// Makes random calls.
    async fn work(&mut self, steps: u32) -> Result<(), LogViolation> {
        let members = self.members();
        for _ in 0..steps {
            let member = members[self.below(members.len())];
            match self.below(100) {
                0..30 => self.confirm(member),
                30..90 => self.propose(member),
                90..95 => self.store(member),
                95..98 => self.log(member).campaign(),
                _ => self.log(member).resign(),
            }
            self.watch(self.pace).await?;
        }
        Ok(())
    }

    /// Waits until a new proposal has reached every member, and returns the leader.
    async fn settle(&mut self) -> Result<(MemberId, Term), LogViolation> {
        let members = self.members();
        let before = self.checker.committed();
        for attempt in 0..ATTEMPTS {
            match self.leader() {
                Some((leader, _)) => self.propose(leader),
                None => self.log(members[attempt % members.len()]).campaign(),
            }
            self.watch(10 * self.pace).await?;
            let end = self.checker.applied(members[0]);
            if let Some(leader) = self.leader()
                && self.checker.committed() > before
                && members.iter().all(|member| self.checker.applied(*member) == end)
            {
                return Ok(leader);
            }
        }
        let behind = members.iter().map(|member| (self.checker.applied(*member), *member)).min();
        Err(match behind.filter(|_| self.leader().is_some()) {
            Some((applied, member)) => LogViolation::Stuck { member, applied },
            None => LogViolation::NoElection { waited: self.timeout() },
        })
    }

    /// Waits until one of the candidates leads a term after `old`.
    async fn elect(&mut self, candidates: &[MemberId], old: Term) -> Result<(), LogViolation> {
        for attempt in 0..ATTEMPTS {
            if candidates.iter().any(|member| self.checker.leads(*member) > Some(old)) {
                return Ok(());
            }
            self.log(candidates[attempt % candidates.len()]).campaign();
            self.watch(10 * self.pace).await?;
        }
        Err(LogViolation::NoElection { waited: self.timeout() })
    }

    async fn resign(&mut self, member: MemberId, term: Term) -> Result<(), LogViolation> {
        self.log(member).resign();
        for _ in 0..ATTEMPTS {
            self.watch(10 * self.pace).await?;
            if self.checker.leads(member) != Some(term) {
                return Ok(());
            }
        }
        Err(LogViolation::NoResignation { member, term })
    }

    async fn await_confirmation(&mut self) -> Result<(), LogViolation> {
        let before = Confirmation(self.count);
        for _ in 0..ATTEMPTS {
            if let Some((leader, _)) = self.leader() {
                self.confirm(leader);
            }
            self.watch(10 * self.pace).await?;
            if self.confirmed > Some(before) {
                return Ok(());
            }
        }
        Err(LogViolation::NoConfirmation { waited: self.timeout() })
    }

    /// Warns if a new leader loses a ReadIndex request that precedes its first commit. The engine retries only after
    /// its request timeout.
    async fn check_first_round(
        &mut self,
        group: &mut impl LogGroup<Log = L>,
    ) -> Result<(), LogViolation> {
        let before = Confirmation(self.count);
        self.confirms_when_elected = true;
        self.restart(group, &self.members()).await?;
        let (member, term) = self.settle().await?;
        for _ in 0..ATTEMPTS {
            if self.confirmed > Some(before) || self.leader() != Some((member, term)) {
                return Ok(());
            }
            self.watch(10 * self.pace).await?;
        }
        let warning = format!(
            "member {member} lost the first ReadIndex round of term {term}, so renews stall after an election (rule \
             `confirm`); report `Leader` only once an entry of that term has committed, or queue the round until then"
        );
        // The test harness hides the `eprintln!` of a test that passes.
        let _ = writeln!(std::io::stderr(), "warning: {warning}");
        self.checker.warnings.push(warning);
        Ok(())
    }

    /// A member that has just lost its leadership may not know that yet, so it proposes in the last term that it led.
    fn propose(&mut self, member: MemberId) {
        let Some(term) = self.checker.last_led(member) else { return };
        let command = Command::Checkpoint { checkpoints: Vec::new() };
        let proposal = Proposal { term, sequence: self.next_number(), command };
        self.checker.propose(&proposal);
        self.log(member).propose(proposal);
    }

    fn confirm(&mut self, member: MemberId) {
        let confirmation = Confirmation(self.next_number());
        self.checker.confirm(member, confirmation);
        self.log(member).confirm(confirmation);
    }

    fn store(&mut self, member: MemberId) {
        let applied = self.checker.applied(member);
        self.stored.insert(member, applied);
        self.deferred.insert(member, applied);
        self.log(member).applied(applied);
    }

    /// Checks the events of all logs for `span`. A random subset of the stores then applies the entries that were
    /// delivered before that span.
    async fn watch(&mut self, span: Duration) -> Result<(), LogViolation> {
        let delivered = self.members().into_iter().map(|it| (it, self.checker.applied(it)));
        let delivered = Vec::from_iter(delivered);
        self.check_events(span).await?;
        for (member, index) in delivered {
            // A log may wait for this before it takes a snapshot.
            if index > self.deferred[&member] && self.below(2) == 0 {
                self.deferred.insert(member, index);
                self.log(member).deferred(index);
            }
        }
        Ok(())
    }

    async fn check_events(&mut self, span: Duration) -> Result<(), LogViolation> {
        let runtime = self.runtime;
        let mut over = pin!(runtime.sleep_until(runtime.now().saturating_add(span)));
        loop {
            let next = {
                let mut nexts = Vec::from_iter(
                    self.logs.iter_mut().map(|(member, log)| (*member, Box::pin(log.next()))),
                );
                poll_fn(|cx| {
                    for (member, next) in &mut nexts {
                        if let Poll::Ready(event) = next.as_mut().poll(cx) {
                            return Poll::Ready(Some((*member, event)));
                        }
                    }
                    over.as_mut().poll(cx).map(|()| None)
                })
                .await
            };
            let Some((member, event)) = next else { return Ok(()) };
            let event = event.map_err(|error| LogViolation::Ended { member, error })?;
            self.handle_event(member, &event)?;
        }
    }

    fn handle_event(&mut self, member: MemberId, event: &LogEvent) -> Result<(), LogViolation> {
        self.checker.handle_event(member, event)?;
        match event {
            LogEvent::Installed(state)
                if !state.host.starts_with(&self.host_state_at(state.applied)) =>
            {
                return Err(LogViolation::OtherSnapshot { member, applied: state.applied });
            }
            // A log may wait for this before it acknowledges a snapshot.
            LogEvent::Installed(_) => self.store(member),
            LogEvent::StateWanted => {
                let applied = self.deferred[&member];
                let host = self.host_state_at(applied);
                self.log(member).state(StateAt { applied, host, ..StateAt::default() });
            }
            LogEvent::Confirmed { confirmation, committed } => {
                self.confirmed = self.confirmed.max(committed.and(Some(*confirmation)));
            }
            LogEvent::Role(Role::Leader { .. }) if self.confirms_when_elected => {
                self.confirm(member);
            }
            LogEvent::Committed(_) | LogEvent::Role(_) => {}
        }
        Ok(())
    }

    /// Returns the host's part of a snapshot. It contains the index, to detect a mislabelled snapshot.
    fn host_state_at(&self, applied: LogIndex) -> Vec<u8> {
        if self.host_state.is_empty() {
            return Vec::new();
        }
        [&self.host_state[..], &applied.0.to_be_bytes()].concat()
    }

    /// The leader of the latest term.
    fn leader(&self) -> Option<(MemberId, Term)> {
        let leaders = self.logs.keys().filter_map(|it| Some((*it, self.checker.leads(*it)?)));
        leaders.max_by_key(|(_, term)| *term)
    }

    fn members(&self) -> Vec<MemberId> {
        self.logs.keys().copied().collect()
    }

    fn log(&mut self, member: MemberId) -> &mut L {
        self.logs.get_mut(&member).expect("a member is down only within a restart")
    }

    fn next_number(&mut self) -> u64 {
        self.count += 1;
        self.count
    }

    fn below(&mut self, limit: usize) -> usize {
        let draw = mix(self.seed, self.next_number()) % limit.max(1) as u64;
        usize::try_from(draw).expect("it is below a length")
    }

    fn timeout(&self) -> Duration {
        10 * self.pace * u32::try_from(ATTEMPTS).expect("it is small")
    }
}

const ATTEMPTS: usize = 200;
const SNAPSHOT_MARK: &[u8] = b"the host's state";
