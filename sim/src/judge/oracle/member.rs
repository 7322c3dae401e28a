//! Derives facts from a member's inputs, outputs and state.

use std::time::Duration;

use lessor::backend::Stored;
use lessor::{
    Instant, Item, LeaseId, LogIndex, Member, MemberId, MemberInput, Output, Request, Role, StateAt,
};

use super::lockstep::{SPECIFIED_LEASES, beside};
use super::recording::MemberRecording;
use super::watched::{Inspected, Watched};
use super::{Oracle, entry_after, lease_of};
use crate::judge::{Fact, Property};
use crate::model::{State, Store, named, text};

impl Oracle {
    /// Resets a member's model when it has loaded its store.
    pub(super) fn opened(
        &mut self,
        now: Duration,
        member: MemberId,
        clock: Instant,
        stored: &Stored,
        rotten: bool,
    ) {
        if self.local {
            self.local_log_is_durable(now, stored.applied);
            self.log.retain(|entry| entry.index <= stored.applied);
            self.judge(now, member, clock, &Fact::Vanished { after: stored.applied });
        }
        self.replay_recording(now, member);
        let watched = self.members.entry(member).or_default();
        let mut state = std::mem::take(&mut watched.durable);
        if state.applied > stored.applied {
            // The last commit was lost; S4a decides whether that is allowed.
            state = State::default();
        }
        while state.applied < stored.applied
            && let Some(entry) = entry_after(&self.log, state.applied)
        {
            state.apply(entry);
        }
        let known = state.applied == stored.applied;
        let difference = known.then(|| state.difference(&stored.snapshot));
        let leases = stored.snapshot.leases.iter();
        let store = Store {
            leases: leases.map(|record| (record.id, (record.ttl, record.remaining))).collect(),
            items: stored.snapshot.items.iter().cloned().collect(),
        };
        let (config, begins) = (self.config.of(member), StateAt::from(stored.clone()));
        // A different hash key exposes outputs that depend on table order.
        let other = config.clone().with_hash_key(!config.hash_key.unwrap_or_default());
        let other = other.with_id_salt(config.id_salt.unwrap_or(stored.id_salt));
        let twin = self.twins.then(|| Member::new(&other, &begins).ok()).flatten();
        let recording = twin.as_ref().map(|twin| MemberRecording::begin(clock, &other, twin));
        let specification = beside(config, &begins);
        let persisted = stored.applied;
        let durable = state.clone();
        *watched = Watched {
            state,
            durable,
            store,
            twin,
            recording,
            specification,
            persisted,
            recoverable: persisted,
            ..Watched::default()
        };
        self.judge(now, member, clock, &Fact::Opened { stored, difference, rotten });
        let (applied, digest) = (stored.applied, stored.digest);
        let before = self.violations.len();
        self.judge(now, member, clock, &Fact::Stands { applied, digest });
        self.describe_difference(before, member, &stored.snapshot);
    }

    /// Runs before a member handles an input.
    pub(super) fn before(
        &mut self,
        now: Duration,
        member: MemberId,
        clock: Instant,
        input: &MemberInput,
    ) {
        self.tapless = false;
        self.watched(member).pass(clock);
        self.watched(member).timer = *input == MemberInput::Timeout;
        if let Some(twin) = &mut self.watched(member).twin {
            // The member rejects the same input, and its driver stops.
            let _ = twin.handle_input(clock, input.clone());
        }
        let watched = self.watched(member);
        watched.counted.input(clock, input);
        if let Some(recording) = &mut watched.recording {
            recording.input(clock, input);
        }
        if let Some(specification) = &mut watched.specification {
            specification.input(clock, input);
        }
        watched.resets.clear();
        watched.renewed_and_gone.clear();
        match input {
            MemberInput::Role(Role::Leader { barrier, term }) => {
                watched.barrier = *barrier;
                self.judge(now, member, clock, &Fact::Leads { term: *term });
            }
            MemberInput::Request { ticket, request } => {
                watched.asked.insert(*ticket, (now, clock, request.clone()));
                if let Request::Renew { id } = request {
                    watched.refresh(*id);
                }
                let barrier = watched.barrier;
                self.judge(now, member, clock, &Fact::Came { ticket: *ticket, request });
                let watched = self.watched(member);
                if *request == Request::Promote && watched.primary {
                    // The clock has advanced since the request was sent.
                    let clock = watched.latest;
                    watched.promoted_at = clock;
                    self.judge(now, member, clock, &Fact::Promoted { again: true, barrier });
                }
            }
            MemberInput::Installed(_) if watched.is_stopped => {}
            MemberInput::Installed(installed) => {
                let watched = self.members.entry(member).or_default();
                // The member ignores a stale snapshot.
                if installed.applied > watched.state.applied {
                    watched.undurable.installed = installed.applied;
                }
                let state = &mut watched.state;
                while state.applied < installed.applied
                    && let Some(entry) = entry_after(&self.log, state.applied)
                {
                    state.apply(entry);
                }
                self.judge(now, member, clock, &Fact::Installed);
            }
            MemberInput::Persisted(applied) => {
                watched.persisted = *applied;
                watched.undurable.persisted(*applied);
                if *applied > watched.undurable.installed {
                    watched.recoverable = *applied;
                }
                if self.local {
                    self.local_log_is_durable(now, *applied);
                }
                if !self.synced_by_log {
                    self.judge(now, member, clock, &Fact::Durable { applied: *applied });
                }
            }
            MemberInput::Forget(ticket) => {
                watched.asked.remove(ticket);
                watched.decided.remove(ticket);
                watched.queued -= watched.queued_of.remove(ticket).unwrap_or_default();
                self.judge(now, member, clock, &Fact::Forgot { ticket: *ticket });
            }
            MemberInput::HoldExpired(hold) => {
                self.judge(now, member, clock, &Fact::Held { hold: *hold });
            }
            // `after` sees how much was applied.
            MemberInput::Committed(_) | MemberInput::GoOn => {}
            MemberInput::Stop => {
                watched.is_stopped = true;
                self.stops(now, member, clock, false);
            }
            MemberInput::Role(Role::Follower { .. })
            | MemberInput::Confirmed { .. }
            | MemberInput::Timeout => {}
        }
    }

