//! L9, no timer storm: in any second of true time a member's timer wakes it at most a small number
//! of times, and for each lease once, and as often as it is to be retried or checkpointed. S12: a
//! timer that has come is not due again at the same moment without anything to do.
//!
//! The timer also builds and tears down the listing indexes, one piece per timeout. A member that has received a
//! listing is allowed those passes over its table.
//!
//! Needs nothing. Broken by wheels that are armed again lazily, and by a full batch that leaves its
//! timer in the past (bug 48).

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use lessor::{MemberId, Request};

use crate::judge::invariant::{Broken, Fact, Invariant, Judgements, Property, Scene};

/// The last second of each member.
#[derive(Debug, Default)]
pub(crate) struct TimerStorm {
    last: BTreeMap<MemberId, Second>,
}

#[derive(Debug, Default)]
struct Second {
    /// When each timer came, and how many leases there were then.
    timers: VecDeque<(Duration, usize)>,
    /// When each answer was decided, for it may be a timeout that the timer was for. When it is told is no
    /// measure: a disk that stalls may delay that.
    answers: VecDeque<Duration>,
    /// When each listing index was invalidated, so that the next listing rebuilds it.
    invalidations: VecDeque<Duration>,
    /// Whether the member has ever received a listing. Until then it has no index.
    listed: bool,
}

impl Invariant for TimerStorm {
    fn observe(
        &mut self,
        scene: &Scene<'_>,
        fact: &Fact<'_>,
        judged: &mut Judgements,
    ) -> Result<(), Broken> {
        let second = match fact {
            Fact::Timer { idle: true } => {
                let what = "a timer is due again as soon as it has come".to_owned();
                return Err(Broken::new(Property::S12, what));
            }
            Fact::Timer { idle: false } => self.last.entry(scene.member).or_default(),
            Fact::Decided { .. } => {
                let second = self.last.entry(scene.member).or_default();
                second.forget(scene.now);
                second.answers.push_back(scene.now);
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
        let (timers, answers) = (second.timers.len(), second.answers.len());
        let config = scene.config;
        let of_lease = 1 + a_second(config.retry_interval) + a_second(config.checkpoint_interval);
        let indexing = second.index_passes() * (leases / config.piece.get() as usize);
        if timers > MOST + of_lease * leases + answers + indexing {
            let what =
                format!("{timers} timers in a second, with {leases} leases and {answers} answers");
            return Err(Broken::new(Property::L9, what));
        }
        judged.hold(&[Property::L9])
    }
}

impl Second {
    /// Forgets what happened a second ago or earlier.
    fn forget(&mut self, now: Duration) {
        let over = |at: &Duration| now.saturating_sub(*at) >= Duration::from_secs(1);
        while self.timers.pop_front_if(|(at, _)| over(at)).is_some() {}
        while self.answers.pop_front_if(|at| over(at)).is_some() {}
        while self.invalidations.pop_front_if(|at| over(at)).is_some() {}
    }

    /// How many passes over the table the indexes may need: two builds, one teardown, and the rebuilds.
    fn index_passes(&self) -> usize {
        if self.listed { 3 + self.invalidations.len() } else { 0 }
    }
}

/// How often something happens in a second that happens in this interval: once at least, and a thousand times at most.
fn a_second(interval: Duration) -> usize {
    let interval = interval.clamp(Duration::from_millis(1), Duration::from_secs(1));
    usize::try_from(1_000 / interval.as_millis()).unwrap_or(usize::MAX)
}

/// How many timers a second a member may have for itself: ticks, retries, confirmations.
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
}
