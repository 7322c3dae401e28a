//! What a recovery does to the state: it waits, and retires every lease.

use std::time::Duration;

use lessor::backend::Stored;
use lessor::{Config, Instant, LeaseRecord, Lessor, Snapshot, Ttl};

use super::{Lease, State};

/// The bit of a stored `remaining` that marks a retired lease.
const RETIRED: u64 = 1 << 48;

impl State {
    /// How long a cluster that is recovered from this state waits before it serves.
    pub(crate) fn recovery_wait(&self, config: &Config) -> Duration {
        let mut snapshot = self.snapshot();
        snapshot.announce_recovery();
        lessor_of(config, &snapshot).recovery_wait().unwrap_or_default()
    }
}

impl Lease {
    /// Whether a recovery has retired the lease, so that it cannot be renewed.
    #[must_use]
    pub fn is_retired(&self) -> bool {
        is_retired(self.remaining)
    }

    /// The remaining time at the last checkpoint, unless that was reset.
    #[must_use]
    pub fn checkpoint(&self) -> Option<Ttl> {
        without_mark(self.remaining)
    }

    /// Applies a checkpoint. The entries that stand for a recovered state also retire a lease in this way.
    pub(super) fn set_remaining(&mut self, remaining: Option<Ttl>) {
        let left = without_mark(remaining).map(|left| left.min(self.ttl));
        self.remaining = if self.is_retired() || is_retired(remaining) {
            Some(Ttl::from_millis(RETIRED | left.map_or(0, Ttl::as_millis)))
        } else {
            left
        };
    }
}

/// Whether a stored `remaining` marks its lease as retired.
pub(crate) fn is_retired(remaining: Option<Ttl>) -> bool {
    remaining.is_some_and(|stored| stored.as_millis() & RETIRED != 0)
}

fn without_mark(remaining: Option<Ttl>) -> Option<Ttl> {
    let left = remaining?.as_millis();
    (left != RETIRED).then(|| Ttl::from_millis(left & !RETIRED))
}

/// What a store has once its engine has carried out the recovery that it announces, if any.
pub(crate) fn recovered(stored: Stored) -> Stored {
    if is_announced(&stored) { retired(stored) } else { stored }
}

pub(crate) fn is_announced(stored: &Stored) -> bool {
    stored.snapshot.leases.iter().any(LeaseRecord::is_announcement)
}

/// The store without its announcement, and with every lease retired.
pub(crate) fn retired(mut stored: Stored) -> Stored {
    let leases = &mut stored.snapshot.leases;
    leases.retain(|row| !row.is_announcement());
    for row in leases {
        row.remaining = Some(Ttl::from_millis(RETIRED));
    }
    Stored { digest: lessor_of(&Config::default(), &stored.snapshot).digest(), ..stored }
}

fn lessor_of(config: &Config, snapshot: &Snapshot) -> Lessor {
    // A simulation must not draw a hash key from the system.
    let mut lessor = Lessor::new(&config.clone().with_hash_key(0));
    lessor.recover(Instant::ZERO, snapshot).expect("the state is consistent");
    lessor
}