    /// At a graceful stop, all responses must be decided, except for renews that await a revoke.
    /// Once the engine `has_ended`, all must be sent.
    pub(super) fn stops(
        &mut self,
        now: Duration,
        member: MemberId,
        clock: Instant,
        has_ended: bool,
    ) {
        let Watched { asked, queued_of, .. } = self.watched(member);
        let unanswered = asked.iter().find(|(ticket, (_, _, request))| {
            let is_renew = matches!(request, Request::Renew { .. });
            has_ended || !is_renew && !queued_of.contains_key(ticket)
        });
        let unanswered = unanswered.map(|(ticket, (_, _, request))| (*ticket, request.clone()));
        let unanswered = unanswered.as_ref().map(|(ticket, request)| (*ticket, request));
        self.judge(now, member, clock, &Fact::Stopped { unanswered });
    }

    /// Runs after an input, before the host takes the outputs. `clock` may precede `shows`, because
    /// a request carries its send time.
    pub(super) fn after(
        &mut self,
        now: Duration,
        id: MemberId,
        clock: Instant,
        shows: Instant,
        member: &Member,
    ) {
        let clock = clock.max(shows.min(self.watched(id).latest));
        if member.lessor().len() > SPECIFIED_LEASES {
            self.watched(id).specification = None;
        }
        self.check_specification(now, id, clock, |specification| specification.handled(member));
        let watched = self.watched(id);
        watched.unchecked += CHECKED_LEASES;
        if watched.unchecked >= member.lessor().len() + watched.item_cost {
            let keys = watched.state.holders.keys().map(|item| item.key().len());
            (watched.unchecked, watched.item_cost) = (0, keys.sum::<usize>() / BYTES_PER_LEASE);
            member.check();
        }
        if let Some(recording) = &mut self.watched(id).recording {
            recording.after(clock, member);
        }
        if self.watched(id).recording.as_ref().is_some_and(MemberRecording::is_long) {
            self.replay_recording(now, id);
            let next = MemberRecording::begin(clock, self.config.of(id), member);
            self.watched(id).recording = Some(next);
        }
        self.catch_up(now, id, clock, member.applied());
        let watched = self.watched(id);
        let was = std::mem::replace(&mut watched.primary, member.is_primary());
        let seen = watched.queued - watched.taken;
        watched.queued = watched.taken + decided(member).count();
        let quiet = decided(member).count() == seen;
        if !was && member.is_primary() {
            let watched = self.watched(id);
            watched.promoted_at = watched.latest;
            let barrier = watched.barrier;
            self.judge(now, id, clock, &Fact::Promoted { again: false, barrier });
        }
        for output in decided(member).skip(seen) {
            if let Output::Answer { ticket, .. } | Output::Waits(ticket) = output {
                *self.watched(id).queued_of.entry(*ticket).or_default() += 1;
            }
            match output {
                Output::Expired(batch) => {
                    for lease in &batch.leases {
                        self.expired.entry(*lease).or_insert(now);
                    }
                    self.judge(now, id, clock, &Fact::Expired { batch });
                }
                Output::Answer { ticket, answer: answer @ Ok(response) } => {
                    self.judge(now, id, clock, &Fact::Decided { ticket: *ticket, answer });
                    let applied = member.applied();
                    let watched = self.watched(id);
                    let asked = watched.asked.get(ticket).cloned();
                    if let Some((came, asked, request)) = asked {
                        let request = &request;
                        if let Request::Renew { id } = request {
                            watched.refresh(*id);
                        }
                        let speaks_of = watched.undurable.of(request, response, applied);
                        watched.decided.insert(*ticket, speaks_of);
                        let served = Fact::Served { request, asked, came, response };
                        self.judge(now, id, clock, &served);
                    }
                }
                Output::Answer { ticket, answer: answer @ Err(_) } => {
                    self.judge(now, id, clock, &Fact::Decided { ticket: *ticket, answer });
                }
                Output::Waits(ticket) => {
                    self.judge(now, id, clock, &Fact::Waits { ticket: *ticket });
                }
                Output::Propose(_)
                | Output::Confirm(_)
                | Output::Campaign
                | Output::Resign
                | Output::Commit(_) => {}
            }
        }
        if was && !member.is_primary() {
            self.judge(now, id, clock, &Fact::Demoted);
        }
        // In the middle of a command, the state matches no index.
        let in_between = member.lessor().is_applying();
        self.watched(id).counted.in_part = in_between;
        let (applied, digest) = (member.applied(), member.lessor().digest());
        let before = self.violations.len();
        if !in_between {
            if self.watched(id).specification.is_some() {
                self.judged.add_one(Property::SPEC);
            }
            self.judge(now, id, clock, &Fact::Stands { applied, digest });
        }
        if self.violations.len() > before {
            self.describe_difference(before, id, &member.lessor().snapshot());
        }
        self.check_timer(now, id, clock, member, quiet);
        let few = self.inspects_always && member.lessor().len() <= SEEN_LEASES;
        if !in_between && (few || (!was && member.is_primary())) {
            self.inspect(now, id, clock, member);
        }
    }

