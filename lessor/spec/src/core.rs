//! A reference model of the core: plain maps, full scans and integer deadlines.
//!
//! It is slow and shares no code with the lessor. It computes the expected result and effects of every call.

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::time::Duration;

use lessor::{
    Checkpoint, Command, Entry, Error, HostCommand, Input, Item, LeaseId, LeaseRecord, Snapshot,
    Ticket, Ttl,
};

use crate::digest::digest;

/// The expected state of a [`Lessor`](lessor::Lessor) after the same calls. Times are in nanoseconds; a lease's stored
/// TTLs are in milliseconds.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
pub struct Core {
    /// The maximum number of expired leases emitted per second.
    pub rate: usize,
    /// The interval after which an expired lease that was not revoked is emitted again.
    pub retry: u64,
    interval: u64,
    /// The latest time passed in.
    pub now: u64,
    /// Whether the lessor is primary.
    pub primary: bool,
    /// Whether the host has paused expired batches (backpressure).
    pub held: bool,
    /// The leases.
    pub leases: BTreeMap<LeaseId, Row>,
    /// The holder of each item.
    pub items: BTreeMap<Item, LeaseId>,
    /// The times of recent expirations, for the rate limit.
    left: Vec<u64>,
}

/// A lease.
#[derive(Clone, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
pub struct Row {
    ttl: u64,
    remaining: Option<u64>,
    /// Whether a recovery has retired the lease, so that it cannot be renewed.
    #[cfg_attr(feature = "serde", serde(skip_serializing_if = "std::ops::Not::not"))]
    pub(crate) is_retired: bool,
    /// The deadline. This field and the following ones are valid only on a primary.
    pub expiry: u64,
    /// When the expiration is retried, once it has been emitted.
    again: Option<u64>,
    checkpoint: Option<u64>,
    /// The checkpoints and resets that this primary has proposed and not yet applied, in order.
    in_flight: Vec<Proposed>,
    /// Pending renews. The flag marks those that arrived before the deadline, and so wait for a checkpoint reset.
    waiting: Vec<(Ticket, bool)>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
enum Proposed {
    Left,
    Unset,
}

/// The expected result and effects of a call, apart from its writes.
#[derive(PartialEq, Eq, Debug)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
pub struct Expected {
    /// The result of a command.
    pub result: Result<(), Error>,
    /// The responses to renews.
    pub answers: BTreeMap<Ticket, Result<Ttl, Error>>,
    /// The expired leases to emit, in order.
    pub expired: Vec<LeaseId>,
    /// The checkpoints to propose, each with its lease ID.
    pub proposals: Vec<(LeaseId, Option<Ttl>)>,
    /// The commands that the host must execute.
    pub of_host: Vec<Box<HostCommand>>,
}

impl Expected {
    /// Success without effects.
    #[must_use]
    pub fn nothing() -> Self {
        Self {
            result: Ok(()),
            answers: BTreeMap::new(),
            expired: Vec::new(),
            proposals: Vec::new(),
            of_host: Vec::new(),
        }
    }
}

impl Core {
    /// A lessor without leases that is not primary.
    #[must_use]
    pub fn new(rate: NonZeroU32, retry: Duration, interval: Duration) -> Self {
        Self {
            rate: rate.get() as usize,
            retry: nanos(retry.max(Duration::from_millis(1))),
            interval: nanos(interval.max(Duration::from_millis(1))),
            now: 0,
            primary: false,
            held: false,
            leases: BTreeMap::new(),
            items: BTreeMap::new(),
            left: Vec::new(),
        }
    }

    /// Advances the clock. The clock is monotonic and stays below `u64::MAX` (D18).
    pub fn pass(&mut self, now: u64) {
        self.now = self.now.max(now.min(u64::MAX - 1));
    }

    /// Performs a call, and returns its expected result and effects.
    pub fn input(&mut self, now: u64, input: &Input) -> Expected {
        self.pass(now);
        let mut expected = Expected::nothing();
        match input {
            Input::Apply(command) => expected.result = self.apply(command, &mut expected),
            Input::Renew { ticket, id } => self.renew(self.now, *ticket, *id, &mut expected),
            Input::RenewAsked { asked, ticket, id } => {
                self.renew(asked.as_nanos().min(self.now), *ticket, *id, &mut expected);
            }
            Input::ForgetRenew { ticket, id } => {
                if let Some(row) = self.leases.get_mut(id) {
                    let was_kept = row.is_kept();
                    row.waiting.retain(|(waiting, _)| waiting != ticket);
                    if was_kept && !row.is_kept() {
                        row.let_go(self.now);
                    }
                }
            }
            Input::Promote { extend } => self.promote(nanos(*extend)),
            Input::Demote => self.demote(&mut expected),
            Input::HoldExpired(hold) => self.held = *hold,
            Input::Timeout => self.timeout(&mut expected),
        }
        expected
    }

