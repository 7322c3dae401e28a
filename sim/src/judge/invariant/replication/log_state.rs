//! S5a, replicated state: a member's leases, TTLs and checkpoints are those of the log at its applied
//! index, whatever its role and clock.
//!
//! S4c, log replay: the same after it has recovered a prefix from its store and applied the rest.
//!
//! Checked while a member has few leases, and at each promotion.

use std::collections::BTreeMap;

use lessor::{LogIndex, MemberId, Ttl};

use crate::judge::invariant::{Broken, Fact, Invariant, Judgements, Property, Scene};

/// Up to which index each member has recovered.
#[derive(Debug, Default)]
pub(crate) struct LogState {
    recovered: BTreeMap<MemberId, LogIndex>,
}

impl Invariant for LogState {
    wants!(After Opened);

    fn observe(
        &mut self,
        scene: &Scene<'_>,
        fact: &Fact<'_>,
        checks: &mut Judgements,
    ) -> Result<(), Broken> {
        let records = match fact {
            Fact::Opened { stored, .. } => {
                self.recovered.insert(scene.member, stored.applied);
                return Ok(());
            }
            Fact::After { records, .. } => *records,
            _ => return Ok(()),
        };
        let recovered = self.recovered.get(&scene.member).copied().unwrap_or_default();
        let split = recovered > LogIndex(0) && scene.state.applied > recovered;
        let property = if split { Property::S4c } else { Property::S5a };
        let mut by_the_log = scene.state.leases.iter();
        let other = records.iter().find(|record| {
            by_the_log.next().is_none_or(|(id, lease)| {
                (record.id, record.ttl, record.remaining) != (*id, lease.ttl, lease.remaining)
            })
        });
        if let Some(record) = other {
            let by_the_log = scene.state.leases.get(&record.id);
            let (there, logged) = (
                in_words(record.ttl, record.remaining),
                by_the_log
                    .map_or("nothing".to_owned(), |lease| in_words(lease.ttl, lease.remaining)),
            );
            let what = format!("expected lease {} to have {logged}, got {there}", record.id);
            return Err(Broken::new(property, what).about(record.id));
        }
        if let Some((id, _)) = by_the_log.next() {
            let what = format!("expected lease {id} as in the log, but it is missing");
            return Err(Broken::new(property, what).about(*id));
        }
        checks.hold(&[property])
    }
}

fn in_words(ttl: Ttl, remaining: Option<Ttl>) -> String {
    match remaining {
        None => format!("ttl {ttl} and no checkpoint"),
        Some(left) => format!("ttl {ttl} and {left} left"),
    }
}

#[cfg(test)]
mod tests {
    use lessor::backend::Stored;
    use lessor::{LeaseRecord, Ttl};

    use super::*;
    use crate::judge::invariant::harness::{Checked, History, granted, lease};

    fn after(
        history: &mut History<LogState>,
        records: &[LeaseRecord],
    ) -> Result<Checked, Property> {
        let (deadlines, items) = (&BTreeMap::new(), &BTreeMap::new());
        let fact = Fact::After { records, deadlines, timer: false, primary: false, items };
        history.see(fact).map_err(|broken| broken.property)
    }

    #[test]
    fn canary_a_member_that_is_not_what_its_log_says_is_found() {
        let right = LeaseRecord { id: lease(7), ttl: Ttl::from_secs(10), remaining: None };
        let wrong = LeaseRecord { remaining: Some(Ttl::from_secs(3)), ..right };
        for (recovered, property) in [(0, Property::S5a), (1, Property::S4c)] {
            let mut history = History::<LogState>::default();
            let stored = Stored { applied: LogIndex(recovered), ..Stored::default() };
            let difference = Some(None);
            history.holds(Fact::Opened { stored: &stored, difference, rotten: false });
            history.log(2, granted(7, 10_000));
            assert_eq!(after(&mut history, &[right]), Ok(Checked::Holds));
            assert_eq!(after(&mut history, &[wrong]), Err(property));
            assert_eq!(after(&mut history, &[]), Err(property));
            assert_eq!(after(&mut history, &[right, right]), Err(property));
        }
    }
}