    /// Checks the timer after an input, which was `quiet` if it produced no output.
    fn check_timer(
        &mut self,
        now: Duration,
        id: MemberId,
        clock: Instant,
        member: &Member,
        quiet: bool,
    ) {
        let piece = self.config.of(id).piece.get() as usize;
        let Watched { timer, spin, asked, .. } = self.watched(id);
        if !std::mem::take(timer) {
            // A pending listing starts an index build when it is confirmed, and again after each promotion.
            let mut pending = asked.values().map(|(_, _, request)| request);
            if spin.is_counting()
                && pending.any(|request| matches!(request, Request::Leases { .. }))
            {
                spin.reset();
            }
            return;
        }
        let idle = if quiet && member.poll_timeout().is_some_and(|at| at <= clock) {
            spin.handle_timeout(member.lessor().len(), piece)
        } else {
            spin.reset();
            false
        };
        self.judge(now, id, clock, &Fact::Timer { idle });
    }

    /// Advances the member's model to `applied`.
    fn catch_up(&mut self, now: Duration, member: MemberId, clock: Instant, applied: LogIndex) {
        loop {
            let stands = self.watched(member).state.applied;
            let next = entry_after(&self.log, stands).filter(|_| stands < applied);
            let Some(entry) = &next.cloned() else { break };
            let watched = self.watched(member);
            watched.undurable.note(&watched.state, entry);
            let applied = watched.state.apply(entry);
            let watched = self.watched(member);
            watched.note_applied(entry, &applied);
            watched.counted.applied(entry, &applied);
            self.judge(now, member, clock, &Fact::Applied { entry, applied: &applied });
        }
    }

    /// Ends a member's recording, and checks its replay.
    pub(super) fn replay_recording(&mut self, now: Duration, member: MemberId) {
        if let Some(recording) = self.watched(member).recording.take() {
            self.judge(now, member, Instant::ZERO, &Fact::Recorded { differs: recording.replay() });
        }
    }

    /// Reads all of a member's leases, deadlines and items.
    fn inspect(&mut self, now: Duration, id: MemberId, clock: Instant, member: &Member) {
        let lessor = member.lessor();
        // `Member::check` verifies that the digest follows the state.
        let cached = self.watched(id).inspected.take().filter(|it| it.digest == lessor.digest());
        let mut inspected = cached.unwrap_or_else(|| Inspected::new(lessor));
        for (id, deadline) in &mut inspected.deadlines {
            *deadline = lessor.remaining(clock, *id).map(|left| clock.saturating_add(left));
        }
        let Inspected { records, deadlines, items, .. } = &inspected;
        // Index work is due immediately, on any member.
        let timer = lessor.poll_timeout().is_some_and(|at| at > Instant::ZERO);
        let primary = member.is_primary();
        self.judge(now, id, clock, &Fact::After { records, deadlines, timer, primary, items });
        self.watched(id).inspected = Some(inspected);
    }

