//! The model of a member, based on docs/reference/semantics.md and docs/use/own-log.md. It receives the member's
//! inputs, and derives the outputs that are required or allowed.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use lessor::{
    Checkpoint, Command, Config, Entry, Error, Input, Instant, LeaseId, LogIndex, MemberId,
    MemberInput, Proposal, Request, RequestError, Response, Role, StateAt, Ticket, Ttl,
};

use crate::core::{Core, Expected, nanos};
use crate::store::Store;

pub(crate) type Answer = Result<Response, RequestError>;

/// The specification of one member.
///
/// Call [`input`](Self::input) before the member handles an input, and [`handled`](Self::handled) afterwards, before
/// polling outputs. Call [`output`](Self::output) before executing each output, and [`settled`](Self::settled) when
/// none is left.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
pub struct Specification {
    #[cfg_attr(feature = "serde", serde(skip))]
    pub(crate) config: Config,
    /// The model of the member's lessor.
    pub(crate) core: Core,
    pub(crate) store: Store,
    /// The time of the latest timeout.
    timer: u64,
    /// Whether the latest input was a timeout.
    pub(crate) timer_came: bool,
    pub(crate) stopped: bool,
    /// The leader, if it is another member and known.
    pub(crate) leader: Option<MemberId>,
    pub(crate) leadership: Option<Leadership>,
    /// The latest term in which the member stepped down.
    left: Option<u64>,
    pub(crate) applied: u64,
    /// The digest at the applied index.
    pub(crate) digest: u64,
    /// Entries that are committed but not yet applied.
    pub(crate) unapplied: VecDeque<Entry>,
    /// Whether the first unapplied entry is partially applied.
    pub(crate) mid_command: bool,
    /// How many chunks of that entry have been applied.
    pub(crate) chunks: usize,
    /// Backpressure from a subscriber, with its timeout.
    pub(crate) held: Option<Held>,
    /// Pending tasks, in order of arrival.
    pub(crate) tasks: Vec<Task>,
    pub(crate) read_indexes: ReadIndexes,
    /// Overdue leases that a timely renew keeps alive.
    pub(crate) kept: BTreeSet<LeaseId>,
    /// An upper bound on the number of leases that are missing from the index that a listing needs.
    pub(crate) unsorted: usize,
    /// Whether a page of a listing waits for its index to be built.
    pub(crate) sorts: bool,
    /// How many times in a row the timer was due again immediately.
    pub(crate) at_once: usize,
    /// Responses that are decided but not yet sent.
    pub(crate) decided: BTreeMap<Ticket, Decided>,
    pub(crate) required: Required,
    pub(crate) queued: Queued,
    /// The last lease whose deadline was compared.
    pub(crate) looked_at: Option<LeaseId>,
    /// The IDs that the member has generated.
    pub(crate) picked: BTreeSet<LeaseId>,
    /// In-flight grants by sequence number, until they are applied or lost.
    pub(crate) granting: BTreeMap<u64, LeaseId>,
    /// The grants that the current input has settled.
    #[cfg_attr(feature = "serde", serde(skip))]
    pub(crate) granted: Vec<LeaseId>,
    /// The sequence number of the member's latest proposal without a deadline: a checkpoint, or the revoke of an
    /// expired lease.
    pub(crate) last_internal: u64,
}

#[derive(Clone, Copy, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
pub(crate) struct Leadership {
    pub(crate) term: u64,
    pub(crate) barrier: u64,
}

#[derive(Clone, Copy, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
pub(crate) struct Held {
    pub(crate) until: u64,
    pub(crate) over: bool,
}

/// A pending request, or the pending revokes of expired leases.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
pub(crate) struct Task {
    pub(crate) work: Work,
    /// The arrival time, but no earlier than the latest timeout.
    pub(crate) asked: u64,
    /// When the task times out.
    pub(crate) until: u64,
    pub(crate) stage: Stage,
}

#[derive(Clone, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
pub(crate) enum Work {
    Request { ticket: Ticket, request: Request },
    Revoke(Vec<LeaseId>),
}