    /// Applies a log entry. Returns `None` if it is empty or fenced.
    pub(crate) fn entry(&mut self, now: u64, entry: &Entry) -> Option<Expected> {
        let proposal = entry.proposal.as_ref().filter(|proposal| proposal.term == entry.term)?;
        // A leader of 0.2.1 proposes the grant of a retired lease, which then replaces it.
        if let Command::Grant { id, .. } = proposal.command
            && self.is_retired(id)
        {
            self.input(now, &Input::Apply(Command::Revoke { id }));
        }
        Some(self.input(now, &Input::Apply(proposal.command.clone())))
    }

    /// An upper bound on the items that an entry attaches or detaches. A batch of checkpoints is never split, so it
    /// counts as at most one chunk.
    pub(crate) fn size_of(&self, entry: &Entry, chunk: usize) -> usize {
        match entry.proposal.as_ref().map(|proposal| &proposal.command) {
            Some(
                Command::Attach { items, .. }
                | Command::Detach { items, .. }
                | Command::Claim { items, .. },
            ) => items.len(),
            Some(Command::Host(command)) => command.items.len(),
            Some(Command::Revoke { id }) => self.items.values().filter(|of| *of == id).count(),
            Some(Command::Checkpoint { checkpoints }) => checkpoints.len().min(chunk),
            Some(Command::Grant { .. }) | None => 0,
        }
    }

    fn apply(&mut self, command: &Command, expected: &mut Expected) -> Result<(), Error> {
        match command {
            Command::Grant { id, ttl } => {
                if ttl.as_millis() > 9_000_000_000_000 {
                    return Err(Error::TtlTooLarge);
                }
                if self.leases.contains_key(id) {
                    return Err(Error::LeaseExists);
                }
                let expiry = self.now.saturating_add(ttl.as_millis() * MILLI);
                let record = LeaseRecord { id: *id, ttl: *ttl, remaining: None };
                self.leases.insert(*id, Row { expiry, ..Row::new(&record) });
                self.schedule(*id);
            }
            Command::Revoke { id } => {
                let row = self.leases.remove(id).ok_or(Error::LeaseNotFound)?;
                self.items.retain(|_, holder| holder != id);
                for (ticket, _) in row.waiting {
                    expected.answers.insert(ticket, Err(Error::LeaseNotFound));
                }
            }
            Command::Attach { id, items } => {
                self.leases.get(id).ok_or(Error::LeaseNotFound)?;
                self.items.extend(items.iter().map(|item| (item.clone(), *id)));
            }
            Command::Detach { id, items } => {
                self.leases.get(id).ok_or(Error::LeaseNotFound)?;
                self.items.retain(|item, holder| holder != id || !items.contains(item));
            }
            Command::Claim { id, items } => {
                self.leases.get(id).ok_or(Error::LeaseNotFound)?;
                let holders = items.iter().filter_map(|item| self.items.get(item));
                if let Some(other) = holders.copied().find(|holder| holder != id) {
                    return Err(Error::ItemHeld(other));
                }
                self.items.extend(items.iter().map(|item| (item.clone(), *id)));
            }
            Command::Checkpoint { checkpoints } => {
                for checkpoint in checkpoints {
                    self.checkpoint(*checkpoint, expected);
                }
            }
            Command::Host(command) => {
                let HostCommand { lease, items, .. } = &**command;
                if let Some(id) = lease {
                    self.leases.get(id).ok_or(Error::LeaseNotFound)?;
                }
                self.items.retain(|item, _| !items.contains(item));
                let held = |id: &LeaseId| items.iter().map(|item| (item.clone(), *id)).collect();
                self.items.extend(lease.as_ref().map_or(Vec::new(), held));
                expected.of_host.push(command.clone());
            }
        }
        Ok(())
    }

    pub(crate) fn is_retired(&self, id: LeaseId) -> bool {
        self.leases.get(&id).is_some_and(|row| row.is_retired)
    }

    /// Whether the lease exists and has not expired.
    #[must_use]
    pub fn lasts(&self, id: LeaseId) -> bool {
        self.leases.get(&id).is_some_and(|row| row.lasts(self.now))
    }

    /// Forgets earlier proposals for these leases, which cannot commit after these checkpoints.
    pub(crate) fn clear_in_flight(&mut self, checkpoints: &[Checkpoint]) {
        for checkpoint in checkpoints {
            if let Some(row) = self.leases.get_mut(&checkpoint.id) {
                row.in_flight.clear();
            }
        }
    }

