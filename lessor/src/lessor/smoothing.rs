//! Expiry smoothing. A promotion extends every lease from the same instant, so leases that would expire together are
//! spread until no second holds more than the target.
//!
//! For sorted due times `D` and a rate of `target` per second, the smoothed times are
//!
//! ```text
//! D'[i] = D[i]                                for i < target
//!         max(D[i], D'[i - target] + 1 s)     else
//! ```
//!
//! So a lease is never due earlier and any second holds at most `target`. The order is kept, because
//! both sides of the maximum rise with `i`.
//!
//! No lease could be due sooner. Any schedule that keeps the order, is never early and holds at most `target` in a
//! second must put lease `i` at `D[i]` or later, and a second or more behind lease `i - target`, or `target` + 1 of
//! them would fall within one second; by induction over `i` it is at `D'[i]` or later. In particular, spacing leases
//! 1/`target` apart would add delay: 800 that come due each second, at a target of 750, would be 5 s late after a
//! minute instead of 4.
//!
//! etcd: `lessor.Promote`, which counts in windows that can overlap and so may put more than its rate
//! into one second.

use alloc::vec;
use core::time::Duration;

use super::timer::due::{Due, sort};
use crate::Instant;

/// Whether more than `target` leases may be due within one second. If not, no lease needs a delay and the sort is
/// skipped. It uses a histogram of 1/16 s buckets from `start`, so the count is exact for leases that are due a whole
/// number of seconds after `start`, however many there are.
pub(crate) fn may_pile_up(
    start: Instant,
    dues: impl Iterator<Item = Instant>,
    leases: usize,
    target: usize,
) -> bool {
    // Times past the last bucket wrap around. That overcounts, but only by a quarter of the target if leases are spread
    // evenly.
    let spans = (4 * A_SECOND * leases / target).clamp(4 * A_SECOND, leases.max(4 * A_SECOND));
    let spans = spans.next_power_of_two();
    let mut counts = vec![Span::default(); spans];
    for at in dues {
        let since = at.as_nanos().saturating_sub(start.as_nanos());
        let span = &mut counts[(since / SPAN) as usize & (spans - 1)];
        span.leases += 1;
        span.after_its_start += u32::from(since % SPAN > 0);
    }
    let count = |span: usize| counts[span & (spans - 1)];
    let mut within: u32 = counts[..A_SECOND].iter().map(|span| span.leases).sum();
    (A_SECOND..A_SECOND + spans).any(|span| {
        let gone = count(span - A_SECOND);
        within = within + count(span).leases - gone.leases;
        // Part of the bucket one second earlier may still be within the window.
        (within + gone.after_its_start) as usize > target
    })
}

/// How many leases are due in a sixteenth of a second.
#[derive(Clone, Copy, Default)]
struct Span {
    leases: u32,
    after_its_start: u32,
}

/// Sorts by (due time, ID) and delays what piles up, in time linear in the number of leases.
pub(crate) fn spread(dues: &mut [Due], target: usize) {
    assert!(target > 0, "the target rate must be positive");
    sort(dues);
    for i in target..dues.len() {
        dues[i].at = dues[i].at.max(dues[i - target].at.saturating_add(SECOND));
    }
}

