//! L9, timer rate: wake-ups per second are bounded by a constant, plus one per response, cancellation,
//! expiry, retry and checkpoint. A member that has received a listing may also build and tear down its
//! indexes, one chunk per wake-up.
//!
//! S12: a timer without work is not due again immediately.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use lessor::{MemberId, Request, Ticket};

use crate::judge::invariant::{Broken, Fact, Invariant, Judgements, Property, Scene};

/// The last second of each member.
#[derive(Debug, Default)]
pub(crate) struct TimerStorm {
    last: BTreeMap<MemberId, Second>,
}

#[derive(Debug, Default)]
struct Second {
    /// Each wake-up, with the lease count.
    timers: VecDeque<(Duration, usize)>,
    /// When each response was decided, possibly by a timeout, and when it timed out waiting for a stalled disk.
    responses: VecDeque<(Duration, Ticket)>,
    /// When each listing index was invalidated, so that the next listing rebuilds it.
    invalidations: VecDeque<Duration>,
    /// Whether the member has ever received a listing. Until then it has no index.
    listed: bool,
}

impl Invariant for TimerStorm {
    wants!(Came Decided Forgot Promoted Timer Told);

    fn observe(
        &mut self,
        scene: &Scene<'_>,
        fact: &Fact<'_>,
        checks: &mut Judgements,
    ) -> Result<(), Broken> {
        let second = match fact {
            Fact::Timer { idle: true } => {
                let what =
                    "expected an idle timer to advance, but it is due again immediately".to_owned();
                return Err(Broken::new(Property::S12, what));
            }
            Fact::Timer { idle: false } => self.last.entry(scene.member).or_default(),
            // A client may cancel a request just as the timer for its timeout fires.
            Fact::Decided { ticket, .. } | Fact::Forgot { ticket } => {
                let second = self.last.entry(scene.member).or_default();
                second.forget(scene.now);
                second.responses.push_back((scene.now, *ticket));
                return Ok(());
            }
            Fact::Told { ticket, .. } => {
                // A refusal that times out before it is durable is not decided again.
                let second = self.last.entry(scene.member).or_default();
                let by_timer = second.timers.back().is_some_and(|(at, _)| *at == scene.now);
                let mut recent =
                    second.responses.iter().rev().take_while(|(at, _)| *at == scene.now);
                if by_timer && !recent.any(|(_, decided)| decided == ticket) {
                    second.responses.push_back((scene.now, *ticket));
                }
                return Ok(());
            }
            Fact::Came { request: Request::Leases { .. }, .. } => {
                self.last.entry(scene.member).or_default().listed = true;
                return Ok(());
            }
            Fact::Promoted { again, .. } => {
                // A promotion drops the expiry index. A restart or a snapshot before it drops the id index too.
                let dropped = std::iter::repeat_n(scene.now, if *again { 1 } else { 2 });
                self.last.entry(scene.member).or_default().invalidations.extend(dropped);
                return Ok(());
            }
            _ => return Ok(()),
        };
        second.timers.push_back((scene.now, scene.state.leases.len()));
        second.forget(scene.now);
        let leases = second.timers.iter().map(|(_, leases)| *leases).max().unwrap_or_default();
        let (timers, responses) = (second.timers.len(), second.responses.len());
        let config = scene.config;
        let of_lease =
            1 + per_second(config.retry_interval) + per_second(config.checkpoint_interval);
        let indexing = second.index_passes() * (leases / config.piece.get() as usize);
        if timers > MOST + of_lease * leases + responses + indexing {
            let what = format!(
                "expected wake-ups in proportion to {leases} leases and {responses} \
                     responses, got {timers} in a second"
            );
            return Err(Broken::new(Property::L9, what));
        }
        checks.hold(&[Property::L9])
    }
}

impl Second {
    /// Forgets what happened a second ago or earlier.
    fn forget(&mut self, now: Duration) {
        let over = |at: &Duration| now.saturating_sub(*at) >= Duration::from_secs(1);
        while self.timers.pop_front_if(|(at, _)| over(at)).is_some() {}
        while self.responses.pop_front_if(|(at, _)| over(at)).is_some() {}
        while self.invalidations.pop_front_if(|at| over(at)).is_some() {}
    }

    /// How many passes over the table the indexes may need: two builds, one teardown, and the rebuilds.
    fn index_passes(&self) -> usize {
        if self.listed { 3 + self.invalidations.len() } else { 0 }
    }
}

/// Occurrences per second at this interval, from 1 to 1,000.
fn per_second(interval: Duration) -> usize {
    let interval = interval.clamp(Duration::from_millis(1), Duration::from_secs(1));
    usize::try_from(1_000 / interval.as_millis()).unwrap_or(usize::MAX)
}

/// Wake-ups per second for ticks, retries and quorum checks.
const MOST: usize = 60;

#[cfg(test)]
mod tests {
    use std::num::NonZero;

    use lessor::{LeaseOrder, LogIndex, Ticket};

    use super::*;
    use crate::judge::invariant::harness::{History, granted};

    #[test]
    fn canary_a_storm_is_found() {
        let mut history = History::<TimerStorm>::default();
        for millis in 0..60 {
            history.at(millis);
            history.holds(Fact::Timer { idle: false });
        }
        let storm = history.see(Fact::Timer { idle: false });
        assert_eq!(storm.map_err(|broken| broken.property), Err(Property::L9));
        history.at(5_000);
        history.holds(Fact::Timer { idle: false });
    }

    #[test]
    fn canary_a_timer_in_the_past_is_found() {
        let mut history = History::<TimerStorm>::default();
        let past = history.see(Fact::Timer { idle: true });
        assert_eq!(past.map_err(|broken| broken.property), Err(Property::S12));
    }

    #[test]
    fn canary_a_storm_beyond_index_work_is_found() {
        let allowed = |listed: bool, promotions: usize, storm_at: u64| {
            let mut history = History::<TimerStorm>::default();
            history.config.piece = NonZero::<u32>::MIN;
            (1..=10).for_each(|index| history.log(index, granted(index.cast_signed(), 9_000)));
            if listed {
                let request = &Request::Leases { order: LeaseOrder::Expiry, after: None, limit: 1 };
                history.holds(Fact::Came { ticket: Ticket(1), request });
            }
            for _ in 0..promotions {
                history.holds(Fact::Promoted { again: true, barrier: LogIndex(0) });
            }
            history.at(storm_at);
            let found = (0..1_000).position(|_| history.see(Fact::Timer { idle: false }).is_err());
            found.expect("the storm is found")
        };
        let base = allowed(false, 0, 0);
        assert_eq!(allowed(false, 5, 0), base, "no listing, no index");
        assert_eq!(allowed(true, 0, 0), base + 30);
        assert_eq!(allowed(true, 5, 0), base + 80);
        assert_eq!(allowed(true, 5, 1_000), base + 30, "old promotions do not count");
    }

    #[test]
    fn a_response_that_a_timer_sends_excuses_one_wake_up() {
        for (timers, verdict) in [(1, Ok(())), (2, Err(Property::L9))] {
            let mut history = History::<TimerStorm>::default();
            let found = (1..=100).try_for_each(|number| {
                history.at(number);
                for _ in 0..timers {
                    history.see(Fact::Timer { idle: false })?;
                }
                let (ticket, index) = (Ticket(number), lessor::LogIndex(0));
                history
                    .see(Fact::Told { ticket, asked: true, speaks_of: index, durable: index })
                    .map(drop)
            });
            assert_eq!(found.map_err(|broken| broken.property), verdict);
        }
    }
}
