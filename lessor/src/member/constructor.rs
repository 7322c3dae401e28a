//! The initial state of a [`Member`].

use alloc::vec::Vec;

use super::apply_queue::ApplyQueue;
use super::leadership::Leadership;
use super::outbox::Outbox;
use super::proposals::Proposals;
use super::read_index::ReadIndex;
use super::renewals::Renewals;
use super::{Member, Settings, SubscriberHold};
use crate::{Config, Instant, Lessor, Snapshot, SnapshotError, StateAt};

impl Member {
    /// Creates a member with the state of its backend. It starts as a follower without a leader.
    ///
    /// # Errors
    ///
    /// The first inconsistency in the stored state.
    pub fn new(config: &Config, stored: &StateAt) -> Result<Self, SnapshotError> {
        let mut lessor = Lessor::new(config);
        recover(&mut lessor, Instant::ZERO, &stored.snapshot)?;
        Ok(Self {
            lessor,
            leadership: Leadership::default(),
            proposals: Proposals::default(),
            queue: ApplyQueue::new(stored.applied),
            read_index: ReadIndex::default(),
            renewals: Renewals::default(),
            outbox: Outbox::new(stored.applied, config.chunk_size.get() as usize),
            settings: Settings {
                min_ttl: config.min_ttl,
                extend: config.extend,
                request_timeout: config.request_timeout,
                subscriber_timeout: config.subscriber_patience,
                chunk_size: config.chunk_size.get(),
                id_salt: config.id_salt.unwrap_or_default(),
                id_bits: crate::lessor::ID_BITS,
            },
            now: Instant::ZERO,
            last_timeout: Instant::ZERO,
            subscriber_hold: SubscriberHold::None,
            changes: Vec::new(),
            #[cfg(feature = "metrics")]
            stats: super::stats::Stats::default(),
            stopped: false,
        })
    }
}

/// The wait after a recovery changes the state without a log entry, so it must be over before a member has that state.
pub(super) fn recover(
    lessor: &mut Lessor,
    now: Instant,
    snapshot: &Snapshot,
) -> Result<(), SnapshotError> {
    if snapshot.is_announced() {
        return Err(SnapshotError::Announced);
    }
    lessor.recover(now, snapshot)
}