/// What a task waits for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
pub(crate) enum Stage {
    /// The response to a ReadIndex with a number above `after`.
    ReadIndex { after: u64 },
    /// The applied index to reach the ReadIndex's commit index.
    Log { committed: u64 },
    /// The index that a page needs, which is built in chunks.
    Order,
    /// The entry of the proposal with this sequence number.
    Entry { sequence: u64 },
    /// The checkpoint reset of the lease to renew.
    Unset,
    /// The revoke of the lease to renew, without a timeout.
    Revoke,
    /// A change of the member's role.
    Role,
}

/// The numbers of the latest ReadIndex sent, and of the latest one with a response.
#[derive(Clone, Copy, Default, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
pub(crate) struct ReadIndexes {
    pub(crate) asked: u64,
    pub(crate) answered: u64,
    /// Whether the ReadIndex in flight may have been lost.
    pub(crate) lost: bool,
}

#[derive(Clone, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
pub(crate) struct Decided {
    pub(crate) answer: Answer,
    /// The index that must be durable before the response is sent.
    pub(crate) depends_on: u64,
    /// Like `depends_on`, but includes a partially applied command, on which the response may or may not depend.
    pub(crate) may_depend_on: u64,
    /// Whether `Unknown` is allowed too, because the request timed out or the member stopped while the response may
    /// still have been waiting for a commit.
    pub(crate) or_unknown: bool,
    pub(crate) until: u64,
    pub(crate) request: Request,
}

/// The outputs that the latest input must cause.
#[derive(Clone, Default, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
pub(crate) struct Required {
    pub(crate) answers: BTreeMap<Ticket, Decided>,
    /// Pages that are due now if the index is complete.
    pub(crate) pages: BTreeMap<Ticket, Decided>,
    pub(crate) proposals: Vec<(Option<Ticket>, ExpectedCommand)>,
    pub(crate) checkpoints: Vec<(LeaseId, Option<Ttl>)>,
    /// The maximum number of proposals for these checkpoints.
    pub(crate) batches: usize,
    pub(crate) expired: Vec<LeaseId>,
    pub(crate) waits: BTreeSet<Ticket>,
    pub(crate) campaigns: usize,
    pub(crate) resigns: usize,
    pub(crate) applies: bool,
}

/// A command that must be proposed.
#[derive(Clone, PartialEq, Eq, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
pub(crate) enum ExpectedCommand {
    Exactly(Command),
    /// A grant with a generated ID.
    Grant(Ttl),
}

/// Outputs that the member has queued and the host has not polled, and the latest proposal number.
#[derive(Clone, Default, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
pub(crate) struct Queued {
    pub(crate) proposal: (u64, u64),
    pub(crate) proposals: VecDeque<Proposal>,
    pub(crate) waits: BTreeSet<Ticket>,
    pub(crate) expired: usize,
    pub(crate) campaigns: usize,
    pub(crate) resigns: usize,
    pub(crate) read_indexes: usize,
}

impl Specification {
    /// A member that starts from the stored state, as a follower without a leader.
    #[must_use]
    pub fn new(config: &Config, stored: &StateAt) -> Self {
        let mut core =
            Core::new(config.revoke_rate, config.retry_interval, config.checkpoint_interval);
        let store = Store::new(core.clone(), stored);
        core.restore(0, &stored.snapshot);
        let digest = core.digest();
        Self {
            config: config.clone(),
            core,
            store,
            timer: 0,
            timer_came: false,
            stopped: false,
            leader: None,
            leadership: None,
            left: None,
            applied: stored.applied.0,
            digest,
            unapplied: VecDeque::new(),
            mid_command: false,
            chunks: 0,
            held: None,
            tasks: Vec::new(),
            read_indexes: ReadIndexes::default(),
            kept: BTreeSet::new(),
            unsorted: 0,
            sorts: false,
            at_once: 0,
            decided: BTreeMap::new(),
            required: Required::default(),
            queued: Queued::default(),
            looked_at: None,
            picked: BTreeSet::new(),
            granting: BTreeMap::new(),
            granted: Vec::new(),
            last_internal: 0,
        }
    }