    /// Runs before the host executes an output.
    pub(super) fn output(
        &mut self,
        now: Duration,
        member: MemberId,
        clock: Instant,
        output: &Output,
    ) {
        self.check_specification(now, member, clock, |specification| specification.output(output));
        let watched = self.watched(member);
        watched.counted.output(clock, output);
        watched.taken += usize::from(!matches!(output, Output::Commit(_)));
        if let Output::Answer { ticket, .. } | Output::Waits(ticket) = output
            && let Some(count) = watched.queued_of.get_mut(ticket)
        {
            *count -= 1;
            if *count == 0 {
                watched.queued_of.remove(ticket);
            }
        }
        if let Some(recording) = &mut watched.recording {
            recording.output(output);
        }
        if let Some(twin) = &mut watched.twin {
            let said = twin.poll_output();
            let differs = (said.as_ref() != Some(output)).then(|| differs(said.as_ref(), output));
            watched.twin.take_if(|_| differs.is_some());
            let lease = differs
                .as_ref()
                .and_then(|_| said.as_ref().and_then(lease_of).or_else(|| lease_of(output)));
            self.judge(now, member, clock, &Fact::Twin { differs, lease });
        }
        match output {
            Output::Commit(transaction) => {
                let watched = self.members.entry(member).or_default();
                let deletes = watched.store.commit(transaction);
                let (mut leases, mut items) = named(transaction);
                let mut revoked: Vec<(LeaseId, Vec<Item>)> = Vec::new();
                while watched.durable.applied < transaction.applied
                    && let Some(entry) = entry_after(&self.log, watched.durable.applied)
                {
                    let applied = watched.durable.apply(entry);
                    leases.extend(applied.leases);
                    items.extend(applied.items);
                    // A snapshot has no revokes, but later entries may share its transaction.
                    let installed = transaction.reset && entry.index <= watched.undurable.installed;
                    revoked.extend(applied.revoked.filter(|_| !installed));
                }
                if transaction.reset {
                    // Compare the entire state.
                    leases.extend(watched.durable.leases.keys().copied());
                    items.extend(watched.durable.holders.keys().cloned());
                }
                let difference = watched.store.compare(&watched.durable, &leases, &items);
                let (revoked, deletes) = (&*revoked, &*deletes);
                let commit = Fact::Commit { transaction, revoked, deletes, difference };
                self.judge(now, member, clock, &commit);
            }
            Output::Answer { ticket, answer } => {
                let watched = self.watched(member);
                let decided = watched.decided.remove(ticket);
                if decided.is_some() && answer.is_err() {
                    // The member has replaced the success with an error.
                    self.judge(now, member, clock, &Fact::Decided { ticket: *ticket, answer });
                }
                let speaks_of = decided.filter(|_| answer.is_ok());
                let watched = self.watched(member);
                let asked = watched.asked.remove(ticket);
                let told = Fact::Told {
                    ticket: *ticket,
                    asked: asked.is_some(),
                    speaks_of: speaks_of.unwrap_or_default(),
                    durable: watched.persisted,
                };
                if let Some((_, _, request)) = asked {
                    watched.answered.truncate(RECENT_RESPONSES - 1);
                    watched.answered.push_front((*ticket, request));
                }
                let before = self.violations.len();
                self.judge(now, member, clock, &told);
                self.describe_request(before, member, *ticket);
            }
            Output::Propose(_)
            | Output::Confirm(_)
            | Output::Campaign
            | Output::Resign
            | Output::Waits(_)
            | Output::Expired(_) => {}
        }
    }
}

/// The outputs that the host has not yet taken, except commits, which grow until taken.
fn decided(member: &Member) -> impl Iterator<Item = &Output> {
    member.outputs().filter(|output| !matches!(output, Output::Commit(_)))
}

/// Describes how a member's output differs from its twin's.
fn differs(twin: Option<&Output>, output: &Output) -> String {
    let says = text::output(output);
    match twin {
        None => format!("expected no output, like its twin, got: {says}"),
        Some(twin) if text::output(twin).to_string() == says.to_string() => {
            format!("expected its twin's output, but details differ: {says}")
        }
        Some(twin) => format!("expected its twin's output ({}), got: {says}", text::output(twin)),
    }
}

/// How many responses are remembered per member.
const RECENT_RESPONSES: usize = 256;
/// `Lessor::check` runs after each input up to this many leases, and proportionally less often
/// above.
const CHECKED_LEASES: usize = 8;
/// Checking this many bytes of keys costs as much as checking a lease.
const BYTES_PER_LEASE: usize = 64;
/// Up to this many leases, custom checkers see all of them after each input.
const SEEN_LEASES: usize = 16;
