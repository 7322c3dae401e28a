//! The revision with which a recovered cluster starts. The old cluster may have got further than any store shows, so
//! the revision is derived from the clock.

/// Revisions stay below this limit, because Lua's cjson prints larger numbers with rounded digits.
const LIMIT: u64 = 100_000_000_000_000;
/// The start of 2025, in microseconds since 1970. Counting from there stays below the limit until 2056.
const EPOCH: u64 = 1_735_689_600_000_000;
/// No cluster sustains 100,000 revisions a second.
const MICROS_PER_REVISION: u64 = 10;

/// Returns the least revision for a recovered store. `now` is in microseconds since 1970, and so is `index`, unless the
/// operator chose it.
pub(crate) fn after_recovery(stored: i64, index: u64, now: u64, is_alone: bool) -> i64 {
    // Of several founders the one with the highest index leads, so no other may start at a higher revision.
    let time = if is_alone || index < EPOCH { index.max(now) } else { index };
    let by_clock = match stored.unsigned_abs() {
        ..LIMIT => time.saturating_sub(EPOCH) / MICROS_PER_REVISION,
        // Release 0.1.2 has set it to the microseconds.
        _ => time,
    };
    by_clock.max(if index < LIMIT { index } else { 0 }).try_into().unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn revisions_rise_below_the_limit() {
        let now = EPOCH + 1_000_000_000_000;
        assert_eq!(after_recovery(7, now - 50, now, true), 100_000_000_000);
        assert_eq!(after_recovery(7, now - 50, now, false), 99_999_999_995);
        assert_eq!(after_recovery(7, 9, now, false), 100_000_000_000);
        assert_eq!(after_recovery(EPOCH.cast_signed(), 9, now, true), now.cast_signed());
    }

    #[test]
    fn wrong_clock() {
        assert_eq!(after_recovery(7, 5_000_000_000, 0, true), 5_000_000_000);
    }
}