const SECOND: Duration = Duration::from_secs(1);
/// Buckets per second.
const A_SECOND: usize = 16;
const SPAN: u64 = 1_000_000_000 / A_SECOND as u64;

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use proptest::collection::{btree_map, vec};
    use proptest::prelude::*;

    use super::*;
    use crate::test_util::proptest_config;

    proptest! {
        #![proptest_config(proptest_config())]

        /// Thousands of leases, many with equal or clustered due times.
        #[test]
        fn linear_sort_matches_std(
            times in vec(any_time(), 1..30),
            orders in 1_u64..60,
            leases in 0_u64..4_000,
        ) {
            let key = |(at, number): (&u64, u64)| {
                (at >> (number % orders), number.wrapping_mul(0x9e37_79b9_7f4a_7c15))
            };
            let keys: Vec<_> = times.iter().cycle().zip(0..leases).map(key).collect();
            let mut found = dues(&keys);
            sort(&mut found);
            prop_assert_eq!(found, sorted(&keys));
        }

        #[test]
        fn smoothing_keeps_order_and_rate(
            keys in keys(piled_time()),
            target in 1_usize..40,
        ) {
            let before = sorted(&keys);
            let mut after = dues(&keys);
            spread(&mut after, target);
            let slots = |dues: &[Due]| dues.iter().map(|due| due.slot).collect::<Vec<_>>();
            prop_assert_eq!(slots(&after), slots(&before), "the order is kept");
            prop_assert!(after.is_sorted_by_key(|due| due.at));
            let most = SECOND * u32::try_from(keys.len().saturating_sub(1) / target).unwrap();
            for (due, was) in after.iter().zip(&before) {
                prop_assert!(due.at >= was.at, "{due:?} was due at {}", was.at);
                prop_assert!(due.at <= was.at.saturating_add(most), "{due:?} was at {}", was.at);
            }
            for pair in after.windows(target + 1) {
                let full = pair[0].at.saturating_add(SECOND);
                prop_assert!(pair[target].at >= full, "too many from {} on", pair[0].at);
            }
            let stays = target.min(keys.len());
            prop_assert_eq!(&after[..stays], &before[..stays]);
        }

        #[test]
        fn only_pileups_are_delayed(
            keys in keys(any_time()),
            start in 0_u64..4_000_000_000,
            target in 1_usize..200,
        ) {
            let mut after = dues(&keys);
            spread(&mut after, target);
            let times = keys.iter().map(|key| Instant::from_nanos(key.0));
            let may = may_pile_up(Instant::from_nanos(start), times, keys.len(), target);
            prop_assert!(may || after == sorted(&keys));
        }

        #[test]
        fn no_lease_could_be_due_sooner(
            mut ticks in vec(0_usize..5, 0..6),
            target in 1_usize..4,
        ) {
            let tick = |tick: usize| tick as u64 * 1_000_000_000 / TICKS_A_SECOND as u64;
            ticks.sort_unstable();
            let keys: Vec<_> = (0..).zip(&ticks).map(|(rank, at)| (tick(*at), rank)).collect();
            let mut found = dues(&keys);
            spread(&mut found, target);
            let soonest = soonest(&ticks, target);
            let expected = soonest.iter().map(|at| Instant::from_nanos(tick(*at)));
            prop_assert!(found.iter().map(|due| due.at).eq(expected), "{found:?}, not {soonest:?}");
        }

        #[test]
        fn sparse_deadlines_are_unchanged(
            gaps in vec(0_u64..1_000, 0..100),
            target in 1_usize..10,
        ) {
            let mut at = 0;
            let keys: Vec<_> = (0..).zip(gaps).map(|(rank, gap)| {
                at += 1_000_000_000 / target as u64 + 1 + gap;
                (at, rank)
            }).collect();
            let mut after = dues(&keys);
            spread(&mut after, target);
            prop_assert_eq!(after, sorted(&keys));
        }
    }

    #[test]
    fn spread_deadlines_skip_sorting() {
        let start = Instant::from_nanos(300);
        let may = |dues: &mut dyn Iterator<Item = Duration>| {
            may_pile_up(start, dues.map(|after| start.saturating_add(after)), 20_000, 750)
        };
        let each = |nanos| (0..20_000_u64).map(move |number| Duration::from_nanos(number * nanos));
        assert!(!may(&mut each(1_500_000)));
        assert!(may(&mut each(1_300_000)));
        let a_second = |leases| (0..20_000_u32).map(move |number| SECOND * (number / leases));
        assert!(!may(&mut a_second(750)), "whole seconds are a second apart");
        assert!(may(&mut a_second(751)));
        assert!(!may(&mut std::iter::empty()));
    }

    /// Spacing the delayed leases 1/750 s apart would give 4.999 s.
    #[test]
    fn delay_accumulates_above_target() {
        let keys: Vec<_> = (0..48_000).map(|n| (n / 800 * 1_000_000_000, n)).collect();
        let mut found = dues(&keys);
        spread(&mut found, 750);
        let late = found.iter().zip(&keys).map(|(due, (at, _))| due.at - Instant::from_nanos(*at));
        assert_eq!(late.max(), Some(Duration::from_secs(4)));
    }

    #[test]
    fn smoothing_saturates_at_max_instant() {
        let mut found = dues(&[(u64::MAX, 2), (u64::MAX - 1, 1), (u64::MAX, 3)]);
        spread(&mut found, 1);
        assert_eq!(found[0].at, Instant::from_nanos(u64::MAX - 1));
        assert!(found[1..].iter().all(|due| due.at == Instant::MAX));
    }

    /// By brute force: the soonest that each lease could be due in any schedule of whole ticks that is never early,
    /// keeps the order and holds no more than `target` in any second.
    fn soonest(ticks: &[usize], target: usize) -> Vec<usize> {
        let mut best = vec![usize::MAX; ticks.len()];
        try_all(ticks, target, &mut Vec::new(), &mut best);
        best
    }

    fn try_all(ticks: &[usize], target: usize, so_far: &mut Vec<usize>, best: &mut Vec<usize>) {
        let Some(due) = ticks.get(so_far.len()) else {
            for (best, at) in best.iter_mut().zip(so_far) {
                *best = *at.min(best);
            }
            return;
        };
        let latest = ticks[ticks.len() - 1] + ticks.len() * TICKS_A_SECOND;
        for at in so_far.last().unwrap_or(due).max(due).to_owned()..=latest {
            let within = so_far.iter().filter(|earlier| *earlier + TICKS_A_SECOND > at).count();
            if within < target {
                so_far.push(at);
                try_all(ticks, target, so_far, best);
                so_far.pop();
            }
        }
    }

    const TICKS_A_SECOND: usize = 3;

    /// Times and unique ranks, in any order.
    fn keys(time: impl Strategy<Value = u64>) -> impl Strategy<Value = Vec<(u64, u64)>> {
        btree_map(prop_oneof![0_u64..500, any::<u64>()], time, 0..300)
            .prop_map(|keys| keys.into_iter().map(|(rank, at)| (at, rank)).collect::<Vec<_>>())
            .prop_shuffle()
    }

    fn any_time() -> impl Strategy<Value = u64> {
        prop_oneof![4 => piled_time(), 1 => any::<u64>(), 1 => Just(u64::MAX)]
    }

    /// Generates either one of a few instants that many leases share, or any instant in the first nine seconds.
    fn piled_time() -> impl Strategy<Value = u64> {
        prop_oneof![(0_u64..4).prop_map(|second| second * 1_000_000_000), 0_u64..9_000_000_000]
    }

    fn dues(keys: &[(u64, u64)]) -> Vec<Due> {
        let due = |(slot, &(at, rank))| Due { at: Instant::from_nanos(at), rank, slot };
        (0..).zip(keys).map(due).collect()
    }

    fn sorted(keys: &[(u64, u64)]) -> Vec<Due> {
        let mut dues = dues(keys);
        dues.sort_by_key(|due| (due.at, due.rank));
        dues
    }
}