    /// Advances the model by an input of the member.
    pub fn input(&mut self, now: Instant, input: &MemberInput) {
        self.required = Required::default();
        self.timer_came = false;
        self.granted.clear();
        let at = now.as_nanos();
        // As in the lessor, the clock never goes back.
        self.core.pass(at);
        match input {
            MemberInput::Request { ticket, request } => self.request(at, *ticket, request),
            // A stopped member applies nothing.
            MemberInput::Committed(_) | MemberInput::GoOn if self.stopped => {}
            MemberInput::Committed(entries) => {
                self.required.applies = true;
                let last = self.unapplied.back().map_or(self.applied, |entry| entry.index.0);
                self.unapplied.extend(entries.iter().filter(|entry| entry.index.0 > last).cloned());
            }
            MemberInput::GoOn => self.required.applies = true,
            MemberInput::Role(role) => self.role(*role),
            MemberInput::Confirmed { confirmation, committed } => {
                self.confirmed(confirmation.0, *committed);
            }
            MemberInput::Installed(state) if !self.stopped && state.applied.0 > self.applied => {
                self.step_down();
                self.core.restore(at, &state.snapshot);
                self.applied = state.applied.0;
                self.digest = self.core.digest();
                self.unapplied.retain(|entry| entry.index > state.applied);
                self.store.installed(state);
                // The store never runs the host commands that it was not handed, so they have no reply.
                for decided in self.decided.values_mut() {
                    if matches!(decided.answer, Ok(Response::Host { index, .. }) if index.0 > self.store.handed)
                    {
                        decided.answer = Err(RequestError::Unknown);
                        decided.depends_on = 0;
                        decided.may_depend_on = 0;
                    }
                }
            }
            MemberInput::Installed(_) => {}
            MemberInput::Persisted(applied) => self.store.persisted(applied.0),
            MemberInput::Forget(ticket) => self.forget(*ticket),
            MemberInput::HoldExpired(hold) => self.hold(*hold),
            MemberInput::Timeout => self.timeout(),
            MemberInput::Stop => {
                self.step_down();
                self.stopped = true;
                // Unapplied entries are left to the next start.
                self.unapplied.clear();
                for decided in self.decided.values_mut() {
                    decided.or_unknown |=
                        decided.depends_on.max(decided.may_depend_on) > self.applied;
                }
                for task in std::mem::take(&mut self.tasks) {
                    self.answer(&task, Err(RequestError::Stopped));
                }
            }
        }
    }

    /// How many renews wait for a revoke or a checkpoint reset.
    #[must_use]
    pub fn renews_waiting(&self) -> usize {
        let waits = |task: &&Task| matches!(task.stage, Stage::Unset | Stage::Revoke);
        self.tasks.iter().filter(waits).count()
    }

    fn request(&mut self, at: u64, ticket: Ticket, request: &Request) {
        let task = Task {
            work: Work::Request { ticket, request: request.clone() },
            asked: at.max(self.timer),
            until: self.request_deadline(),
            stage: Stage::Role,
        };
        self.handle_request(task);
    }

    /// The deadline of a request that arrives now.
    fn request_deadline(&self) -> u64 {
        self.core.now.saturating_add(nanos(self.config.request_timeout))
    }

    fn role(&mut self, role: Role) {
        if self.stopped {
            return;
        }
        match role {
            Role::Leader { term, barrier } => {
                let leads = self.leadership.is_some_and(|leadership| leadership.term == term.0);
                if !leads && self.left.is_none_or(|left| left < term.0) {
                    self.step_down();
                    self.leader = None;
                    self.leadership = Some(Leadership { term: term.0, barrier: barrier.0 });
                }
            }
            Role::Follower { leader } => {
                self.leader = leader;
                self.step_down();
            }
        }
    }

    /// Ends the leadership, and fails the tasks that depend on it.
    pub(crate) fn step_down(&mut self) {
        let Some(leadership) = self.leadership.take() else { return };
        self.left = Some(leadership.term);
        self.read_indexes.answered = self.read_indexes.asked;
        self.kept.clear();
        self.granting.clear();
        let expected = self.core.input(self.core.now, &Input::Demote);
        self.record_effects(expected);
        for task in std::mem::take(&mut self.tasks) {
            match task.stage {
                Stage::Entry { .. } => self.answer(&task, Err(RequestError::Unknown)),
                Stage::ReadIndex { .. }
                | Stage::Log { .. }
                | Stage::Order
                | Stage::Unset
                | Stage::Revoke => {
                    let leader = self.leader;
                    self.answer(&task, Err(RequestError::NotPrimary { leader }));
                }
                Stage::Role if task.is(&Request::Demote) => self.answer(&task, Ok(Response::Done)),
                Stage::Role => self.tasks.push(task),
            }
        }
    }

