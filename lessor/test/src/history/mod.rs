//! The history of the clients' requests and responses. It needs neither a log nor an observer, so every host has one.
//!
//! A request takes effect at one instant between its send and its response; without a definite
//! response, at any later time or never. The history keeps each lease's and item's writes, and what
//! the last responses showed of it. It forgets older responses, which can hide a violation but never
//! cause one.
//!
//! The simulator uses it too. It is not a stable API.

use std::collections::BTreeMap;
use std::time::Duration;

use lessor::{
    Item, LeaseId, LeaseRecord, LeaseStatus, LogIndex, Request, RequestError, Response, TimeToLive,
    Ttl,
};

pub use self::call::{Call, Evidence, Interval, moment};
pub use self::rules::{Contradiction, RULES, Rule};

mod call;
mod rules;

/// Says whether a TTL that counts from the first time still runs at the second, by the clocks of clients and members.
type Lasts = Box<dyn Fn(Duration, Ttl, Duration) -> bool + Send + Sync>;

/// The requests and responses of a run's clients.
#[derive(Default)]
pub struct History {
    /// `None` if all clocks are exact.
    lasts: Option<Lasts>,
    /// Whether the host may lose everything when a process ends.
    is_volatile: bool,
    /// The latest time at which each write can take effect, by call number. A denied write has no entry.
    write_ends: BTreeMap<u64, Duration>,
    leases: BTreeMap<LeaseId, LeaseHistory>,
    items: BTreeMap<Item, ItemHistory>,
    /// Grants without an ID, whose lease no response has named.
    unnamed_grants: usize,
    last_call: u64,
    /// The responses to calls up to this one are about a state that was lost legitimately.
    last_void_call: u64,
    /// Since when no clock has run too fast.
    clocks_hold_since: Duration,
}

#[derive(Default)]
struct LeaseHistory {
    /// The call numbers of the lease's grants and revokes.
    grants: Vec<u64>,
    revokes: Vec<u64>,
    /// When a grant or renew was last sent or answered.
    renewed_at: Duration,
    seen: SeenLease,
}

#[derive(Default)]
struct SeenLease {
    /// The first response that showed the lease.
    first: Option<Duration>,
    is_gone: bool,
    /// Whether a recovery has retired the lease, and no renew has shown a new one with its ID.
    is_retired: bool,
    /// How many grants without an ID have returned this lease.
    times_generated: u32,
    promises: Vec<(Interval, Ttl)>,
    ends: Vec<Interval>,
}

#[derive(Default)]
struct ItemHistory {
    writes: Vec<(u64, ItemWrite)>,
    seen: SeenItem,
}

#[derive(Default)]
struct SeenItem {
    holders: Vec<(Interval, LeaseId)>,
    detaches: Vec<(Interval, LeaseId)>,
    tokens: Vec<(Interval, LogIndex)>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum ItemWrite {
    Claim(LeaseId),
    /// Moves the item from its current holder to this lease, or detaches it if there is no lease.
    Move(Option<LeaseId>),
    Detach(LeaseId),
}

impl History {
    pub fn with_drift(lasts: Lasts) -> Self {
        Self { lasts: Some(lasts), ..Self::default() }
    }

    /// Declares that the host does not promise durability.
    pub fn set_volatile(&mut self) {
        self.is_volatile = true;
    }

    /// Notes that a process has ended.
    pub fn handle_exit(&mut self) {
        if self.is_volatile {
            self.void_responses();
        }
    }

    /// Notes that a call without a response can no longer take effect.
    pub fn handle_abandoned(&mut self, now: Duration, number: u64) {
        self.write_ends.entry(number).and_modify(|end| *end = now);
    }

    /// Notes that a guard renews the lease, without further events.
    pub fn handle_guard(&mut self, id: LeaseId) {
        self.lease_mut(id).renewed_at = Duration::MAX;
    }

    /// Notes that a recovery has retired the lease, so that a refused renew does not show its end.
    pub fn handle_retired(&mut self, id: LeaseId) {
        self.lease_mut(id).seen.is_retired = true;
    }

    /// Notes that a recovery may have retired any lease.
    pub(crate) fn handle_restore(&mut self) {
        self.leases.values_mut().for_each(|lease| lease.seen.is_retired = true);
    }

    pub fn handle_fast_clock(&mut self) {
        self.clocks_hold_since = Duration::MAX;
    }

    pub fn handle_healed(&mut self, now: Duration) {
        self.clocks_hold_since = self.clocks_hold_since.min(now);
    }

