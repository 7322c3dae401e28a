//! The revision with which a recovered cluster starts. The old cluster may have got further than any store shows, so
//! the revision is derived from the clock.

use lessor::internal::MAX_CLOCK_SKEW_MICROS;

#[cfg(test)]
mod fuzzer;

/// Revisions stay below this limit, because Lua's cjson prints larger numbers with rounded digits.
const LIMIT: u64 = 100_000_000_000_000;
/// The start of 2025, in microseconds since 1970. Counting from there stays below the limit until 2056.
const EPOCH: u64 = 1_735_689_600_000_000;
/// No cluster sustains 100,000 revisions a second.
const MICROS_PER_REVISION: u64 = 10;

/// Returns the least revision for a recovered store, or why revisions would repeat. `now` is in
/// microseconds since 1970, and so is `index`, unless the operator chose it. `least` is
/// `--min-revision`.
pub(crate) fn after_recovery(
    stored: i64,
    index: u64,
    now: u64,
    is_alone: bool,
    least: i64,
) -> Result<i64, String> {
    // Of several founders the one with the highest index leads, so no other may start at a higher revision.
    let time = if is_alone || index < EPOCH { index.max(now) } else { index };
    let revision_at = |time: u64| {
        let by_clock = match stored.unsigned_abs() {
            ..LIMIT => time.saturating_sub(EPOCH) / MICROS_PER_REVISION,
            // Release 0.1.2 has set it to the microseconds.
            _ => time,
        };
        let revision = by_clock.max(if index < LIMIT { index } else { 0 });
        revision.try_into().unwrap_or(i64::MAX).max(least)
    };
    let revision = revision_at(time);
    let by_fastest_clock = revision_at(time + MAX_CLOCK_SKEW_MICROS);
    if stored > by_fastest_clock {
        return Err(format!(
            "revisions would repeat, because the store's revision {stored} is ahead of {revision}, which the clock or --min-revision gives; \
            correct this host's clock, or give every recovered member one --min-revision that was never reached, such as {} at the first \
            recovery of this copy",
            stored.saturating_add(1_000_000_000)
        ));
    }
    Ok(if is_alone && stored >= revision { by_fastest_clock } else { revision })
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: u64 = EPOCH + 1_000_000_000_000;
    const BY_CLOCK: i64 = 100_000_000_000;

    #[test]
    fn revisions_rise_below_the_limit() {
        assert_eq!(after_recovery(7, NOW - 50, NOW, true, 0), Ok(BY_CLOCK));
        assert_eq!(after_recovery(7, NOW - 50, NOW, false, 0), Ok(BY_CLOCK - 5));
        assert_eq!(after_recovery(7, 9, NOW, false, 0), Ok(BY_CLOCK));
        assert_eq!(after_recovery(EPOCH.cast_signed(), 9, NOW, true, 0), Ok(NOW.cast_signed()));
    }

    #[test]
    fn wrong_clock() {
        assert_eq!(after_recovery(7, 5_000_000_000, 0, true, 0), Ok(5_000_000_000));
    }

    #[test]
    fn revision_ahead_of_the_clock() {
        let ahead = |seconds: i64| BY_CLOCK + seconds * 100_000;
        assert_eq!(after_recovery(ahead(5), NOW, NOW, true, 0), Ok(ahead(60)));
        assert_eq!(after_recovery(ahead(5), NOW, NOW, false, 0), Ok(BY_CLOCK));
        for is_alone in [true, false] {
            let recover = |least| after_recovery(ahead(61), NOW, NOW, is_alone, least);
            assert!(recover(0).is_err() && recover(ahead(61) - 1).is_err());
            assert_eq!(recover(ahead(62)), Ok(ahead(62)));
        }
    }
}
