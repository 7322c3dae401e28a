//! A simulated clock that can drift and step.

use std::time::Duration;

use lessor::Instant;

/// A clock's reading as a function of true time. Rate changes and steps take effect immediately.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Clock {
    /// True time at the last change, and the reading then, in nanoseconds.
    at: Duration,
    shown: u128,
    /// The drift in parts per million; at -1,000,000 the clock is stopped.
    ppm: i32,
}

impl Clock {
    /// A clock that reads `offset` at the start, and drifts by `ppm` parts per million.
    #[must_use]
    pub fn new(offset: Duration, ppm: i32) -> Self {
        Self { at: Duration::ZERO, shown: offset.as_nanos(), ppm }
    }

    /// A clock without drift that reads `shown` at true time `at`.
    #[must_use]
    pub fn that_shows(shown: Instant, at: Duration) -> Self {
        Self { at, shown: shown.as_nanos().into(), ppm: 0 }
    }

    /// The reading at true time `now`. Saturates on overflow.
    #[must_use]
    pub fn read(&self, now: Duration) -> Instant {
        let passed = now.saturating_sub(self.at).as_nanos() * self.rate();
        // 64 bits almost always suffice, and make the division much cheaper.
        let passed = match u64::try_from(passed) {
            Ok(passed) => u128::from(passed / 1_000_000),
            Err(_) => passed / MILLION,
        };
        let nanos = u64::try_from(self.shown + passed).unwrap_or(u64::MAX);
        Instant::ZERO.saturating_add(Duration::from_nanos(nanos))
    }

    /// Sets the drift from `now` on, and returns whether it changed.
    pub fn set_rate(&mut self, now: Duration, ppm: i32) -> bool {
        let is_other = self.ppm != ppm;
        *self = Self { at: now, shown: self.nanos(now), ppm };
        is_other
    }

    /// The drift in parts per million.
    #[must_use]
    pub fn ppm(&self) -> i32 {
        self.ppm
    }

    /// Steps the clock forward or back, saturating at zero.
    pub fn step(&mut self, now: Duration, by: Duration, back: bool) {
        let shown = self.nanos(now);
        let by = by.as_nanos();
        let shown = if back { shown.saturating_sub(by) } else { shown.saturating_add(by) };
        *self = Self { at: now, shown, ppm: self.ppm };
    }

    /// The true time until the clock reads `deadline`, at its current rate. Capped at [`LONGEST`],
    /// after which the caller must check again.
    #[must_use]
    pub fn until(&self, now: Duration, deadline: Instant) -> Duration {
        self.reaches(now, deadline).map_or(LONGEST, |at| LONGEST.min(at - now))
    }

    /// The true time from `now` on at which the clock reads `deadline`, at its current rate; `None` if it never does.
    pub(crate) fn reaches(&self, now: Duration, deadline: Instant) -> Option<Duration> {
        let left = deadline.saturating_since(self.read(now)).as_nanos();
        let nanos = match self.rate() {
            0 => (left == 0).then_some(0)?,
            rate => (left * MILLION).div_ceil(rate),
        };
        now.checked_add(Duration::from_nanos(u64::try_from(nanos).ok()?))
    }

    fn nanos(&self, now: Duration) -> u128 {
        u128::from(self.read(now).as_nanos())
    }

    /// The rate, in millionths of true time.
    fn rate(&self) -> u128 {
        u128::try_from(1_000_000 + i64::from(self.ppm)).unwrap_or(0)
    }
}

const MILLION: u128 = 1_000_000;
/// The longest sleep before a task checks its clock again.
pub const LONGEST: Duration = Duration::from_secs(3_600);

#[cfg(test)]
mod tests {
    use super::*;

    const fn secs(secs: u64) -> Duration {
        Duration::from_secs(secs)
    }

    #[test]
    fn fast_clock_reaches_deadline_sooner() {
        let clock = Clock::new(secs(10), 500_000);
        assert_eq!(clock.read(secs(4)), Instant::from_secs(16));
        assert_eq!(clock.until(secs(4), Instant::from_secs(19)), secs(2));
    }

    #[test]
    fn rate_change_applies_immediately() {
        let mut clock = Clock::new(Duration::ZERO, 0);
        clock.set_rate(secs(10), -1_000_000);
        assert_eq!(clock.read(secs(60)), Instant::from_secs(10));
        assert_eq!(clock.until(secs(60), Instant::from_secs(11)), LONGEST);
        assert_eq!(clock.until(secs(60), Instant::from_secs(10)), Duration::ZERO);
        clock.set_rate(secs(60), 0);
        assert_eq!(clock.read(secs(61)), Instant::from_secs(11));
    }

    #[test]
    fn step_saturates_at_zero() {
        let mut clock = Clock::new(secs(5), 0);
        clock.step(secs(1), secs(4), false);
        assert_eq!(clock.read(secs(1)), Instant::from_secs(10));
        clock.step(secs(1), secs(30), true);
        assert_eq!(clock.read(secs(1)), Instant::ZERO);
    }

    #[test]
    fn sleep_reaches_deadline() {
        for ppm in [-999_999, -333_333, -7, 0, 3, 999_999] {
            let clock = Clock::new(secs(1), ppm);
            let deadline = Instant::from_millis(1_777);
            let woken = secs(3).saturating_add(clock.until(secs(3), deadline));
            let reached = clock.read(woken) >= deadline || woken >= secs(3) + LONGEST;
            assert!(reached, "{ppm}: {:?} at {woken:?}", clock.read(woken));
        }
    }
}