    // Leases.

    /// Returns an earlier grant or renew which guarantees that the lease exists throughout `during`.
    pub fn promise(&self, id: LeaseId, during: Interval) -> Option<(Interval, Ttl)> {
        let lease = self.leases.get(&id)?;
        let lasts = |sent: Duration, ttl: Ttl| match &self.lasts {
            Some(lasts) => lasts(sent, ttl, during.answered),
            None => during.answered < sent.saturating_add(ttl.into()),
        };
        lease.seen.promises.iter().rev().copied().find(|(promised, ttl)| {
            promised.precedes(during)
                && promised.sent >= self.clocks_hold_since
                && lasts(promised.sent, *ttl)
                && !self.may_be_revoked_after(id, *promised)
        })
    }

    /// The calls before `during` which showed that the lease had ended.
    pub fn ends(&self, id: LeaseId, during: Interval) -> impl Iterator<Item = Interval> {
        let ends = self.leases.get(&id).into_iter().flat_map(|lease| &lease.seen.ends);
        ends.rev().copied().filter(move |end| end.precedes(during))
    }

    /// Whether a grant of the lease can have taken effect after `call` did.
    pub fn may_be_granted_after(&self, id: LeaseId, call: Interval) -> bool {
        let grants = self.leases.get(&id).into_iter().flat_map(|lease| &lease.grants);
        self.any_may_follow(grants.copied(), call)
    }

    /// Whether a revoke of the lease can have taken effect after `call` did.
    pub fn may_be_revoked_after(&self, id: LeaseId, call: Interval) -> bool {
        let revokes = self.leases.get(&id).into_iter().flat_map(|lease| &lease.revokes);
        self.any_may_follow(revokes.copied(), call)
    }

    /// How many grants without a requested ID have returned `id`.
    pub fn times_generated(&self, id: LeaseId) -> u32 {
        self.leases.get(&id).map_or(0, |lease| lease.seen.times_generated)
    }

    /// The last time at which a client was granting or renewing the lease.
    pub fn renewed_at(&self, id: LeaseId) -> Duration {
        self.leases.get(&id).map_or(Duration::ZERO, |lease| lease.renewed_at)
    }

    /// An upper bound on the number of leases that exist.
    pub fn most_leases(&self) -> usize {
        self.leases.len() + self.unnamed_grants
    }

    /// The leases that responses have shown. Those not known to be gone come first, and each group starts with the most
    /// recently renewed.
    pub fn known_leases(&self) -> Vec<LeaseId> {
        let known = self.leases.iter().filter(|(_, lease)| lease.seen.first.is_some());
        let mut known: Vec<_> = known.collect();
        known.sort_by_key(|(_, lease)| (lease.seen.is_gone, Duration::MAX - lease.renewed_at));
        known.into_iter().map(|(id, _)| *id).collect()
    }

    // Items.

    /// The leases that held the item in calls before `during`.
    pub fn holders(
        &self,
        item: &Item,
        during: Interval,
    ) -> impl Iterator<Item = (Interval, LeaseId)> {
        earlier(self.items.get(item).map(|item| &item.seen.holders), during)
    }

    /// Returns an earlier call which guarantees that the lease holds the item throughout `during`.
    pub fn must_hold(&self, item: &Item, id: LeaseId, during: Interval) -> Option<Interval> {
        self.promise(id, during)?;
        let mut held =
            self.holders(item, during).filter(|(_, holder)| *holder == id).map(|(held, _)| held);
        // After a grant, the promise may be that of a later lease with the same ID.
        held.find(|held| {
            !self.may_be_granted_after(id, *held) && !self.may_be_released_after(item, id, *held)
        })
    }

    /// The leases that detached the item in calls before `during`.
    pub fn detaches(
        &self,
        item: &Item,
        during: Interval,
    ) -> impl Iterator<Item = (Interval, LeaseId)> {
        earlier(self.items.get(item).map(|item| &item.seen.detaches), during)
    }

    /// The fencing tokens of the item's claims before `during`.
    pub fn tokens(
        &self,
        item: &Item,
        during: Interval,
    ) -> impl Iterator<Item = (Interval, LogIndex)> {
        earlier(self.items.get(item).map(|item| &item.seen.tokens), during)
    }

    /// Whether a write can have given the item to the lease after `call` took effect.
    pub fn may_be_attached_after(&self, item: &Item, id: LeaseId, call: Interval) -> bool {
        let attaches = |write| write == ItemWrite::Claim(id) || write == ItemWrite::Move(Some(id));
        self.any_may_follow(self.item_writes(item, attaches), call)
    }