    fn checkpoint(&mut self, checkpoint: Checkpoint, expected: &mut Expected) {
        let Some(row) = self.leases.get_mut(&checkpoint.id) else { return };
        row.remaining = checkpoint.remaining.map(|left| left.as_millis().min(row.ttl));
        if !self.primary {
            return;
        }
        let kind = if checkpoint.remaining.is_some() { Proposed::Left } else { Proposed::Unset };
        let position = row.in_flight.iter().position(|proposed| *proposed == kind);
        let behind = match position {
            Some(position) => {
                row.in_flight.remove(position);
                row.in_flight.split_off(position)
            }
            None => Vec::new(),
        };
        if kind == Proposed::Left {
            row.in_flight.extend(behind);
        } else if behind.contains(&Proposed::Left) {
            // A checkpoint that may commit after this reset would shorten the renewed TTL.
            row.in_flight.extend(behind);
        } else {
            row.in_flight.retain(|proposed| *proposed == Proposed::Unset);
            row.in_flight.extend(behind);
            if row.lasts(self.now) && !row.waiting.is_empty() {
                row.again = None;
                row.expiry = row.expiry.max(self.now.saturating_add(row.ttl * MILLI));
                for (ticket, _) in row.waiting.drain(..) {
                    expected.answers.insert(ticket, Ok(Ttl::from_millis(row.ttl)));
                }
            }
        }
        self.schedule(checkpoint.id);
    }

    /// Handles a renew. One that arrived before the deadline keeps the lease alive until it gets its response.
    fn renew(&mut self, asked: u64, ticket: Ticket, id: LeaseId, expected: &mut Expected) {
        if !self.primary {
            expected.answers.insert(ticket, Err(Error::NotPrimary));
            return;
        }
        let Some(row) = self.leases.get_mut(&id).filter(|row| !row.is_retired) else {
            expected.answers.insert(ticket, Err(Error::LeaseNotFound));
            return;
        };
        let may_be_in_the_log = row.remaining.is_some() || row.in_flight.contains(&Proposed::Left);
        if row.expiry <= asked && !row.is_kept() {
            row.waiting.push((ticket, false));
        } else if may_be_in_the_log {
            let first = !row.is_kept();
            row.waiting.push((ticket, true));
            if first {
                row.in_flight.push(Proposed::Unset);
                expected.proposals.push((id, None));
                self.schedule(id);
            }
        } else {
            let was_due = row.expiry <= self.now;
            row.again = None;
            row.expiry = row.expiry.max(self.now.saturating_add(row.ttl * MILLI));
            for ticket in row.waiting.drain(..).map(|(ticket, _)| ticket).chain([ticket]) {
                expected.answers.insert(ticket, Ok(Ttl::from_millis(row.ttl)));
            }
            if was_due {
                self.schedule(id);
            }
        }
    }

    fn promote(&mut self, extend: u64) {
        let again = std::mem::replace(&mut self.primary, true);
        let mut dues = Vec::new();
        for (id, row) in &mut self.leases {
            let left = row.remaining.unwrap_or(row.ttl) * MILLI;
            let due = self.now.saturating_add(extend).saturating_add(left);
            if !again {
                row.expiry = due;
                row.again = None;
            } else if row.lasts(self.now) {
                // Cancels the retry of an overdue lease that a pending renew keeps alive.
                row.again.take_if(|_| row.expiry <= self.now);
                row.expiry = row.expiry.max(due);
            } else {
                continue;
            }
            dues.push((row.expiry, *id));
        }
        if self.leases.len() >= self.rate {
            // Smoothing (D2), computed for each lease independently: for every k, a lease is due at least k seconds
            // after the original deadline of the lease k × `target` positions before it.
            dues.sort_unstable();
            let target = (self.rate * 3 / 4).max(1);
            for i in (0..dues.len()).rev() {
                let before = (0..=i).rev().step_by(target).zip(0..);
                let waits = before.map(|(j, seconds)| dues[j].0.saturating_add(SECOND * seconds));
                dues[i].0 = waits.max().unwrap();
            }
        }
        for (due, id) in dues {
            self.leases.get_mut(&id).unwrap().expiry = due;
        }
        if !again {
            let ids: Vec<LeaseId> = self.leases.keys().copied().collect();
            for id in ids {
                self.schedule(id);
            }
        }
    }

