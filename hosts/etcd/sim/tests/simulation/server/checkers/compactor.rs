//! The servers' automatic compaction.

use std::time::{Duration, Instant};

use crate::server::profile::Retention;
use crate::server::property::{Property, Violation, violated};

/// Automatic compaction keeps the history that the flags ask for. `reached` has the time of each revision from 2 on.
pub(crate) fn retention(
    retention: Option<Retention>,
    reached: &[Instant],
    revision: i64,
    now: Instant,
) -> Result<(), Violation> {
    let latest = i64::try_from(reached.len()).unwrap() + 1;
    let age = usize::try_from(revision - 2).ok().and_then(|it| reached.get(it)).map(|at| now - *at);
    let is_right = match retention {
        None => false,
        Some(Retention::Revisions(count)) => revision <= latest - count,
        // Clocks drift.
        Some(Retention::Time(time)) => revision <= 1 || age.is_some_and(|it| it >= time * 99 / 100),
    };
    Property::Retention.require(is_right, || {
        format!(
            "with {retention:?}, revision {revision} of {latest} is compacted at the age of {age:?}"
        )
    })
}

#[test]
fn canary_early_compaction() {
    let start = Instant::now();
    let second = Duration::from_secs(1);
    let check = |kept, revision| {
        violated(retention(kept, &[start, start + second], revision, start + 2 * second))
    };
    let kept = [Some(Retention::Time(2 * second)), Some(Retention::Revisions(1))];
    assert_eq!(kept.map(|kept| check(kept, 2)), [None; 2]);
    assert_eq!(kept.map(|kept| check(kept, 3)), [Some(Property::Retention); 2]);
}
