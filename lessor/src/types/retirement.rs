//! What keeps a lock to one holder after a recovery that may have lost writes.
//!
//! A client can hold a lock that the recovered state lacks. Two rules end that, and neither is enough alone:
//!
//! - The engine **waits** before it serves, until such a client has given up its session.
//! - The recovered leases are **retired**: they keep their items until they expire, but cannot be renewed. So a client
//!   that outlasts the wait learns of its loss at its next renew, and a lock whose release was lost ends.
//!
//! Until the wait is over, the store holds an *announcement*. It has the form of a lease's row, so every store keeps it
//! and every wrapper passes it on. It is no part of the replicated state, or of the digest.

use alloc::collections::BTreeSet;
use core::time::Duration;

use crate::{LeaseId, LeaseRecord, Snapshot, Ttl};

/// The bit of [`LeaseRecord::remaining`] that marks a retired lease. Every store keeps that number already, so none
/// needs a new column. The bit is above [`Ttl::MAX`], and the sum is exact in JSON.
const RETIRED: u64 = 1 << 48;
/// The bit that marks an announcement. The lower bits count the milliseconds that the engine has waited.
const ANNOUNCED: u64 = 1 << 49;

/// Locks and elections keep their items under this prefix.
#[cfg_attr(not(feature = "tokio"), allow(unreachable_pub, reason = "the proxy exports it"))]
pub const QUEUES: &[u8] = b"lessor.queue/";

/// A session may be newer than the recovered state, so the wait covers at least the default TTL of etcd's sessions.
const MIN_LOCK_TTL: Ttl = Ttl::from_secs(60);
/// A longer lease without a lock is taken for expiring keys, which must not keep the engine down.
pub(crate) const MAX_LOCK_TTL: Ttl = Ttl::from_secs(300);
/// etcd's Go client checks its deadlines once a second.
const MARGIN: Duration = Duration::from_secs(2);

impl Snapshot {
    /// Announces that this state is an older copy, which may lack a lock that a client still holds. Call it before
    /// [`Lessor::recover`](crate::Lessor::recover). The next [`promote`](crate::Lessor::promote) then takes effect
    /// only after [the wait](crate::Config::lock_ttl), and retires every lease.
    ///
    /// It adds one row to [`leases`](Self::leases), which the lessor stores and deletes by its usual writes. So a
    /// restart during the wait needs no second announcement. The digest stays the same.
    ///
    /// ```
    /// use std::time::Duration;
    /// use lessor::{Config, Instant, Lessor, Snapshot};
    ///
    /// let mut snapshot = Snapshot::default();
    /// snapshot.announce_recovery();
    /// let mut lessor = Lessor::new(&Config::default());
    /// lessor.recover(Instant::ZERO, &snapshot)?;
    /// lessor.promote(Instant::ZERO, Duration::ZERO);
    /// assert!(!lessor.is_primary());
    /// lessor.handle_timeout(Instant::from_secs(62));
    /// assert!(lessor.is_primary());
    /// # Ok::<(), lessor::SnapshotError>(())
    /// ```
    pub fn announce_recovery(&mut self) {
        self.announce(Duration::ZERO);
    }

    /// Adds or replaces the announcement, under the highest ID that no lease has, and returns it.
    pub(crate) fn announce(&mut self, waited: Duration) -> LeaseRecord {
        self.leases.retain(|row| !row.is_announcement());
        self.leases.sort_unstable();
        let mut free = i64::MAX;
        let mut position = self.leases.len();
        while position > 0 && self.leases[position - 1].id.get() == free {
            free -= 1;
            position -= 1;
        }
        let id = LeaseId::new(free).expect("there are fewer than 2^63 leases");
        let announcement = LeaseRecord::announcement(id, waited);
        self.leases.insert(position, announcement);
        announcement
    }

    pub(crate) fn is_announced(&self) -> bool {
        self.leases.iter().any(LeaseRecord::is_announcement)
    }
}

impl LeaseRecord {
    /// Whether this row [announces a recovery](Snapshot::announce_recovery), and so is no lease.
    #[must_use]
    pub fn is_announcement(&self) -> bool {
        self.remaining.map_or(0, Ttl::as_millis) / ANNOUNCED == 1
    }

    pub(crate) fn announcement(id: LeaseId, waited: Duration) -> Self {
        let waited = u64::try_from(waited.as_millis()).unwrap_or(u64::MAX).min(ANNOUNCED - 1);
        Self { id, ttl: Ttl::from_secs(1), remaining: Some(Ttl::from_millis(ANNOUNCED + waited)) }
    }

    /// How long the engine has waited since this announcement.
    pub(crate) fn waited_ms(&self) -> u64 {
        self.remaining.map_or(0, Ttl::as_millis) % ANNOUNCED
    }

    pub(crate) fn is_retired(&self) -> bool {
        self.mark() != 0
    }

    /// The checkpoint goes too, because the recovery may have lost a later renew.
    pub(crate) fn retired(self) -> Self {
        Self { remaining: Some(Ttl::from_millis(RETIRED)), ..self }
    }

    /// [`remaining`](Self::remaining) without the mark.
    pub(crate) fn checkpoint(&self) -> Option<Ttl> {
        nonzero(self.remaining?.as_millis() & !RETIRED)
    }

    /// Replaces the checkpoint, and keeps the mark.
    pub(crate) fn with_checkpoint(self, left: Option<Ttl>) -> Self {
        Self { remaining: nonzero(self.mark() | left.map_or(0, Ttl::as_millis)), ..self }
    }

    fn mark(&self) -> u64 {
        self.remaining.map_or(0, Ttl::as_millis) & RETIRED
    }
}

/// How long an engine waits before it serves this recovered state. `setting` is `Config::lock_ttl`.
pub(crate) fn recovery_wait(setting: Option<Duration>, snapshot: &Snapshot) -> Duration {
    match setting.unwrap_or_else(|| default_lock_ttl(longest_session(snapshot, &[]))) {
        Duration::ZERO => Duration::ZERO,
        lock_ttl => lock_ttl.saturating_add(MARGIN),
    }
}

/// The longest lease that guards a lock, or may have taken one since. `holders` have locks in the
/// host's own tables.
pub(crate) fn longest_session(snapshot: &Snapshot, holders: &[LeaseId]) -> Option<LeaseRecord> {
    let queued = snapshot.items.iter().filter(|(item, _)| item.key().starts_with(QUEUES));
    let holders = BTreeSet::from_iter(queued.map(|(_, lease)| lease).chain(holders));
    let is_session =
        |lease: &&LeaseRecord| lease.ttl <= MAX_LOCK_TTL || holders.contains(&lease.id);
    snapshot.leases.iter().filter(is_session).max_by_key(|lease| lease.ttl).copied()
}

pub(crate) fn default_lock_ttl(longest_session: Option<LeaseRecord>) -> Duration {
    longest_session.map_or(MIN_LOCK_TTL, |lease| lease.ttl.max(MIN_LOCK_TTL)).into()
}

fn nonzero(millis: u64) -> Option<Ttl> {
    (millis != 0).then(|| Ttl::from_millis(millis))
}
