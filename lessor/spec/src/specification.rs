//! A member as docs/SEMANTICS.md and docs/EMBEDDING.md describe it. It is told what the member is told,
//! and judges what the member says: what must have come by now, what may, and with which content.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use lessor::{
    Checkpoint, Command, Config, Entry, Error, Input, Instant, LeaseId, LogIndex, MemberId,
    MemberInput, Proposal, Request, RequestError, Response, Role, StateAt, Ticket, Ttl,
};
use serde::Serialize;

use crate::core::{Core, Expected, nanos};
use crate::store::Store;

pub(crate) type Answer = Result<Response, RequestError>;

/// One member, as it must be.
///
/// Tell it each input before the member has it, and show it the member afterwards, before the outputs
/// are taken. Show it each output before it is done, and say when there is none left.
#[derive(Clone, Debug, Serialize)]
pub struct Specification {
    #[serde(skip)]
    pub(crate) config: Config,
    /// What its lessor must be.
    pub(crate) core: Core,
    pub(crate) store: Store,
    /// The latest moment at which its timer came.
    timer: u64,
    /// Whether that was the latest input.
    pub(crate) timer_came: bool,
    pub(crate) stopped: bool,
    /// Who leads in its place, as far as it was told.
    pub(crate) leader: Option<MemberId>,
    pub(crate) reign: Option<Reign>,
    /// The latest term that it has led and left.
    left: Option<u64>,
    pub(crate) applied: u64,
    /// The digest of the state there.
    pub(crate) digest: u64,
    /// What the log has committed and the member has not applied.
    pub(crate) coming: VecDeque<Entry>,
    /// Whether the first of these is applied in part.
    pub(crate) in_part: bool,
    /// In how many pieces that was so far.
    pub(crate) pieces: usize,
    /// Since when a subscriber has no room, and whether its patience is over.
    pub(crate) held: Option<Held>,
    /// Everybody who waits for something, in the order in which they came.
    pub(crate) tasks: Vec<Task>,
    pub(crate) questions: Questions,
    /// Due leases that stay for a renew which came in time.
    pub(crate) kept: BTreeSet<LeaseId>,
    /// At most so many leases are not in the order that a page waits for.
    pub(crate) unsorted: usize,
    /// Whether a page waits for that.
    pub(crate) sorts: bool,
    /// How often its timer came again at once.
    pub(crate) at_once: usize,
    /// What was decided, and not told yet.
    pub(crate) decided: BTreeMap<Ticket, Decided>,
    pub(crate) must: Must,
    pub(crate) said: Said,
    /// The last lease whose deadline was compared.
    pub(crate) looked_at: Option<LeaseId>,
    /// Ids that it has picked.
    pub(crate) picked: BTreeSet<LeaseId>,
    /// Leases that it has proposed to grant, by the number of the proposal, until that has come or is lost.
    pub(crate) granting: BTreeMap<u64, LeaseId>,
    /// Those of them that this input has settled.
    #[serde(skip)]
    pub(crate) granted: Vec<LeaseId>,
    /// The sequence number of its latest proposal without a deadline: a checkpoint, or the revoke of an expired lease.
    pub(crate) last_internal: u64,
}

#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct Reign {
    pub(crate) term: u64,
    pub(crate) barrier: u64,
}

#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct Held {
    pub(crate) until: u64,
    pub(crate) over: bool,
}

/// Somebody who waits, or the revokes of what has expired.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Task {
    pub(crate) wish: Wish,
    /// When it came, but never before the last timer.
    pub(crate) asked: u64,
    /// When its patience ends.
    pub(crate) until: u64,
    pub(crate) stage: Stage,
}

#[derive(Clone, Debug, Serialize)]
pub(crate) enum Wish {
    Request { ticket: Ticket, request: Request },
    Revoke(Vec<LeaseId>),
}

/// What it waits for.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize)]
pub(crate) enum Stage {
    /// A question whether this member leads that is asked after this one, and its answer.
    Question { after: u64 },
    /// Everything that was committed when the member led.
    Log { committed: u64 },
    /// The order of the leases that a page shows. It is made in pieces.
    Order,
    /// The entry of the proposal with this number.
    Entry { sequence: u64 },
    /// That the checkpoint of the lease to renew is taken back.
    Unset,
    /// The revoke of the lease to renew, for as long as that takes.
    Revoke,
    /// A change of the member's role.
    Role,
}

/// Questions whether the member leads: the latest one, and the latest one with an answer.
#[derive(Clone, Copy, Default, Debug, Serialize)]
pub(crate) struct Questions {
    pub(crate) asked: u64,
    pub(crate) answered: u64,
    /// Whether the one on its way may be lost.
    pub(crate) lost: bool,
}