    /// Whether a write can have taken the item from the lease after `call` took effect.
    pub fn may_be_released_after(&self, item: &Item, id: LeaseId, call: Interval) -> bool {
        let releases = |write| match write {
            ItemWrite::Claim(_) => false,
            ItemWrite::Move(to) => to != Some(id),
            ItemWrite::Detach(from) => from == id,
        };
        self.any_may_follow(self.item_writes(item, releases), call)
    }

    /// The items that responses have shown with a holder, most recently seen first.
    pub fn known_items(&self) -> Vec<&Item> {
        let last_seen = |history: &ItemHistory| Some(history.seen.holders.last()?.0.answered);
        let known =
            self.items.iter().filter_map(|(item, history)| Some((item, last_seen(history)?)));
        let mut known: Vec<_> = known.collect();
        known.sort_by_key(|(_, seen)| Duration::MAX - *seen);
        known.into_iter().map(|(item, _)| item).collect()
    }

    fn item_writes(
        &self,
        item: &Item,
        is_relevant: impl Fn(ItemWrite) -> bool,
    ) -> impl DoubleEndedIterator<Item = u64> {
        let writes = self.items.get(item).into_iter().flat_map(|item| &item.writes);
        writes.filter(move |(_, write)| is_relevant(*write)).map(|(call, _)| *call)
    }

    fn any_may_follow(&self, writes: impl DoubleEndedIterator<Item = u64>, call: Interval) -> bool {
        writes.rev().any(|write| self.write_ends.get(&write).is_some_and(|end| *end >= call.sent))
    }

    pub fn handle_request(&mut self, now: Duration, number: u64, request: &Request) {
        self.last_call = number;
        self.note_renew(now, request);
        let mut write_items = |items: &[Item], write| {
            for item in items {
                self.items.entry(item.clone()).or_default().writes.push((number, write));
            }
        };
        match request {
            Request::Claim { id, items } => write_items(items, ItemWrite::Claim(*id)),
            Request::Attach { id, items } => write_items(items, ItemWrite::Move(Some(*id))),
            Request::Host(command) => write_items(&command.items, ItemWrite::Move(command.lease)),
            Request::Detach { id, items } => write_items(items, ItemWrite::Detach(*id)),
            Request::Grant { .. } | Request::GrantOnce { .. } => match request.lease() {
                Some(id) => self.lease_mut(id).grants.push(number),
                None => self.unnamed_grants += 1,
            },
            Request::Revoke { id } => self.lease_mut(*id).revokes.push(number),
            Request::Renew { .. }
            | Request::Lookup { .. }
            | Request::TimeToLive { .. }
            | Request::Items { .. }
            | Request::Leases { .. }
            | Request::LeaseOf { .. }
            | Request::Promote
            | Request::Demote => return,
        }
        self.write_ends.insert(number, Duration::MAX);
    }

