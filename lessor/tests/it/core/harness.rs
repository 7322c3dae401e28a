//! A host of the core, which compares each call with the [reference model](lessor_spec::Core).

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::convert::identity;
use std::time::Duration;

use lessor::{
    Checkpoint, Command, Config, Effect, Error, Input, Instant, Item, LeaseId, LeaseRecord, Lessor,
    Snapshot, Ticket, Ttl, Write,
};
use lessor_spec::{Core, Expected};

use super::bugs::{Adapter, Bug, THE_MODEL};
use super::reads;
use super::words::{self, assert_same, assert_state, list, surplus, timer};

pub(super) const IDS: [i64; 8] = [i64::MIN, -1, 1, 2, 3, 4, 1 << 40, i64::MAX];
pub(super) const ITEMS: [&str; 6] =
    ["", "a", "b", "lessor.queue/c", "long/enough/for/two", "long/enough/for/two words"];

/// A host that checks every call against a model, a store and the proposals in flight.
pub(super) struct Harness {
    pub(super) adapter: Adapter,
    pub(super) model: Core,
    pub(super) clock: u64,
    leases: BTreeMap<LeaseId, LeaseRecord>,
    items: BTreeMap<Item, LeaseId>,
    /// Checkpoints in flight, and batches whose revokes are in flight.
    pub(super) proposed: VecDeque<Vec<Checkpoint>>,
    pub(super) expired: VecDeque<Vec<LeaseId>>,
    pub(super) tickets: BTreeMap<Ticket, LeaseId>,
    answers: BTreeMap<Ticket, Result<Ttl, Error>>,
    /// Cancelled renews.
    forgotten: BTreeSet<Ticket>,
    /// The command whose last chunk is still to come.
    pub(super) applying: Option<Command>,
    /// Whether a checkpoint that this primary did not propose was applied since its promotion.
    noisy: bool,
    /// Whether results and effects are compared with the model.
    uses_model: bool,
    left: Vec<u64>,
    digests: BTreeMap<u64, Snapshot>,
    /// The situations and the effects since the fuzzer last took them.
    pub(super) reached: Vec<&'static str>,
    pub(super) effects: Vec<Effect>,
}

impl Harness {
    pub(super) fn new(config: &Config, as_data: bool, bug: Bug, uses_model: bool) -> Self {
        Self {
            adapter: Adapter::new(config, as_data, bug),
            model: Core::new(config.revoke_rate, config.retry_interval, config.checkpoint_interval),
            clock: 0,
            leases: BTreeMap::new(),
            items: BTreeMap::new(),
            proposed: VecDeque::new(),
            expired: VecDeque::new(),
            tickets: BTreeMap::new(),
            answers: BTreeMap::new(),
            forgotten: BTreeSet::new(),
            applying: None,
            noisy: false,
            left: Vec::new(),
            uses_model,
            digests: BTreeMap::new(),
            reached: Vec::new(),
            effects: Vec::new(),
        }
    }

    /// Applies a command, whole or only its first chunk.
    pub(super) fn apply(&mut self, command: Command, is_chunked: bool) {
        self.noisy |= matches!(command, Command::Checkpoint { .. }) && self.model.primary;
        if !is_chunked {
            return self.call(&Input::Apply(command));
        }
        let result = self.adapter.core.begin(Instant::from_nanos(self.clock), command.clone());
        self.applying = Some(command);
        self.check_chunk(result);
    }

    pub(super) fn resume_apply(&mut self) {
        let result = self.adapter.core.resume_apply(Instant::from_nanos(self.clock));
        self.check_chunk(result);
    }

    /// The model applies a command at once, together with the core's last chunk.
    fn check_chunk(&mut self, is_done: Result<bool, Error>) {
        let input = Input::Apply(self.applying.clone().expect("a command has begun"));
        let effects = self.adapter.drain();
        if is_done == Ok(false) {
            self.model.pass(self.clock);
            return self.check(&Expected::nothing(), Ok(()), effects, None, &input);
        }
        self.applying = None;
        let expected = self.model.input(self.clock, &input);
        self.settle(&expected, is_done.map(drop), effects, &input);
    }

    /// Renews a lease. `asked` is when the renew arrived, if that was earlier.
    pub(super) fn renew(&mut self, id: LeaseId, asked: Option<Instant>) {
        let ticket = Ticket(self.tickets.len() as u64);
        self.tickets.insert(ticket, id);
        self.call(&asked.map_or(Input::Renew { ticket, id }, |asked| Input::RenewAsked {
            asked,
            ticket,
            id,
        }));
    }

    pub(super) fn waiting_renews(&self) -> impl Iterator<Item = Ticket> {
        let waits = |ticket: &Ticket| {
            !self.answers.contains_key(ticket) && !self.forgotten.contains(ticket)
        };
        self.tickets.keys().copied().filter(waits)
    }