#[derive(Clone, Debug, Serialize)]
pub(crate) struct Decided {
    pub(crate) answer: Answer,
    /// The last entry that it speaks of.
    pub(crate) speaks_of: u64,
    /// The same if it speaks of the command that is applied in part, which is left open.
    pub(crate) or_of: u64,
    /// Whether its patience ended while that was open.
    pub(crate) or_unknown: bool,
    pub(crate) until: u64,
    pub(crate) request: Request,
}

/// What must come of the latest input.
#[derive(Clone, Default, Debug, Serialize)]
pub(crate) struct Must {
    pub(crate) answers: BTreeMap<Ticket, Decided>,
    /// Pages that come now if the leases are in order.
    pub(crate) pages: BTreeMap<Ticket, Decided>,
    pub(crate) proposals: Vec<(Option<Ticket>, Wanted)>,
    pub(crate) checkpoints: Vec<(LeaseId, Option<Ttl>)>,
    /// In how many proposals these go, at most.
    pub(crate) batches: usize,
    pub(crate) expired: Vec<LeaseId>,
    pub(crate) waits: BTreeSet<Ticket>,
    pub(crate) campaigns: usize,
    pub(crate) resigns: usize,
    pub(crate) applies: bool,
}

/// A command that must be proposed.
#[derive(Clone, PartialEq, Eq, Debug, Serialize)]
pub(crate) enum Wanted {
    Exactly(Command),
    /// A grant of an id that the member picks.
    Grant(Ttl),
}

/// What was said and not taken, or how far it has come.
#[derive(Clone, Default, Debug, Serialize)]
pub(crate) struct Said {
    pub(crate) proposal: (u64, u64),
    pub(crate) proposals: VecDeque<Proposal>,
    pub(crate) waits: BTreeSet<Ticket>,
    pub(crate) expired: usize,
    pub(crate) campaigns: usize,
    pub(crate) resigns: usize,
    pub(crate) questions: usize,
}

