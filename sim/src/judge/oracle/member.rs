//! Derives facts from a member's inputs, outputs and state.

use std::time::Duration;

use lessor::backend::Stored;
use lessor::{
    Instant, Item, LeaseId, LogIndex, Member, MemberId, MemberInput, Output, Request, Role, StateAt,
};

use super::lockstep::{SPECIFIED_ITEMS, SPECIFIED_LEASES, specification_for};
use super::member_model::{Inspected, MemberModel};
use super::recording::MemberRecording;
use super::{Oracle, entry_after, lease_of};
use crate::judge::parts::LogPart;
use crate::judge::{Fact, PropertyDef};
use crate::model::{Store, named, text};

impl Oracle {
    /// Forgets what has ended with a member's previous process.
    pub(super) fn restarted(&mut self, member: MemberId) {
        // A volatile host may begin another history at the same indexes.
        self.parts.is_log_opaque |= !self.parts.promises_durability
            && (self.parts.is_log_local || self.parts.log == LogPart::Tapped)
            && !self.log.is_empty();
        // With a store of its own, the process may serve and stop before the tap shows its start.
        if !self.parts.uses_store()
            && let Some(model) = self.members.get_mut(&member)
        {
            let MemberModel { state, durable, store, persisted, recording, .. } =
                std::mem::take(model);
            *model = MemberModel {
                recording,
                state,
                durable,
                store,
                persisted,
                ..MemberModel::default()
            };
        }
    }

    /// Makes a member's twin a copy of `member`, which has the ID salt that its host chose.
    pub(crate) fn replace_twin(&mut self, id: MemberId, clock: Instant, member: Option<&Member>) {
        let twin = member.filter(|_| self.twins);
        let recording = twin.map(|twin| MemberRecording::begin(clock, self.config.of(id), twin));
        let model = self.model(id);
        model.twin = twin.cloned();
        model.recording = recording;
    }

    /// Whether a member may restart behind its last commit, because its log delivers the rest again. A host's own store
    /// may be volatile, unless it serves as the testbed's local log.
    fn may_replay(&self) -> bool {
        self.parts.is_synced_by_log || !self.parts.uses_store() && !self.is_own_store_local_log()
    }

    fn is_own_store_local_log(&self) -> bool {
        !self.parts.uses_store() && self.parts.is_log_local && self.parts.uses_log()
    }

    /// A member starts the testbed's log after the index `applied`.
    pub(crate) fn log_started(
        &mut self,
        now: Duration,
        member: MemberId,
        clock: Instant,
        applied: LogIndex,
    ) {
        self.parts.log = LogPart::Testbed { is_started: true };
        // The log may deliver events before the tap shows what the host's own store has kept.
        if self.is_own_store_local_log() {
            self.truncate_local_log(now, member, clock, applied);
        }
    }

    /// Drops the entries that a standalone member had not stored when its process ended.
    fn truncate_local_log(
        &mut self,
        now: Duration,
        member: MemberId,
        clock: Instant,
        stored: LogIndex,
    ) {
        self.local_log_is_durable(now, stored);
        let after = if self.may_replay() { self.agreed.applied } else { stored };
        self.log.retain(|entry| entry.index <= after);
        self.check_fact(now, member, clock, &Fact::EntriesLost { after });
    }