    fn demote(&mut self, expected: &mut Expected) {
        self.primary = false;
        for row in self.leases.values_mut() {
            row.again = None;
            row.checkpoint = None;
            row.in_flight.clear();
            for (ticket, _) in row.waiting.drain(..) {
                expected.answers.insert(ticket, Err(Error::NotPrimary));
            }
        }
    }

    fn timeout(&mut self, expected: &mut Expected) {
        if !self.primary {
            return;
        }
        let now = self.now;
        let window = self.window();
        self.left.retain(|left| left.saturating_add(window) > now);
        if !self.held {
            let fires = self.leases.iter().map(|(id, row)| (row.fires(), *id));
            let mut due: Vec<_> = fires.filter(|(fires, _)| *fires <= now).collect();
            due.sort_unstable();
            let room = self.room(now);
            let mut batch = Vec::new();
            for (_, id) in due {
                if batch.len() == room {
                    break;
                }
                let row = self.leases.get_mut(&id).unwrap();
                row.again = Some(now.saturating_add(self.retry));
                if !row.is_kept() {
                    batch.push((row.expiry, id));
                    self.left.push(now);
                }
            }
            batch.sort_unstable();
            expected.expired = batch.into_iter().map(|(_, id)| id).collect();
        }
        let is_due = |row: &Row| row.checkpoint.is_some_and(|at| at <= now);
        let ids = self.leases.iter().filter(|(_, row)| is_due(row)).map(|(id, _)| *id);
        for id in ids.collect::<Vec<_>>() {
            let row = self.leases.get_mut(&id).unwrap();
            row.checkpoint = None;
            if let Some(proposal) = row.proposal(now) {
                let kind = if proposal.is_some() { Proposed::Left } else { Proposed::Unset };
                row.in_flight.push(kind);
                expected.proposals.push((id, proposal));
            }
            self.schedule(id);
        }
    }

    /// Recovers from the model's own replicated state, which demotes it.
    pub fn recover(&mut self, now: u64) -> Expected {
        self.pass(now);
        let mut expected = Expected::nothing();
        self.demote(&mut expected);
        expected
    }

    /// Recovers from a snapshot.
    pub fn restore(&mut self, now: u64, snapshot: &Snapshot) -> Expected {
        let expected = self.recover(now);
        self.items = snapshot.items.iter().cloned().collect();
        self.leases = snapshot.leases.iter().map(|record| (record.id, Row::new(record))).collect();
        expected
    }

    /// How long the promotion after an announced recovery takes, without the setting `lock_ttl`.
    #[must_use]
    pub fn recovery_wait(&self) -> u64 {
        let has_lock = |id: &LeaseId| {
            self.items.iter().any(|(item, of)| of == id && item.key().starts_with(b"lessor.queue/"))
        };
        let sessions =
            self.leases.iter().filter(|(id, row)| row.ttl * MILLI <= 300 * SECOND || has_lock(id));
        sessions.map(|(_, row)| row.ttl * MILLI).fold(60 * SECOND, u64::max) + 2 * SECOND
    }

    /// Retires every lease, as the end of that wait does.
    pub fn retire(&mut self) {
        for row in self.leases.values_mut() {
            row.is_retired = true;
            row.remaining = None;
        }
    }

    /// Schedules at most one checkpoint, if the lease is alive and has enough time left (D11).
    fn schedule(&mut self, id: LeaseId) {
        let row = self.leases.get_mut(&id).unwrap();
        let left = row.remaining.unwrap_or(row.ttl) * MILLI;
        let after = if !row.waiting.is_empty() {
            Some(self.retry)
        } else {
            (left > self.interval).then_some(self.interval)
        };
        let lasts = self.primary && row.lasts(self.now);
        row.checkpoint = after.filter(|_| lasts).map(|after| self.now.saturating_add(after));
    }

    /// How many expirations the sliding window still allows at `at`.
    fn room(&self, at: u64) -> usize {
        let recent = self.left.iter().filter(|left| left.saturating_add(self.window()) > at);
        self.limit() - recent.count()
    }

    /// The maximum number of expirations in a [window](Self::window).
    #[must_use]
    pub fn limit(&self) -> usize {
        (self.rate / 2).max(1)
    }

    /// The length of the rate limit's sliding window.
    #[must_use]
    pub fn window(&self) -> u64 {
        if self.rate == 1 { SECOND } else { SECOND / 2 }
    }

