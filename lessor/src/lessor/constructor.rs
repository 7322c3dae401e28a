//! The initial state of a [`Lessor`].

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::time::Duration;

use super::Lessor;
use super::rate_limit::RateLimit;
use super::table::Table;
use super::timer::wheel::Wheel;
use crate::{Checkpoint, Config, Digest, Instant};

impl Lessor {
    /// Creates a lessor without leases that is not primary.
    #[must_use]
    pub fn new(config: &Config) -> Self {
        let revoke_rate = config.revoke_rate.get() as usize;
        let window = if revoke_rate == 1 { 2 * HALF_SECOND } else { HALF_SECOND };
        Self {
            retry_interval: config.retry_interval.max(SHORTEST_INTERVAL),
            checkpoint_interval: config.checkpoint_interval.max(SHORTEST_INTERVAL),
            revoke_rate,
            chunk_size: config.chunk_size.get() as usize,
            lock_ttl: config.lock_ttl,
            now: Instant::ZERO,
            primary: false,
            hold_expired: false,
            table: Table::new(config.hash_key.unwrap_or_default()),
            expiries: Wheel::new(),
            checkpoints: Wheel::new(),
            expired_rate: RateLimit::new((revoke_rate / 2).max(1), window),
            checkpoint_rate: RateLimit::new(CHECKPOINTS_PER_WINDOW, HALF_SECOND),
            digest: Digest::default(),
            moved_from: Vec::new(),
            effects: VecDeque::new(),
            partial: None,
            listed_by_expiry: Instant::ZERO,
            recovery: None,
        }
    }
}

const HALF_SECOND: Duration = Duration::from_millis(500);
/// The rate limit for checkpoints: 500 batches per half second (etcd: `leaseCheckpointRate` / 2 per tick).
const CHECKPOINTS_PER_WINDOW: usize = 500 * Checkpoint::MAX_BATCH;
/// The minimum interval; zero would cause a busy loop.
const SHORTEST_INTERVAL: Duration = Duration::from_millis(1);
