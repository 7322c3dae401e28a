//! Recovers a cluster of one again and again, from an older copy and on a host whose clock is wrong.

use test_support::fuzz::Fuzzer;

use super::{EPOCH, MICROS_PER_REVISION, after_recovery};

const FUZZER: Fuzzer =
    Fuzzer { seeds: 100, steps: 30, situations: &["a slow clock is allowed for", "a refusal"] };
/// In microseconds.
const SECOND: u64 = 1_000_000;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Step {
    Write,
    Copy,
    Recover,
}

#[test]
fn fuzzer() {
    FUZZER.run(|case| {
        let mut time = EPOCH + 1_000_000 * SECOND;
        let mut revision = 1;
        let mut copy = revision;
        while let Some(step) = case.next(|offers| {
            offers.add(3, Step::Write);
            offers.add(1, Step::Copy);
            offers.add(2, Step::Recover);
        }) {
            // The clock is faster than the revisions.
            time += SECOND / 10;
            case.say(|| format!("{step:?}"));
            match step {
                Step::Write => revision += case.pick(&[1, 1_000]),
                Step::Copy => copy = revision,
                Step::Recover => {
                    let now = time + case.pick(&[0, 20, 40, 100, 3_600]) * SECOND;
                    let by_clock = |now: u64| ((now - EPOCH) / MICROS_PER_REVISION).cast_signed();
                    let is_far_ahead = copy > by_clock(now + 60 * SECOND);
                    let result = after_recovery(copy, now, now, true, 0);
                    assert_eq!(result.is_err(), is_far_ahead, "whether {copy} is refused at {now}");
                    case.reach(
                        "a slow clock is allowed for",
                        !is_far_ahead && copy > by_clock(now),
                    );
                    case.reach("a refusal", is_far_ahead);
                    let advised = || after_recovery(copy, now, now, true, copy + 1_000_000_000);
                    let next = result.or_else(|_| advised()).unwrap();
                    assert!(
                        next > revision,
                        "expected a revision above {revision}, but got {next}"
                    );
                    revision = next;
                    // A copy from before a fast clock shows nothing of that clock.
                    copy = next;
                }
            }
        }
    });
}