    /// Resets a member's model to the state from which it starts.
    pub(super) fn opened(
        &mut self,
        now: Duration,
        member: MemberId,
        clock: Instant,
        stored: &Stored,
        rotten: bool,
    ) {
        if self.parts.is_log_local && !self.is_own_store_local_log() {
            self.truncate_local_log(now, member, clock, stored.applied);
        }
        self.replay_recording(now, member);
        let committed = self.last_committed();
        let model = self.members.entry(member).or_default();
        let mut state = std::mem::take(&mut model.durable);
        if state.applied > stored.applied {
            // The last commit was lost; S4a decides whether that is allowed.
            let lost = std::mem::take(&mut state);
            if (self.rolled_back.applied..=committed).contains(&lost.applied) {
                self.rolled_back = lost;
            }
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
        let config = self.config.of(member);
        let begins = StateAt::from(stored.clone());
        // A different hash key exposes outputs that depend on table order.
        let other = config.clone().with_hash_key(!config.hash_key.unwrap_or_default());
        let other = other.with_id_salt(config.id_salt.unwrap_or(stored.id_salt));
        let twin = self.twins.then(|| Member::new(&other, &begins).ok()).flatten();
        let recording = twin.as_ref().map(|twin| MemberRecording::begin(clock, &other, twin));
        let specification =
            (!self.trusts_engine).then(|| specification_for(config, &begins)).flatten();
        let persisted = stored.applied;
        let durable = state.clone();
        *model = MemberModel {
            state,
            durable,
            store,
            twin,
            recording,
            specification,
            persisted,
            recoverable: persisted,
            ..MemberModel::default()
        };
        self.check_fact(now, member, clock, &Fact::StoreOpened { stored, difference, rotten });
        let applied = stored.applied;
        let digest = stored.digest;
        let before = self.findings.len();
        self.check_fact(now, member, clock, &Fact::DigestReported { applied, digest });
        self.describe_difference(before, member, &stored.snapshot);
    }

    /// Runs before a member handles an input.
    pub(super) fn before_input(
        &mut self,
        now: Duration,
        member: MemberId,
        clock: Instant,
        input: &MemberInput,
    ) {
        self.model(member).observe_clock(clock);
        self.model(member).timer = *input == MemberInput::Timeout;
        if let Some(twin) = &mut self.model(member).twin {
            // The member rejects the same input, and its driver stops.
            let _ = twin.handle_input(clock, input.clone());
        }
        let model = self.model(member);
        model.metrics.input(clock, input);
        if let Some(recording) = &mut model.recording {
            recording.input(clock, input);
        }
        if let Some(specification) = &mut model.specification {
            specification.input(clock, input);
        }
        model.resets.clear();
        model.renewed_and_gone.clear();
        match input {
            MemberInput::Role(Role::Leader { barrier, term }) => {
                model.barrier = *barrier;
                self.check_fact(now, member, clock, &Fact::LeadershipAnnounced { term: *term });
            }
            MemberInput::Request { ticket, request } => {
                model.pending.insert(*ticket, (now, clock, request.clone()));
                if let Request::Renew { id } = request {
                    model.refresh(*id);
                }
                let barrier = model.barrier;
                self.check_fact(
                    now,
                    member,
                    clock,
                    &Fact::RequestReceived { ticket: *ticket, request },
                );
                let model = self.model(member);
                if *request == Request::Promote && model.primary {
                    // The clock has advanced since the request was sent.
                    let clock = model.latest;
                    model.promoted_at = clock;
                    self.check_fact(now, member, clock, &Fact::Promoted { again: true, barrier });
                }
            }
            MemberInput::Installed(_) if model.is_stopped => {}
            MemberInput::Installed(installed) => {
                let model = self.members.entry(member).or_default();
                // The member ignores a stale snapshot.
                if installed.applied > model.state.applied {
                    model.pending_changes.installed = installed.applied;
                }
                let state = &mut model.state;
                while state.applied < installed.applied
                    && let Some(entry) = entry_after(&self.log, state.applied)
                {
                    state.apply(entry);
                }
                self.check_fact(now, member, clock, &Fact::SnapshotInstalled);
            }
            MemberInput::Persisted(applied) => {
                model.persisted = *applied;
                model.pending_changes.persisted(*applied);
                if *applied > model.pending_changes.installed {
                    model.recoverable = *applied;
                }
                if self.parts.is_log_local {
                    self.local_log_is_durable(now, *applied);
                }
                if !self.may_replay() {
                    self.check_fact(
                        now,
                        member,
                        clock,
                        &Fact::TransactionDurable { applied: *applied },
                    );
                }
            }
            MemberInput::Forget(ticket) => {
                model.pending.remove(ticket);
                model.decided.remove(ticket);
                model.queued -= model.queued_of.remove(ticket).unwrap_or_default();
                self.check_fact(now, member, clock, &Fact::RequestCancelled { ticket: *ticket });
            }
            MemberInput::HoldExpired(hold) => {
                self.check_fact(now, member, clock, &Fact::BackpressureChanged { hold: *hold });
            }
            // `after_input` sees how much was applied.
            MemberInput::Committed(_) | MemberInput::GoOn => {}
            MemberInput::Stop => {
                model.is_stopped = true;
                self.check_stop(now, member, clock, false);
            }
            MemberInput::Role(Role::Follower { .. })
            | MemberInput::Confirmed { .. }
            | MemberInput::Timeout => {}
        }
    }

    /// Checks a graceful stop. All responses must be decided, except those to renews, which may await a revoke. Once
    /// the engine `has_ended`, all must have been sent.
    pub(super) fn check_stop(
        &mut self,
        now: Duration,
        member: MemberId,
        clock: Instant,
        has_ended: bool,
    ) {
        let MemberModel { pending, queued_of, .. } = self.model(member);
        let unanswered = pending.iter().find(|(ticket, (_, _, request))| {
            let is_renew = matches!(request, Request::Renew { .. });
            has_ended || !is_renew && !queued_of.contains_key(ticket)
        });
        let unanswered = unanswered.map(|(ticket, (_, _, request))| (*ticket, request.clone()));
        let unanswered = unanswered.as_ref().map(|(ticket, request)| (*ticket, request));
        self.check_fact(now, member, clock, &Fact::Stopped { unanswered });
    }

    /// Runs after an input, before the host takes the outputs. `clock` may precede `shows`, because
    /// a request carries its send time.
    pub(super) fn after_input(
        &mut self,
        now: Duration,
        id: MemberId,
        clock: Instant,
        shows: Instant,
        member: &Member,
    ) {
        let clock = clock.max(shows.min(self.model(id).latest));
        let items = member.lessor().item_count();
        if member.lessor().len() > SPECIFIED_LEASES || items > SPECIFIED_ITEMS {
            self.model(id).specification = None;
        }
        self.check_specification(now, id, clock, |specification| specification.handled(member));
        let trusts_engine = self.trusts_engine;
        let model = self.model(id);
        model.unchecked += CHECKED_LEASES;
        if !trusts_engine && model.unchecked >= member.lessor().len() + model.item_cost {
            let keys = model.state.holders.keys().map(|item| item.key().len());
            model.unchecked = 0;
            // The member has the items of a partly applied command before the model does.
            let ahead = items.saturating_sub(model.state.holders.len());
            model.item_cost = (keys.sum::<usize>() + ITEM_BYTES * ahead) / BYTES_PER_LEASE;
            member.check();
        }
        if let Some(recording) = &mut self.model(id).recording {
            recording.after(clock, member);
        }
        if self.model(id).recording.as_ref().is_some_and(MemberRecording::is_long) {
            self.replay_recording(now, id);
            let next = MemberRecording::begin(clock, self.config.of(id), member);
            self.model(id).recording = Some(next);
        }
        self.catch_up(now, id, clock, member.applied());
        let model = self.model(id);
        let was = std::mem::replace(&mut model.primary, member.is_primary());
        let seen = model.queued - model.taken;
        model.queued = model.taken + decided(member).count();
        let quiet = decided(member).count() == seen;
        if !was && member.is_primary() {
            let model = self.model(id);
            model.promoted_at = model.latest;
            let barrier = model.barrier;
            self.check_fact(now, id, clock, &Fact::Promoted { again: false, barrier });
        }
        for output in decided(member).skip(seen) {
            if let Output::Answer { ticket, .. } | Output::Waits(ticket) = output {
                *self.model(id).queued_of.entry(*ticket).or_default() += 1;
            }
            match output {
                Output::Expired(batch) => {
                    for lease in &batch.leases {
                        self.expired.entry(*lease).or_insert(now);
                    }
                    self.check_fact(now, id, clock, &Fact::Expired { batch });
                }
                Output::Answer { ticket, answer: answer @ Ok(response) } => {
                    self.check_fact(
                        now,
                        id,
                        clock,
                        &Fact::ResponseDecided { ticket: *ticket, answer },
                    );
                    let applied = member.applied();
                    let model = self.model(id);
                    let asked = model.pending.get(ticket).cloned();
                    if let Some((came, asked, request)) = asked {
                        let request = &request;
                        if let Request::Renew { id } = request {
                            model.refresh(*id);
                        }
                        let speaks_of = model.pending_changes.of(request, response, applied);
                        model.decided.insert(*ticket, speaks_of);
                        let served = Fact::RequestServed { request, asked, came, response };
                        self.check_fact(now, id, clock, &served);
                        self.check_lock(now, id, came, request);
                    }
                }
                Output::Answer { ticket, answer: answer @ Err(_) } => {
                    self.check_fact(
                        now,
                        id,
                        clock,
                        &Fact::ResponseDecided { ticket: *ticket, answer },
                    );
                }
                Output::Waits(ticket) => {
                    self.check_fact(now, id, clock, &Fact::RenewWaiting { ticket: *ticket });
                }
                Output::Propose(_)
                | Output::Confirm(_)
                | Output::Campaign
                | Output::Resign
                | Output::Commit(_) => {}
            }
        }
        if was && !member.is_primary() {
            self.check_fact(now, id, clock, &Fact::Demoted);
        }
        // In the middle of a command, the state matches no index.
        let is_mid_command = member.lessor().is_applying();
        self.model(id).metrics.is_partial = is_mid_command;
        self.model(id).is_applying = member.is_applying();
        let applied = member.applied();
        let digest = member.lessor().digest();
        let before = self.findings.len();
        if !is_mid_command {
            if self.model(id).specification.is_some() {
                self.checks.add_one(PropertyDef::SPEC);
            }
            self.check_fact(now, id, clock, &Fact::DigestReported { applied, digest });
        }
        if self.findings.len() > before {
            self.describe_difference(before, id, &member.lessor().snapshot());
        }
        self.check_timer(now, id, clock, member, quiet);
        let few = self.inspects_always && member.lessor().len() <= INSPECTED_LEASES;
        if !is_mid_command && (few || was != member.is_primary()) {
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
        let chunk_size = self.config.of(id).chunk_size.get() as usize;
        let MemberModel { timer, spin, pending, .. } = self.model(id);
        if !std::mem::take(timer) {
            // A pending listing starts an index build when it is confirmed, and again after each promotion.
            let mut requests = pending.values().map(|(_, _, request)| request);
            if spin.is_counting()
                && requests.any(|request| matches!(request, Request::Leases { .. }))
            {
                spin.reset();
            }
            return;
        }
        let idle = if quiet && member.poll_timeout().is_some_and(|at| at <= clock) {
            spin.handle_timeout(member.lessor().len(), chunk_size)
        } else {
            spin.reset();
            false
        };
        self.check_fact(now, id, clock, &Fact::TimerFired { idle });
    }

    /// Advances the member's model to `applied`.
    fn catch_up(&mut self, now: Duration, member: MemberId, clock: Instant, applied: LogIndex) {
        loop {
            let applied_index = self.model(member).state.applied;
            let next = entry_after(&self.log, applied_index).filter(|_| applied_index < applied);
            let Some(entry) = &next.cloned() else { break };
            let model = self.model(member);
            model.pending_changes.note(&model.state, entry);
            let applied = model.state.apply(entry);
            let model = self.model(member);
            model.note_applied(entry, &applied);
            model.metrics.applied(entry, &applied);
            self.check_fact(now, member, clock, &Fact::EntryApplied { entry, applied: &applied });
        }
    }

    /// Ends a member's recording, and checks its replay.
    pub(super) fn replay_recording(&mut self, now: Duration, member: MemberId) {
        if let Some(recording) = self.model(member).recording.take() {
            self.check_fact(
                now,
                member,
                Instant::ZERO,
                &Fact::RecordingReplayed { differs: recording.replay() },
            );
        }
    }

    /// Reads all of a member's leases, deadlines and items.
    fn inspect(&mut self, now: Duration, id: MemberId, clock: Instant, member: &Member) {
        let lessor = member.lessor();
        // `Member::check` verifies that the digest follows the state.
        let cached = self.model(id).inspected.take().filter(|it| it.digest == lessor.digest());
        let mut inspected = cached.unwrap_or_else(|| Inspected::new(lessor));
        for (id, deadline) in &mut inspected.deadlines {
            *deadline = lessor.remaining(clock, *id).map(|left| clock.saturating_add(left));
        }
        let Inspected { records, deadlines, items, .. } = &inspected;
        // Index work is due immediately, on any member.
        let timer = lessor.poll_timeout().is_some_and(|at| at > Instant::ZERO);
        let primary = member.is_primary();
        self.check_fact(
            now,
            id,
            clock,
            &Fact::InputHandled { records, deadlines, timer, primary, items },
        );
        self.model(id).inspected = Some(inspected);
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
        let model = self.model(member);
        model.metrics.output(clock, output);
        model.taken += usize::from(!matches!(output, Output::Commit(_)));
        if let Output::Answer { ticket, .. } | Output::Waits(ticket) = output
            && let Some(count) = model.queued_of.get_mut(ticket)
        {
            *count -= 1;
            if *count == 0 {
                model.queued_of.remove(ticket);
            }
        }
        if let Some(recording) = &mut model.recording {
            recording.output(output);
        }
        if let Some(twin) = &mut model.twin {
            let twin_output = twin.poll_output();
            let differs = (twin_output.as_ref() != Some(output))
                .then(|| differs(twin_output.as_ref(), output));
            model.twin.take_if(|_| differs.is_some());
            let lease = differs
                .as_ref()
                .and_then(|_| twin_output.as_ref().and_then(lease_of).or_else(|| lease_of(output)));
            self.check_fact(now, member, clock, &Fact::TwinCompared { differs, lease });
        }
        match output {
            Output::Commit(transaction) => {
                let model = self.members.entry(member).or_default();
                let deletes = model.store.commit(transaction);
                let (mut leases, mut items) = named(transaction);
                let mut revoked: Vec<(LeaseId, Vec<Item>)> = Vec::new();
                while model.durable.applied < transaction.applied
                    && let Some(entry) = entry_after(&self.log, model.durable.applied)
                {
                    let applied = model.durable.apply(entry);
                    leases.extend(applied.leases);
                    items.extend(applied.items);
                    // A snapshot has no revokes, but later entries may share its transaction.
                    let installed =
                        transaction.reset && entry.index <= model.pending_changes.installed;
                    revoked.extend(applied.revoked.filter(|_| !installed));
                }
                if transaction.reset {
                    // Compare the entire state.
                    leases.extend(model.durable.leases.keys().copied());
                    items.extend(model.durable.holders.keys().cloned());
                }
                let difference = model.store.compare(&model.durable, &leases, &items);
                let revoked = &*revoked;
                let deletes = &*deletes;
                let commit =
                    Fact::TransactionSubmitted { transaction, revoked, deletes, difference };
                self.check_fact(now, member, clock, &commit);
            }
            Output::Answer { ticket, answer } => {
                let model = self.model(member);
                let decided = model.decided.remove(ticket);
                if decided.is_some() && answer.is_err() {
                    // The member has replaced the success with an error.
                    self.check_fact(
                        now,
                        member,
                        clock,
                        &Fact::ResponseDecided { ticket: *ticket, answer },
                    );
                }
                let speaks_of = decided.filter(|_| answer.is_ok());
                let model = self.model(member);
                let asked = model.pending.remove(ticket);
                let told = Fact::ResponseSent {
                    ticket: *ticket,
                    asked: asked.is_some(),
                    speaks_of: speaks_of.unwrap_or_default(),
                    durable: model.persisted,
                };
                if let Some((_, _, request)) = asked {
                    model.completed.truncate(RECENT_RESPONSES - 1);
                    model.completed.push_front((*ticket, request));
                }
                let before = self.findings.len();
                self.check_fact(now, member, clock, &told);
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
    let actual = text::output(output);
    match twin {
        None => format!("expected no output, like its twin, got: {actual}"),
        Some(twin) if text::output(twin).to_string() == actual.to_string() => {
            format!("expected its twin's output, but details differ: {actual}")
        }
        Some(twin) => format!("expected its twin's output ({}), got: {actual}", text::output(twin)),
    }
}

/// How many responses are remembered per member.
const RECENT_RESPONSES: usize = 256;
/// Up to this many leases, `Lessor::check` runs after each input. With more, it runs proportionally less often.
const CHECKED_LEASES: usize = 8;
/// Checking this many bytes of keys costs as much as checking a lease.
const BYTES_PER_LEASE: usize = 64;
/// The assumed length of a key that the model does not have yet.
const ITEM_BYTES: usize = 16;
/// Up to this many leases, custom checkers see all of them after each input.
const INSPECTED_LEASES: usize = 16;
