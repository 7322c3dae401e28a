//! What keeps a lock to one holder after a recovery that may have lost writes.
//!
//! A client can hold a lock that the recovered state lacks. Two rules end that, and neither is enough alone:
//!
//! - The engine **waits** before it serves, until such a client has given up its session.
//! - The recovered leases are **retired**: they keep their items until they expire, but cannot be renewed. So a client
//!   that outlasts the wait learns of its loss at its next renew, and a lock whose release was lost ends.

use core::time::Duration;

use crate::{Config, LeaseRecord, Ttl};

/// The bit of [`LeaseRecord::remaining`] that marks a retired lease. Every store keeps that number already, so none
/// needs a new column. The bit is above [`Ttl::MAX`], and the sum is exact in JSON.
const RETIRED: u64 = 1 << 48;

/// A session may be newer than the recovered state, so the wait covers at least the default TTL of etcd's sessions.
const MIN_LOCK_TTL: Ttl = Ttl::from_secs(60);
/// Longer leases are taken for expiring keys, which must not keep the engine down.
const MAX_LOCK_TTL: Ttl = Ttl::from_secs(300);
/// etcd's Go client checks its deadlines once a second.
const MARGIN: Duration = Duration::from_secs(2);

impl LeaseRecord {
    pub(crate) fn is_retired(&self) -> bool {
        self.mark() != 0
    }

    /// The checkpoint goes too, because the recovery may have lost a later renew.
    #[cfg(any(feature = "epoch", feature = "redb"))]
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

impl Config {
    /// How long an engine waits before it serves these recovered leases.
    #[cfg_attr(not(any(feature = "epoch", feature = "redb")), expect(dead_code))]
    pub(crate) fn recovery_wait(&self, leases: &[LeaseRecord]) -> Duration {
        let ttls = leases.iter().map(|lease| lease.ttl).filter(|ttl| *ttl <= MAX_LOCK_TTL);
        match self.lock_ttl.unwrap_or_else(|| ttls.fold(MIN_LOCK_TTL, Ttl::max).into()) {
            Duration::ZERO => Duration::ZERO,
            lock_ttl => lock_ttl.saturating_add(MARGIN),
        }
    }
}

fn nonzero(millis: u64) -> Option<Ttl> {
    (millis != 0).then(|| Ttl::from_millis(millis))
}