    fn confirmed(&mut self, number: u64, committed: Option<LogIndex>) {
        let ReadIndexes { asked, answered, .. } = self.read_indexes;
        if self.leadership.is_none() || number <= answered || number > asked {
            return;
        }
        let Some(LogIndex(committed)) = committed else { return self.step_down() };
        self.read_indexes.answered = number;
        self.read_indexes.lost &= number < asked;
        // A later ReadIndex may return a lower index. Requests keep their order even then, and so do revokes, but
        // neither waits for the other.
        let mut highest = [committed; 2];
        for task in &mut self.tasks {
            let highest = &mut highest[usize::from(matches!(task.work, Work::Revoke(_)))];
            if let Stage::Log { committed } = task.stage {
                *highest = committed.max(*highest);
            } else if matches!(task.stage, Stage::ReadIndex { after } if after < number) {
                task.stage = Stage::Log { committed: *highest };
            }
        }
    }

    fn forget(&mut self, ticket: Ticket) {
        self.decided.remove(&ticket);
        self.queued.waits.remove(&ticket);
        let gone = self.tasks.extract_if(.., |task| task.ticket() == Some(ticket));
        for task in gone.collect::<Vec<_>>() {
            self.cancel_renew(&task);
        }
    }

    /// Cancels a renew, so that it no longer keeps its lease alive.
    fn cancel_renew(&mut self, task: &Task) {
        let Work::Request { ticket, request: Request::Renew { id } } = &task.work else { return };
        if matches!(task.stage, Stage::Unset | Stage::Revoke) {
            let forget = Input::ForgetRenew { ticket: *ticket, id: *id };
            self.core.input(self.core.now, &forget);
        }
        self.let_go(*id);
    }

    /// Lets an overdue lease expire, unless another timely renew is pending.
    fn let_go(&mut self, id: LeaseId) {
        if !self.is_renewed(id) && self.kept.remove(&id) {
            let now = self.core.now;
            if let Some(row) = self.core.leases.get_mut(&id) {
                row.let_go(now);
            }
        }
    }

    /// Whether a renew that arrived before the deadline is in progress.
    pub(crate) fn is_renewed(&self, id: LeaseId) -> bool {
        let row = self.core.leases.get(&id).filter(|row| !row.is_retired);
        let expiry = row.map_or(0, |row| row.expiry);
        self.tasks.iter().any(|task| {
            let worked_on = !matches!(task.stage, Stage::Unset | Stage::Revoke);
            task.is(&Request::Renew { id }) && worked_on && task.asked < expiry
        })
    }

    /// Whether the revoke of a lease waits for the log.
    fn is_revoke_pending(&self, id: LeaseId) -> bool {
        self.tasks
            .iter()
            .any(|task| matches!(&task.work, Work::Revoke(leases) if leases.contains(&id)))
    }

    fn hold(&mut self, hold: bool) {
        let until = self.core.now.saturating_add(nanos(self.config.subscriber_patience));
        self.held = hold.then(|| self.held.unwrap_or(Held { until, over: false }));
        self.propagate_hold();
    }

    fn propagate_hold(&mut self) {
        let held = self.held.is_some_and(|held| !held.over);
        self.core.input(self.core.now, &Input::HoldExpired(held));
    }

