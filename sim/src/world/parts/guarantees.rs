//! Until when each client that renews a lease may rely on it, and which clients have seen that time pass.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use lessor::{Instant, LeaseId};

#[derive(Default)]
pub(crate) struct Guarantees {
    ends: BTreeMap<(Renewer, LeaseId), Duration>,
    /// For each guard of a built-in client or an application: its deadline on its own clock, and the time from its
    /// last renew to its next.
    pub(crate) due: BTreeMap<(Renewer, LeaseId), (Instant, Range<Duration>)>,
    /// The time between each client's last two successful renews.
    paces: BTreeMap<Renewer, Range<Duration>>,
    by_end: BTreeSet<Lapse>,
    /// The first lapse of each client.
    lapses: BTreeMap<Renewer, Lapse>,
    /// The clients that have had a guarantee, each with its latest lease.
    clients: BTreeMap<Renewer, LeaseId>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Renewer {
    Herd(usize),
    /// A built-in client, or one of an application.
    Client(usize),
}

/// The end of a guarantee, in virtual time.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Lapse {
    pub(crate) at: Duration,
    pub(crate) client: Renewer,
    pub(crate) lease: LeaseId,
}

impl Guarantees {
    /// Replaces a client's guarantee for a lease. One without an `end` cannot lapse.
    pub(crate) fn set(&mut self, client: Renewer, lease: LeaseId, end: Option<Duration>) {
        self.clients.insert(client, lease);
        self.due.remove(&(client, lease));
        if let Some(at) = self.ends.remove(&(client, lease)) {
            self.by_end.remove(&Lapse { at, client, lease });
        }
        if let Some(at) = end {
            self.ends.insert((client, lease), at);
            self.by_end.insert(Lapse { at, client, lease });
        }
    }

    pub(crate) fn handle_renewed(&mut self, now: Duration, client: Renewer) {
        self.paces.entry(client).and_modify(|pace| *pace = pace.end..now).or_insert(now..now);
    }

    /// When a client's next renew succeeds if it keeps its pace, provided that it has shown that pace `since` then.
    pub(crate) fn next_at_same_pace(&self, client: Renewer, since: Duration) -> Option<Duration> {
        let pace = self.paces.get(&client).filter(|pace| pace.start >= since)?;
        Some(pace.end + (pace.end - pace.start))
    }

    /// Ends a guarantee early, because its client is told that the lease is gone.
    pub(crate) fn void(&mut self, at: Duration, client: Renewer, lease: LeaseId) {
        if self.ends.contains_key(&(client, lease)) {
            self.set(client, lease, None);
            self.lapses.entry(client).or_insert(Lapse { at, client, lease });
        }
    }

    /// Forgets the guarantees of a process that has ended.
    pub(crate) fn remove(&mut self, client: Renewer) {
        self.ends.retain(|(of, _), _| *of != client);
        self.due.retain(|(of, _), _| *of != client);
        self.by_end.retain(|lapse| lapse.client != client);
    }

    /// Records the next lapse up to `now`, and returns its time.
    pub(crate) fn poll_lapse(&mut self, now: Duration) -> Option<Duration> {
        let lapse = *self.by_end.first().filter(|lapse| lapse.at <= now)?;
        self.set(lapse.client, lapse.lease, None);
        self.lapses.entry(lapse.client).or_insert(lapse);
        Some(lapse.at)
    }

    /// Whether any client has had a guarantee.
    pub(crate) fn was_given(&self) -> bool {
        !self.clients.is_empty()
    }

    /// Whether a built-in client, or one of an application, relies on a lease now.
    pub(crate) fn is_held_by_client(&self) -> bool {
        matches!(self.ends.last_key_value(), Some(((Renewer::Client(_), _), _)))
    }

    /// Each client that has had a guarantee, its lease, and whether it has lapsed.
    pub(crate) fn clients(&self) -> impl Iterator<Item = (Renewer, LeaseId, bool)> {
        self.clients
            .iter()
            .map(|(client, lease)| (*client, *lease, self.lapses.contains_key(client)))
    }

    pub(crate) fn lapsed_clients(&self) -> usize {
        self.lapses.len()
    }

    pub(crate) fn first_lapse(&self) -> Option<Lapse> {
        self.lapses.values().min().copied()
    }
}