    pub(super) fn forget_renew(&mut self, ticket: Ticket) {
        self.forgotten.insert(ticket);
        self.call(&Input::ForgetRenew { ticket, id: self.tickets[&ticket] });
    }

    pub(super) fn promote(&mut self, extend: Duration) {
        if !self.model.primary {
            // The host must have applied every entry of earlier terms before.
            self.proposed.clear();
            self.noisy = false;
        }
        self.reach("smoothing", self.model.leases.len() >= self.model.rate);
        self.call(&Input::Promote { extend });
    }

    fn reach(&mut self, situation: &'static str, is_reached: bool) {
        self.reached.extend(is_reached.then_some(situation));
    }

    pub(super) fn arrive(&mut self) {
        let Some(checkpoints) = self.proposed.pop_front() else { return };
        let overtaken = checkpoints
            .iter()
            .any(|checkpoint| checkpoint.remaining.is_none() && self.is_in_flight(checkpoint.id));
        self.reach("behind a checkpoint", overtaken);
        self.call(&Input::Apply(Command::Checkpoint { checkpoints }));
    }

    pub(super) fn revoke_expired(&mut self) {
        for id in self.expired.pop_front().unwrap_or_default() {
            self.call(&Input::Apply(Command::Revoke { id }));
        }
    }

    /// Whether a checkpoint that would shorten a renewed TTL is in flight.
    fn is_in_flight(&self, id: LeaseId) -> bool {
        self.proposed
            .iter()
            .flatten()
            .any(|checkpoint| checkpoint.id == id && checkpoint.remaining.is_some())
    }

    pub(super) fn call(&mut self, input: &Input) {
        let timeout = self.adapter.poll_timeout();
        let expected = self.model.input(self.clock, input);
        let result = self.adapter.input(self.clock, input.clone());
        let effects = self.adapter.drain();
        if *input == Input::Timeout {
            let early = timeout.is_none_or(|at| self.model.now < at);
            assert!(
                !early || effects.is_empty(),
                "with {}, the core {}; expected no effect before its timer",
                timer(timeout),
                words::effects(&effects)
            );
            let timeout = self.adapter.poll_timeout();
            assert!(
                timeout.is_none_or(|at| at > self.model.now),
                "after a timeout at {} the core has {}; expected a later timer",
                Instant::from_nanos(self.model.now),
                timer(timeout)
            );
            self.reach("held", self.model.held && expected.expired.is_empty());
        }
        self.settle(&expected, result, effects, input);
    }

    fn settle(
        &mut self,
        expected: &Expected,
        result: Result<(), Error>,
        effects: Vec<Effect>,
        input: &Input,
    ) {
        let revoked = match input {
            Input::Apply(Command::Revoke { id }) => Some(*id),
            Input::Apply(_)
            | Input::Renew { .. }
            | Input::RenewAsked { .. }
            | Input::ForgetRenew { .. }
            | Input::Promote { .. }
            | Input::Demote
            | Input::HoldExpired(_)
            | Input::Timeout => None,
        };
        if let Some(id) = revoked {
            // The revoke was proposed after these checkpoints, so they are already applied or lost.
            for checkpoints in &mut self.proposed {
                checkpoints.retain(|checkpoint| checkpoint.id != id);
            }
        }
        self.check(expected, result, effects, revoked, input);
    }

    pub(super) fn recover(&mut self) {
        let snapshot = self.model.snapshot();
        if self.applying.take().is_some() {
            // The host drops the writes of the unfinished command.
            self.items = snapshot.items.iter().cloned().collect();
        }
        let expected = self.model.recover(self.clock);
        let result = self.adapter.recover(self.clock, &snapshot);
        result.unwrap_or_else(|why| panic!("the core refuses a valid snapshot: {why}"));
        let mut effects = self.adapter.drain();
        if self.adapter.bug == Bug::WriteOfARecovery {
            let records = snapshot.leases.iter().copied();
            effects.extend(records.map(|record| Effect::Write(Write::PutLease(record))));
        }
        let changes = |effect: &Effect| matches!(effect, Effect::Write(_) | Effect::RangeDelete(_));
        assert!(
            !effects.iter().any(changes),
            "a recovery {}; expected no write",
            words::effects(&effects)
        );
        self.check(&expected, Ok(()), effects, None, &Input::Demote);
    }

