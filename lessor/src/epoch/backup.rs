//! The conversion of a backup for a new cluster, and the wait that follows it.

use alloc::vec::Vec;
use core::time::Duration;

use super::FormatError;
use super::state::State;
use crate::{Config, Instant};

/// Converts the [snapshot](super::EpochLessor::snapshot) in a backup for a new cluster, whose indexes may start again.
/// Pass the result to [`restore`](super::EpochLessor::restore). Equal backups give equal bytes, so each member may
/// convert its own copy, and a second conversion changes nothing.
///
/// A client may hold a lock that the backup lacks. So the new cluster's first takeover
/// [waits](crate::Config::lock_ttl), and every lease is *retired*: it keeps its ID and its keys for one more TTL, but a
/// renew gets [`LeaseNotFound`](crate::Error::LeaseNotFound). So does an attach during the wait. A backup from before the
/// first takeover has `None`, and needs the wait too.
///
/// # Errors
///
/// If the bytes are no snapshot that this version knows.
pub fn for_new_log(backup: Option<&[u8]>) -> Result<Vec<u8>, FormatError> {
    let state = State::from_snapshot(&Config::default(), backup)?.converted();
    Ok(state.snapshot().expect("a converted state has an epoch"))
}

/// The wait before the first takeover of a converted backup.
#[derive(Debug)]
pub(super) struct Wait {
    pub(super) length: Duration,
    /// When this member first led. The old cluster has stopped by then.
    since: Option<Instant>,
}

impl Wait {
    pub(super) fn new(length: Duration) -> Self {
        Self { length, since: None }
    }

    pub(super) fn handle_leading(&mut self, now: Instant) {
        self.since.get_or_insert(now);
    }

    pub(super) fn end(&self) -> Instant {
        self.since.map_or(Instant::MAX, |since| since.saturating_add(self.length))
    }
}