    fn timeout(&mut self) {
        self.timer_came = true;
        let now = self.core.now;
        self.timer = now;
        self.sort_chunk();
        if let Some(held) = &mut self.held {
            held.over |= held.until <= now;
            self.propagate_hold();
        }
        let late = |task: &mut Task| task.until <= now && task.stage != Stage::Revoke;
        let late = self.tasks.extract_if(.., late).collect::<Vec<_>>();
        for task in late {
            // The log has not responded within the timeout, so the ReadIndex may be lost.
            self.read_indexes.lost |=
                matches!(task.stage, Stage::ReadIndex { .. } | Stage::Log { .. } | Stage::Order);
            self.cancel_renew(&task);
            self.answer(&task, Err(RequestError::Unknown));
        }
        for decided in self.decided.values_mut().filter(|decided| decided.until <= now) {
            if decided.depends_on > self.store.durable {
                // The response still waits for its commit to be durable.
                decided.answer = Err(RequestError::Unknown);
                decided.depends_on = 0;
                decided.may_depend_on = 0;
            } else {
                // The response may already be queued, and merely not polled yet.
                decided.or_unknown = decided.may_depend_on > self.store.durable;
            }
        }
        let expected = self.core.input(now, &Input::Timeout);
        let expired = self.record_effects(expected);
        let (kept, gone) = expired.into_iter().partition(|id| self.is_renewed(*id));
        self.kept.extend::<Vec<LeaseId>>(kept);
        let (again, new): (Vec<_>, Vec<_>) =
            gone.iter().partition(|id| self.is_revoke_pending(**id));
        // The retry of these revokes is due, so the ReadIndex that they wait for may be lost.
        self.read_indexes.lost |= !again.is_empty();
        self.required.expired = gone;
        if !new.is_empty() {
            let stage = Stage::ReadIndex { after: self.read_indexes.asked };
            self.tasks.push(Task { work: Work::Revoke(new), asked: now, until: u64::MAX, stage });
        }
    }

    /// Records the expected effects of a call to the core, and returns the expired leases.
    pub(crate) fn record_effects(&mut self, expected: Expected) -> Vec<LeaseId> {
        for (ticket, result) in expected.answers {
            let waits = |task: &mut Task| task.ticket() == Some(ticket);
            let task = self.tasks.extract_if(.., waits).next();
            if let Some(mut task) = task {
                if task.stage == Stage::Revoke {
                    // The revoke no longer blocks the renew, which now waits at most for the disk.
                    task.until = self.request_deadline();
                }
                let answer = result.map(|ttl| Response::Renewed { ttl }).map_err(|error| {
                    let leader = self.leader;
                    if error == lessor::Error::NotPrimary {
                        RequestError::NotPrimary { leader }
                    } else {
                        error.into()
                    }
                });
                self.answer(&task, answer);
            }
        }
        self.required.batches += expected.proposals.len().div_ceil(Checkpoint::MAX_BATCH);
        self.required.checkpoints.extend(expected.proposals);
        expected.expired
    }

    /// The chunk size.
    pub(crate) fn chunk_size(&self) -> usize {
        usize::try_from(self.config.chunk_size.get()).expect("usize has at least 32 bits")
    }

    /// Requires this response now.
    pub(crate) fn answer(&mut self, task: &Task, answer: Answer) {
        if let Some(ticket) = task.ticket() {
            self.required.answers.insert(ticket, self.decide(task, answer));
        }
    }

    pub(crate) fn decide(&self, task: &Task, answer: Answer) -> Decided {
        let request = task.request().expect("the task is a request");
        let holder = match &answer {
            Ok(Response::LeaseOf(holder)) => *holder,
            _ => None,
        };
        let of_log = match &answer {
            // A validation error does not depend on the log.
            Err(RequestError::Refused(Error::TtlTooLarge | Error::EmptyItem)) => None,
            // A write depends on its own entry.
            Err(RequestError::Refused(_)) | Ok(_) if matches!(task.stage, Stage::Entry { .. }) => {
                Some(self.applied)
            }
            Err(RequestError::Refused(_)) | Ok(_) => {
                Some(self.store.depends_on(request, holder, self.applied))
            }
            Err(_) => None,
        };
        let depends_on = of_log.unwrap_or(0);
        let partial = of_log.filter(|_| self.mid_command).map_or(0, |_| self.applied + 1);
        let may_depend_on = depends_on.max(partial);
        let request = request.clone();
        let until = task.until;
        Decided { answer, depends_on, may_depend_on, or_unknown: false, until, request }
    }
}