impl Specification {
    /// A member that begins with what is stored, as a follower without a leader.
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
            reign: None,
            left: None,
            applied: stored.applied.0,
            digest,
            coming: VecDeque::new(),
            in_part: false,
            pieces: 0,
            held: None,
            tasks: Vec::new(),
            questions: Questions::default(),
            kept: BTreeSet::new(),
            unsorted: 0,
            sorts: false,
            at_once: 0,
            decided: BTreeMap::new(),
            must: Must::default(),
            said: Said::default(),
            looked_at: None,
            picked: BTreeSet::new(),
            granting: BTreeMap::new(),
            granted: Vec::new(),
            last_internal: 0,
        }
    }

    /// The member is told this.
    pub fn input(&mut self, now: Instant, input: &MemberInput) {
        self.must = Must::default();
        self.timer_came = false;
        self.granted.clear();
        let at = now.as_nanos();
        // A lessor takes a moment before its latest one as that one.
        self.core.pass(at);
        match input {
            MemberInput::Request { ticket, request } => self.request(at, *ticket, request),
            // It is over.
            MemberInput::Committed(_) | MemberInput::GoOn if self.stopped => {}
            MemberInput::Committed(entries) => {
                self.must.applies = true;
                let last = self.coming.back().map_or(self.applied, |entry| entry.index.0);
                self.coming.extend(entries.iter().filter(|entry| entry.index.0 > last).cloned());
            }
            MemberInput::GoOn => self.must.applies = true,
            MemberInput::Role(role) => self.role(*role),
            MemberInput::Confirmed { confirmation, committed } => {
                self.confirmed(confirmation.0, *committed);
            }
            MemberInput::Installed(state) if !self.stopped && state.applied.0 > self.applied => {
                self.end_reign();
                self.core.restore(at, &state.snapshot);
                self.applied = state.applied.0;
                self.digest = self.core.digest();
                self.coming.retain(|entry| entry.index > state.applied);
                self.store.installed(state);
                // The store never runs the host commands that it was not handed, so they have no reply.
                for decided in self.decided.values_mut() {
                    if matches!(decided.answer, Ok(Response::Host { index, .. }) if index.0 > self.store.handed)
                    {
                        decided.answer = Err(RequestError::Unknown);
                        (decided.speaks_of, decided.or_of) = (0, 0);
                    }
                }
            }
            MemberInput::Installed(_) => {}
            MemberInput::Persisted(applied) => self.store.persisted(applied.0),
            MemberInput::Forget(ticket) => self.forget(*ticket),
            MemberInput::HoldExpired(hold) => self.hold(*hold),
            MemberInput::Timeout => self.timeout(),
            MemberInput::Stop => {
                self.end_reign();
                self.stopped = true;
                // What it has not applied is left to its next start.
                self.coming.clear();
                for decided in self.decided.values_mut() {
                    decided.or_unknown |= decided.speaks_of.max(decided.or_of) > self.applied;
                }
                for task in std::mem::take(&mut self.tasks) {
                    self.answer(&task, Err(RequestError::Stopped));
                }
            }
        }
    }

    /// How many renews wait for a revoke, or for a checkpoint to be taken back.
    #[must_use]
    pub fn renews_waiting(&self) -> usize {
        let waits = |task: &&Task| matches!(task.stage, Stage::Unset | Stage::Revoke);
        self.tasks.iter().filter(waits).count()
    }

    fn request(&mut self, at: u64, ticket: Ticket, request: &Request) {
        let task = Task {
            wish: Wish::Request { ticket, request: request.clone() },
            asked: at.max(self.timer),
            until: self.patience(),
            stage: Stage::Role,
        };
        self.ask(task);
    }

    /// Until when who asks now must have an answer.
    fn patience(&self) -> u64 {
        self.core.now.saturating_add(nanos(self.config.request_timeout))
    }

    fn role(&mut self, role: Role) {
        if self.stopped {
            return;
        }
        match role {
            Role::Leader { term, barrier } => {
                let leads = self.reign.is_some_and(|reign| reign.term == term.0);
                if !leads && self.left.is_none_or(|left| left < term.0) {
                    self.end_reign();
                    self.leader = None;
                    self.reign = Some(Reign { term: term.0, barrier: barrier.0 });
                }
            }
            Role::Follower { leader } => {
                self.leader = leader;
                self.end_reign();
            }
        }
    }

    /// The reign is over: nobody who waits for it waits on.
    pub(crate) fn end_reign(&mut self) {
        let Some(reign) = self.reign.take() else { return };
        self.left = Some(reign.term);
        self.questions.answered = self.questions.asked;
        self.kept.clear();
        self.granting.clear();
        let expected = self.core.input(self.core.now, &Input::Demote);
        self.follow(expected);
        for task in std::mem::take(&mut self.tasks) {
            match task.stage {
                Stage::Entry { .. } => self.answer(&task, Err(RequestError::Unknown)),
                Stage::Question { .. }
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
        let Questions { asked, answered, .. } = self.questions;
        if self.reign.is_none() || number <= answered || number > asked {
            return;
        }
        let Some(LogIndex(committed)) = committed else { return self.end_reign() };
        self.questions.answered = number;
        self.questions.lost &= number < asked;
        // Who comes later waits for no less than who came before.
        let earlier = self.tasks.iter().filter_map(|task| {
            if let Stage::Log { committed } = task.stage { Some(committed) } else { None }
        });
        let committed = earlier.fold(committed, u64::max);
        for task in &mut self.tasks {
            if matches!(task.stage, Stage::Question { after } if after < number) {
                task.stage = Stage::Log { committed };
            }
        }
    }

    fn forget(&mut self, ticket: Ticket) {
        self.decided.remove(&ticket);
        self.said.waits.remove(&ticket);
        let gone = self.tasks.extract_if(.., |task| task.ticket() == Some(ticket));
        for task in gone.collect::<Vec<_>>() {
            self.give_up(&task);
        }
    }

    /// Nobody waits for this any more: a lease that was kept for it leaves.
    fn give_up(&mut self, task: &Task) {
        let Wish::Request { ticket, request: Request::Renew { id } } = &task.wish else { return };
        if matches!(task.stage, Stage::Unset | Stage::Revoke) {
            let forget = Input::ForgetRenew { ticket: *ticket, id: *id };
            self.core.input(self.core.now, &forget);
        }
        self.let_go(*id);
    }

    /// A lease is due and was kept: unless another renew of it came in time, it is to leave.
    fn let_go(&mut self, id: LeaseId) {
        if !self.is_renewed(id) && self.kept.remove(&id) {
            let now = self.core.now;
            if let Some(row) = self.core.leases.get_mut(&id) {
                row.let_go(now);
            }
        }
    }

    /// Whether a renew that came before the lease was due is being worked on.
    pub(crate) fn is_renewed(&self, id: LeaseId) -> bool {
        let expiry = self.core.leases.get(&id).map_or(0, |row| row.expiry);
        self.tasks.iter().any(|task| {
            let worked_on = !matches!(task.stage, Stage::Unset | Stage::Revoke);
            task.is(&Request::Renew { id }) && worked_on && task.asked < expiry
        })
    }

    /// Whether the revoke of a lease waits for the log.
    fn is_to_leave(&self, id: LeaseId) -> bool {
        self.tasks
            .iter()
            .any(|task| matches!(&task.wish, Wish::Revoke(leases) if leases.contains(&id)))
    }

    fn hold(&mut self, hold: bool) {
        let until = self.core.now.saturating_add(nanos(self.config.subscriber_patience));
        self.held = hold.then(|| self.held.unwrap_or(Held { until, over: false }));
        self.tell_held();
    }

    fn tell_held(&mut self) {
        let held = self.held.is_some_and(|held| !held.over);
        self.core.input(self.core.now, &Input::HoldExpired(held));
    }

    fn timeout(&mut self) {
        self.timer_came = true;
        let now = self.core.now;
        self.timer = now;
        self.sort_a_piece();
        if let Some(held) = &mut self.held {
            held.over |= held.until <= now;
            self.tell_held();
        }
        let late = |task: &mut Task| task.until <= now && task.stage != Stage::Revoke;
        let late = self.tasks.extract_if(.., late).collect::<Vec<_>>();
        for task in late {
            // The log has said nothing for so long: what it was asked may be lost.
            self.questions.lost |=
                matches!(task.stage, Stage::Question { .. } | Stage::Log { .. } | Stage::Order);
            self.give_up(&task);
            self.answer(&task, Err(RequestError::Unknown));
        }
        for decided in self.decided.values_mut().filter(|decided| decided.until <= now) {
            if decided.speaks_of > self.store.durable {
                // It waits for the disk.
                decided.answer = Err(RequestError::Unknown);
                (decided.speaks_of, decided.or_of) = (0, 0);
            } else {
                // It may have left already, and only its host has not taken it.
                decided.or_unknown = decided.or_of > self.store.durable;
            }
        }
        let expected = self.core.input(now, &Input::Timeout);
        let expired = self.follow(expected);
        let (kept, gone) = expired.into_iter().partition(|id| self.is_renewed(*id));
        self.kept.extend::<Vec<LeaseId>>(kept);
        let (again, new): (Vec<_>, Vec<_>) = gone.iter().partition(|id| self.is_to_leave(**id));
        // They are due again, so the question that they wait for may be lost.
        self.questions.lost |= !again.is_empty();
        self.must.expired = gone;
        if !new.is_empty() {
            let stage = Stage::Question { after: self.questions.asked };
            self.tasks.push(Task { wish: Wish::Revoke(new), asked: now, until: u64::MAX, stage });
        }
    }

    /// Takes what must come of a call of the lessor, and returns the leases that have expired.
    pub(crate) fn follow(&mut self, expected: Expected) -> Vec<LeaseId> {
        for (ticket, result) in expected.answers {
            let waits = |task: &mut Task| task.ticket() == Some(ticket);
            let task = self.tasks.extract_if(.., waits).next();
            if let Some(mut task) = task {
                if task.stage == Stage::Revoke {
                    // Now it waits for the disk at most.
                    task.until = self.patience();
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
        self.must.batches += expected.proposals.len().div_ceil(Checkpoint::MAX_BATCH);
        self.must.checkpoints.extend(expected.proposals);
        expected.expired
    }

    /// So much is done at once.
    pub(crate) fn piece(&self) -> usize {
        usize::try_from(self.config.piece.get()).expect("a machine of 32 bits")
    }

    /// This must be answered now.
    pub(crate) fn answer(&mut self, task: &Task, answer: Answer) {
        if let Some(ticket) = task.ticket() {
            self.must.answers.insert(ticket, self.decide(task, answer));
        }
    }

    pub(crate) fn decide(&self, task: &Task, answer: Answer) -> Decided {
        let request = task.request().expect("somebody asks");
        let holder = match &answer {
            Ok(Response::LeaseOf(holder)) => *holder,
            _ => None,
        };
        let of_log = match &answer {
            // What is refused by itself says nothing of the log.
            Err(RequestError::Refused(Error::TtlTooLarge | Error::EmptyItem)) => None,
            // A change speaks of its own entry.
            Err(RequestError::Refused(_)) | Ok(_) if matches!(task.stage, Stage::Entry { .. }) => {
                Some(self.applied)
            }
            Err(RequestError::Refused(_)) | Ok(_) => {
                Some(self.store.speaks_of(request, holder, self.applied))
            }
            Err(_) => None,
        };
        let speaks_of = of_log.unwrap_or(0);
        let in_part = of_log.filter(|_| self.in_part).map_or(0, |_| self.applied + 1);
        let or_of = speaks_of.max(in_part);
        let (request, until) = (request.clone(), task.until);
        Decided { answer, speaks_of, or_of, or_unknown: false, until, request }
    }
}