    /// Returns the call, if its response is to be checked.
    pub fn handle_response<'a>(&mut self, number: u64, call: Call<'a>) -> Option<Call<'a>> {
        let now = call.during.answered;
        match call.answer {
            Err(RequestError::Unknown) => return None,
            Err(_) => drop(self.write_ends.remove(&number)),
            Ok(_) => drop(self.write_ends.entry(number).and_modify(|end| *end = now)),
        }
        self.note_renew(now, call.request);
        if number <= self.last_void_call {
            return None;
        }
        if let Request::Renew { id } = *call.request {
            let seen = &mut self.lease_mut(id).seen;
            seen.is_retired &= call.answer.is_err();
            if seen.is_retired {
                return None;
            }
        }
        if let Ok(response) = call.answer {
            self.record_write(number, call, response);
        }
        for evidence in call.evidence() {
            self.record_evidence(call, evidence);
        }
        Some(call)
    }

    fn note_renew(&mut self, now: Duration, request: &Request) {
        if let Request::Grant { .. } | Request::GrantOnce { .. } | Request::Renew { .. } = request
            && let Some(id) = request.lease()
        {
            let lease = self.lease_mut(id);
            lease.renewed_at = lease.renewed_at.max(now);
        }
    }

    fn record_write(&mut self, number: u64, call: Call<'_>, response: &Response) {
        let during = call.during;
        match (call.request, response) {
            (Request::Grant { id: None, .. }, &Response::Granted { id, ttl, .. }) => {
                self.unnamed_grants = self.unnamed_grants.saturating_sub(1);
                let lease = self.lease_mut(id);
                lease.grants.push(number);
                lease.renewed_at = lease.renewed_at.max(during.answered);
                lease.seen.times_generated += 1;
                keep_recent(&mut lease.seen.promises, (during, ttl));
            }
            // A `GrantOnce` guarantees nothing if it may have returned the lease of another grant.
            (Request::GrantOnce { .. }, &Response::Granted { id, .. })
                if self.lease_mut(id).grants != [number] => {}
            (_, &Response::Granted { id, ttl, .. })
            | (&Request::Renew { id }, &Response::Renewed { ttl }) => {
                keep_recent(&mut self.lease_mut(id).seen.promises, (during, ttl));
            }
            (_, &Response::TimeToLive(Some(TimeToLive { record, remaining, .. })))
            | (_, &Response::Lookup(Some(LeaseStatus { record, remaining, .. }))) => {
                self.record_remaining(during, record, remaining);
            }
            (Request::Claim { items, .. }, &Response::Applied { index }) => {
                for item in items {
                    keep_recent(&mut self.item_mut(item).tokens, (during, index));
                }
            }
            (Request::Detach { id, items }, _) => {
                for item in items {
                    keep_recent(&mut self.item_mut(item).detaches, (during, *id));
                }
            }
            _ => {}
        }
    }

    /// The time left that a read tells is a promise too. A promotion keeps it only up to the TTL,
    /// and only if it does not start from a checkpoint.
    fn record_remaining(&mut self, during: Interval, record: LeaseRecord, remaining: Duration) {
        let millis = u64::try_from(remaining.as_millis()).unwrap_or(u64::MAX);
        let left = Ttl::from_millis(millis).min(record.ttl);
        let end = |(call, ttl): &(Interval, Ttl)| call.sent.saturating_add((*ttl).into());
        let promises = &mut self.lease_mut(record.id).seen.promises;
        // Reads are frequent, and must not displace the other promises.
        let adds_time = promises
            .last()
            .is_none_or(|last| end(&(during, left)) > end(last).saturating_add(READ_MARGIN));
        if millis > 0 && record.remaining.is_none() && adds_time {
            keep_recent(promises, (during, left));
        }
    }

    fn record_evidence(&mut self, call: Call<'_>, evidence: Evidence<'_>) {
        match evidence {
            Evidence::Exists(id) => {
                let seen = &mut self.lease_mut(id).seen;
                seen.first.get_or_insert(call.during.answered);
                seen.is_gone = false;
            }
            Evidence::Missing(id) => {
                let is_revoke =
                    matches!((call.request, call.answer), (Request::Revoke { .. }, Ok(_)));
                let seen = &mut self.lease_mut(id).seen;
                // Otherwise the lease's first grant, whose ID may be unknown to all clients, can still be ahead.
                if is_revoke || seen.first.is_some_and(|first| first < call.during.sent) {
                    keep_recent(&mut seen.ends, call.during);
                    seen.is_gone = true;
                }
            }
            Evidence::Holder(item, Some(id)) => {
                keep_recent(&mut self.item_mut(item).holders, (call.during, id));
            }
            Evidence::Holder(_, None) => {}
        }
    }

    /// Discards all earlier responses, which say nothing about a state that was lost or rolled back.
    pub fn void_responses(&mut self) {
        self.last_void_call = self.last_call;
        self.leases.values_mut().for_each(|lease| lease.seen = SeenLease::default());
        self.items.values_mut().for_each(|item| item.seen = SeenItem::default());
    }

    fn lease_mut(&mut self, id: LeaseId) -> &mut LeaseHistory {
        self.leases.entry(id).or_default()
    }

    fn item_mut(&mut self, item: &Item) -> &mut SeenItem {
        &mut self.items.entry(item.clone()).or_default().seen
    }
}

/// The entries whose calls ended before `during`, the latest first.
fn earlier<T: Copy>(
    entries: Option<&Vec<(Interval, T)>>,
    during: Interval,
) -> impl Iterator<Item = (Interval, T)> {
    entries.into_iter().flatten().rev().copied().filter(move |(call, _)| call.precedes(during))
}

fn keep_recent<T>(entries: &mut Vec<T>, entry: T) {
    if entries.len() == RECENT {
        entries.remove(0);
    }
    entries.push(entry);
}

/// How many responses of each kind are kept for a lease or an item.
const RECENT: usize = 8;
/// A read counts as a promise if it adds more than this, so a host may round its times up to seconds.
const READ_MARGIN: Duration = Duration::from_millis(1_100);