    /// Recovers from an announced snapshot, and is promoted after the wait. A time without leadership does not count.
    pub(super) fn recover_announced(&mut self, lateness: u64, is_demoted: bool) {
        self.recover();
        let mut snapshot = self.model.snapshot();
        snapshot.announce_recovery();
        let core = &mut self.adapter.core;
        let mut now = Instant::from_nanos(self.model.now);
        core.recover(now, &snapshot).expect("the core refuses an announced snapshot");
        core.promote(now, Duration::ZERO);
        if is_demoted {
            core.demote(now);
            now += Duration::from_secs(1_000);
            core.handle_timeout(now);
            while core.poll_effect().is_some() {}
            core.promote(now, Duration::ZERO);
        }
        let end = now.as_nanos() + self.model.recovery_wait();
        while now.as_nanos() < end {
            assert!(!core.is_primary(), "the core serves at {now}; expected a longer wait");
            let due = core.poll_timeout().expect("the core waits without a timer").as_nanos();
            assert!(due <= end, "the core has {}; expected one within the wait", timer(Some(due)));
            // A lock with a very long TTL would take too many steps.
            now = Instant::from_nanos((due + lateness).max(end.saturating_sub(400_000_000_000)));
            core.handle_timeout(now);
        }
        self.clock = now.as_nanos();
        self.proposed.clear();
        self.noisy = false;
        self.model.retire();
        self.reach("retired leases", !self.model.leases.is_empty());
        let input = Input::Promote { extend: Duration::ZERO };
        let expected = self.model.input(self.clock, &input);
        let effects = self.adapter.drain();
        self.check(&expected, Ok(()), effects, None, &input);
    }

    pub(super) fn recover_broken(&mut self) {
        let mut snapshot = self.model.snapshot();
        if let Some(record) = snapshot.leases.first().copied() {
            snapshot.leases.push(record);
        } else {
            snapshot.items.push((Item::from("a"), LeaseId::new(1).unwrap()));
        }
        let result = self.adapter.recover(self.clock, &snapshot);
        assert!(result.is_err(), "the core accepts a corrupt snapshot; expected an error");
        let effects = self.adapter.drain();
        self.check(&Expected::nothing(), Ok(()), effects, None, &Input::Demote);
    }

    /// Checks the result and the effects of a call, and all observable state.
    fn check(
        &mut self,
        expected: &Expected,
        result: Result<(), Error>,
        effects: Vec<Effect>,
        revoked: Option<LeaseId>,
        input: &Input,
    ) {
        let mut found = Expected { result, ..Expected::nothing() };
        for effect in effects {
            let does = || words::effect(&effect);
            match effect.clone() {
                Effect::Write(write) => {
                    let changes = self.write(write);
                    assert!(changes, "the core {}, which is stored; expected a change", does());
                }
                Effect::RangeDelete(delete) => {
                    self.reach("range deletes", true);
                    assert!(
                        Some(delete.lease) == revoked,
                        "the core {}; expected that only in its revoke",
                        does()
                    );
                    assert!(
                        self.leases.contains_key(&delete.lease),
                        "lease {} is deleted before its items; expected the items first",
                        delete.lease
                    );
                    let held =
                        |(item, id): (&Item, &LeaseId)| (*id == delete.lease).then(|| item.clone());
                    let held: Vec<Item> = self.items.iter().filter_map(held).collect();
                    assert_same("the revoke deletes", &delete.items, &held, words::items);
                    assert!(
                        !held.is_empty(),
                        "the core emits an empty range delete; expected none"
                    );
                    self.items.retain(|_, id| *id != delete.lease);
                }
                Effect::Expired(batch) => {
                    assert!(
                        found.expired.is_empty(),
                        "the core also {}; expected one batch at a time",
                        does()
                    );
                    assert!(
                        !batch.leases.is_empty(),
                        "the core emits an empty batch; expected none"
                    );
                    self.left.extend(batch.leases.iter().map(|_| self.model.now));
                    self.reach("batches", true);
                    self.reach("long batches", batch.leases.len() > 1);
                    let came = |id: &LeaseId| self.expired.iter().flatten().any(|old| old == id);
                    let is_repeated = batch.leases.iter().any(came);
                    self.reach("again", is_repeated);
                    self.expired.push_back(batch.leases.clone());
                    found.expired = batch.leases;
                }
                Effect::Checkpoint(checkpoints) => {
                    self.reach("checkpoints", true);
                    found.proposals.extend(checkpoints.iter().map(|c| (c.id, c.remaining)));
                    self.proposed.push_back(checkpoints);
                }
                Effect::Host(command) => {
                    self.reach("host commands", true);
                    found.of_host.push(command);
                }
                Effect::Renewed { ticket, result } => {
                    let before = self.answers.insert(ticket, result);
                    assert!(before.is_none(), "the core again {}; expected one answer", does());
                    found.answers.insert(ticket, result);
                }
            }
            self.effects.push(effect);
        }
        found.proposals.sort_unstable();
        assert!(
            !self.uses_model || found == *expected,
            "the core {}; {THE_MODEL} {}",
            words::outcome(&found),
            words::outcome(expected)
        );
        for (ticket, result) in &found.answers {
            let own = matches!(input,
                Input::Renew { ticket: own, .. } | Input::RenewAsked { ticket: own, .. }
                    if own == ticket);
            self.reach("granted renews", result.is_ok() && own);
            self.reach("late renews", result.is_ok() && !own);
            self.reach("refused renews", result.is_err());
            let cut = result.is_ok() && !self.noisy && self.is_in_flight(self.tickets[ticket]);
            assert!(
                !cut,
                "renew {ticket} succeeds, but a checkpoint in flight can shorten it; expected a wait"
            );
        }
        self.compare();
    }