    /// The next time at which a timeout has an effect.
    #[must_use]
    pub fn next(&self) -> Option<u64> {
        if !self.primary {
            return None;
        }
        let free_again = self.left.iter().map(|left| left.saturating_add(self.window()));
        let free = free_again.chain([self.now]).filter(|at| *at >= self.now);
        let free = free.filter(|at| self.room(*at) > 0).min().unwrap_or(u64::MAX);
        let expired = self.leases.values().map(|row| row.fires().max(free));
        let checkpoints = self.leases.values().filter_map(|row| {
            let at = row.checkpoint?.max(self.now);
            row.proposal(at).map(|_| at)
        });
        let expired = expired.filter(|_| !self.held);
        expired.chain(checkpoints).min().filter(|at| *at < u64::MAX)
    }

    /// A lease that has work due by `at`, and the name of that work.
    pub(crate) fn due(&self, at: u64) -> Option<(LeaseId, &'static str)> {
        self.leases.iter().find_map(|(id, row)| {
            if row.fires() <= at && !self.held {
                return Some((*id, if row.again.is_some() { "revoke retry" } else { "expiry" }));
            }
            (row.checkpoint? <= at && row.proposal(at).is_some()).then_some((*id, "checkpoint"))
        })
    }

    /// The digest of the replicated state.
    pub(crate) fn digest(&self) -> u64 {
        digest(self.leases.iter().map(|(id, row)| row.record(*id)), &self.items)
    }

    /// The replicated state.
    #[must_use]
    pub fn snapshot(&self) -> Snapshot {
        let leases = self.leases.iter().map(|(id, row)| row.record(*id)).collect();
        let items = self.items.iter().map(|(item, id)| (item.clone(), *id)).collect();
        Snapshot { leases, items }
    }
}

impl Row {
    /// A stored lease, without a deadline.
    fn new(record: &LeaseRecord) -> Self {
        let stored = record.remaining.map(Ttl::as_millis);
        Self {
            ttl: record.ttl.as_millis(),
            remaining: stored.filter(|left| *left != RETIRED).map(|left| left & !RETIRED),
            is_retired: stored.is_some_and(|left| left & RETIRED != 0),
            expiry: u64::MAX,
            again: None,
            checkpoint: None,
            in_flight: Vec::new(),
            waiting: Vec::new(),
        }
    }

    /// Cancels the retry delay of an overdue lease, once the renew that kept it alive is abandoned.
    pub fn let_go(&mut self, now: u64) {
        if self.expiry <= now {
            self.again = None;
        }
    }

    /// Whether a pending renew arrived before the deadline.
    pub(crate) fn is_kept(&self) -> bool {
        self.waiting.iter().any(|(_, in_time)| *in_time)
    }

    fn lasts(&self, now: u64) -> bool {
        self.expiry > now || self.is_kept()
    }

    /// Describes a stored record.
    #[must_use]
    pub fn describe(record: LeaseRecord) -> String {
        let row = Self::new(&record);
        let left = row.remaining.map(|left| format!(", {} left", Ttl::from_millis(left)));
        let retired = if row.is_retired { ", retired" } else { "" };
        format!("lease {} (ttl {}{}{retired})", record.id, record.ttl, left.unwrap_or_default())
    }

    /// The record as a read shows it, without the mark of a retired lease.
    #[must_use]
    pub fn shown(&self, id: LeaseId) -> LeaseRecord {
        LeaseRecord { remaining: self.remaining.map(Ttl::from_millis), ..self.record(id) }
    }

    /// The stored record.
    #[must_use]
    pub fn record(&self, id: LeaseId) -> LeaseRecord {
        let marked = self.is_retired.then(|| RETIRED | self.remaining.unwrap_or(0));
        let remaining = marked.or(self.remaining).map(Ttl::from_millis);
        LeaseRecord { id, ttl: Ttl::from_millis(self.ttl), remaining }
    }

    fn fires(&self) -> u64 {
        self.again.unwrap_or(self.expiry)
    }

    /// What a scheduled checkpoint proposes at `at`: nothing, a reset, or the remaining time.
    fn proposal(&self, at: u64) -> Option<Option<Ttl>> {
        let left = self.expiry.saturating_sub(at).div_ceil(MILLI);
        if !self.lasts(at) {
            None
        } else if !self.waiting.is_empty() {
            Some(None)
        } else {
            (left < self.ttl).then(|| Some(Ttl::from_millis(left)))
        }
    }
}

/// Converts to nanoseconds, saturating at `u64::MAX`.
#[must_use]
pub fn nanos(span: Duration) -> u64 {
    u64::try_from(span.as_nanos()).unwrap_or(u64::MAX)
}

/// The bit of a stored `remaining` that marks a retired lease.
const RETIRED: u64 = 1 << 48;
/// One millisecond in nanoseconds.
pub const MILLI: u64 = 1_000_000;
/// One second in nanoseconds.
pub const SECOND: u64 = 1_000_000_000;
