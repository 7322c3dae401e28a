//! Rate limiting of expired leases and checkpoints.

use alloc::collections::VecDeque;
use core::time::Duration;

use crate::Instant;

/// A sliding window: at most `limit` in any half-open window of `window`.
#[derive(Clone, Debug)]
pub(crate) struct RateLimit {
    limit: usize,
    window: Duration,
    /// The time and count of each emission, oldest first. Sums to `taken`, at most `limit`.
    log: VecDeque<(Instant, usize)>,
    taken: usize,
}

impl RateLimit {
    pub(crate) fn new(limit: usize, window: Duration) -> Self {
        Self { limit, window, log: VecDeque::new(), taken: 0 }
    }

    /// Returns how many more emissions the limit allows at `now`.
    pub(crate) fn capacity(&mut self, now: Instant) -> usize {
        while let Some(&(at, count)) = self.log.front()
            && at.saturating_add(self.window) <= now
        {
            self.log.pop_front();
            self.taken -= count;
        }
        self.limit - self.taken
    }

    /// Records `count` emissions at `now`, which must be within capacity.
    pub(crate) fn take(&mut self, now: Instant, count: usize) {
        if count == 0 {
            return;
        }
        self.taken += count;
        assert!(self.taken <= self.limit, "rate limit exceeded");
        self.log.push_back((now, count));
    }

    /// Returns the time at which capacity becomes available again, if it is exhausted now.
    pub(crate) fn free_at(&self) -> Option<Instant> {
        let &(oldest, _) = self.log.front()?;
        (self.taken == self.limit).then(|| oldest.saturating_add(self.window))
    }
}

#[cfg(feature = "recording")]
crate::recording::state::convert!(RateLimit, RateLimit { limit, window, log, taken });

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;
    use crate::test_util::proptest_config;

    proptest! {
        #![proptest_config(proptest_config())]

        /// The model sums the window that ends at `now`, at every instant.
        #[test]
        fn window_limit_and_refill_time(
            limit in 1_usize..8,
            window in 1_u64..40,
            steps in vec((0_u64..30, 0_usize..10), 1..60),
        ) {
            let mut rate = RateLimit::new(limit, Duration::from_nanos(window));
            let mut now = 0;
            let mut left = Vec::new();
            for (pass, wanted) in steps {
                now += pass;
                let in_window = |left: &[u64], at: u64| {
                    left.iter().filter(|earlier| at - **earlier < window).count()
                };
                let capacity = rate.capacity(Instant::from_nanos(now));
                prop_assert_eq!(capacity, limit - in_window(&left, now));
                let count = wanted.min(capacity);
                rate.take(Instant::from_nanos(now), count);
                left.extend(core::iter::repeat_n(now, count));
                let free = (now..).find(|at| in_window(&left, *at) < limit).unwrap();
                let expected = (free > now).then(|| Instant::from_nanos(free));
                prop_assert_eq!(rate.free_at(), expected);
                prop_assert!(rate.log.len() <= limit, "empty emissions must not be logged");
            }
        }
    }

    #[test]
    fn no_refill_at_max_instant() {
        let mut rate = RateLimit::new(1, Duration::MAX);
        rate.take(Instant::from_nanos(1), 1);
        assert_eq!(rate.free_at(), Some(Instant::MAX));
        assert_eq!(rate.capacity(Instant::from_nanos(u64::MAX - 1)), 0);
    }
}