    /// Applies a write, and returns whether it changes anything.
    fn write(&mut self, write: Write) -> bool {
        match write {
            Write::PutLease(record) => self.leases.insert(record.id, record) != Some(record),
            Write::DeleteLease(id) => self.leases.remove(&id).is_some(),
            Write::PutItem(item, id) => self.items.insert(item, id) != Some(id),
            Write::DeleteItem(item) => self.items.remove(&item).is_some(),
        }
    }

    fn compare(&mut self) {
        let core = &self.adapter.core;
        let model = &self.model;
        core.check();
        assert_same("`is_applying` returns", core.is_applying(), self.applying.is_some(), identity);
        if self.applying.is_some() {
            return;
        }
        let snapshot = core.snapshot();
        assert_state("the result of `snapshot()`", &snapshot, &model.snapshot());
        let stored = Snapshot {
            leases: self.leases.values().copied().collect(),
            items: self.items.iter().map(|(item, id)| (item.clone(), *id)).collect(),
        };
        assert_state("after all writes the store", &stored, &snapshot);
        reads::compare(core, model, self.clock);

        if let Some(next) = model.next() {
            let timeout = self.adapter.poll_timeout();
            assert!(
                timeout.is_some_and(|at| at <= next),
                "the core has {}; expected one by {}, when work is due",
                timer(timeout),
                Instant::from_nanos(next)
            );
        }
        let mut fresh = Lessor::new(&Config::default());
        fresh.recover(Instant::ZERO, &snapshot).expect("a new core refuses this core's snapshot");
        let digest = self.adapter.digest(core);
        let fresh = self.adapter.digest(&fresh);
        assert!(
            digest == fresh,
            "the digest is {digest:x}; expected {fresh:x}, as after a recovery"
        );
        let other = self.digests.entry(digest).or_insert_with(|| snapshot.clone());
        assert!(
            *other == snapshot,
            "a state with {} has the digest of one with {}; expected two digests",
            surplus(&snapshot, other),
            surplus(other, &snapshot)
        );
    }

    /// Drains all pending work. Then no renew is pending, and the rate was never exceeded.
    pub(super) fn finish(&mut self) {
        while self.applying.is_some() {
            self.resume_apply();
        }
        self.call(&Input::HoldExpired(false));
        let mut rounds = 0;
        while self.model.primary && self.answers.len() + self.forgotten.len() < self.tickets.len() {
            if self.model.now > u64::MAX / 2 {
                // The clock may saturate before the leases of the pending renews expire.
                self.call(&Input::Demote);
                break;
            }
            rounds += 1;
            assert!(
                rounds < 300,
                "renew {} is still unanswered after {rounds} retries; expected an answer",
                list(self.waiting_renews().next())
            );
            let timeout = self.adapter.poll_timeout().unwrap_or(0).min(u64::MAX / 2 + 1);
            // Long enough for a retry, and for the rate limit to admit another batch.
            let pause = self.model.retry.max(self.model.window());
            self.clock = timeout.max(self.model.now.saturating_add(pause));
            self.call(&Input::Timeout);
            while !self.proposed.is_empty() {
                self.arrive();
            }
            while !self.expired.is_empty() {
                self.revoke_expired();
            }
        }
        let mut answered: BTreeSet<Ticket> = self.answers.keys().copied().collect();
        for ticket in &self.forgotten {
            assert!(
                answered.insert(*ticket),
                "the cancelled renew {ticket} has an answer; expected none"
            );
        }
        assert!(
            answered.iter().eq(self.tickets.keys()),
            "the renews that have ended are {}; expected {}",
            list(&answered),
            list(self.tickets.keys())
        );
        let limit = self.model.limit();
        let window = self.model.window();
        for (first, at) in self.left.iter().enumerate() {
            let together = self.left[first..].iter().take_while(|left| *left - at < window).count();
            assert!(
                together <= limit,
                "{together} leases expire within {:?} from {}; expected at most {limit}",
                Duration::from_nanos(window),
                Instant::from_nanos(*at)
            );
        }
    }
}
