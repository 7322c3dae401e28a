//! Distinguishes a spinning timer from one that drives incremental work on the listing indexes.

/// Counts consecutive timeouts that produce no output and leave the timer due.
#[derive(Debug, Default)]
pub(super) struct SpinDetector {
    timeouts: usize,
    /// The largest table during these timeouts: a revoke does not undo work already done.
    peak_leases: usize,
}

impl SpinDetector {
    /// Counts one such timeout, and returns whether there are more than index work can explain.
    ///
    /// Without a new listing, at most two passes over the table follow each other: a build, then
    /// the teardown of an unused expiry index. The last chunk of a pass does not leave the timer
    /// due.
    pub(super) fn handle_timeout(&mut self, leases: usize, chunk_size: usize) -> bool {
        self.timeouts += 1;
        self.peak_leases = self.peak_leases.max(leases);
        self.timeouts > 2 * self.peak_leases.div_ceil(chunk_size).saturating_sub(1)
    }

    pub(super) fn is_counting(&self) -> bool {
        self.timeouts > 0
    }

    pub(super) fn reset(&mut self) {
        *self = Self::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn canary_spin_after_two_passes() {
        for (leases, chunk_size, allowed) in [(0, 1, 0), (1_000, 1_000, 0), (10, 1, 18), (10, 4, 4)]
        {
            let mut spin = SpinDetector::default();
            let found = (0..100).position(|_| spin.handle_timeout(leases, chunk_size));
            assert_eq!(found, Some(allowed), "{leases} leases in chunks of {chunk_size}");
        }
    }

    #[test]
    fn revokes_during_index_pass() {
        let mut spin = SpinDetector::default();
        assert!(!(2..=10).rev().any(|leases| spin.handle_timeout(leases, 1)));
    }
}
