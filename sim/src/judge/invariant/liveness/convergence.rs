//! Checked once a majority has been healthy for long enough.
//!
//! L3, convergence: every connected member has applied every committed entry.
//!
//! L7, leader election: the majority has a primary.
//!
//! L10, start-up and shutdown: every requested start and stop has finished.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use lessor::{LogIndex, MemberId};

use crate::judge::invariant::{Broken, Fact, Invariant, Judgements, Property, Scene};

/// Each member's applied index, and each entry's commit time.
#[derive(Debug, Default)]
pub(crate) struct Convergence {
    applied_index: BTreeMap<MemberId, LogIndex>,
    agreed: VecDeque<(Duration, LogIndex)>,
}

impl Invariant for Convergence {
    wants!(Agreed Ended Stands);

    fn observe(
        &mut self,
        scene: &Scene<'_>,
        fact: &Fact<'_>,
        checks: &mut Judgements,
    ) -> Result<(), Broken> {
        match fact {
            Fact::Agreed { entry, .. } => self.agreed.push_back((scene.now, entry.index)),
            Fact::Stands { applied, .. } => {
                self.applied_index.insert(scene.member, *applied);
            }
            Fact::Ended { end } => {
                let timeout = LONG + end.latency;
                if !end.owed || scene.now < end.stable_since + timeout {
                    return Ok(());
                }
                if let Some(member) = end.unsettled.first() {
                    let what = format!(
                        "expected member {member} to finish starting or stopping, but it hangs"
                    );
                    return Err(Broken::new(Property::L10, what).of(*member));
                }
                if end.primary.is_none() {
                    return Err(Broken::new(
                        Property::L7,
                        "expected a primary in a healthy majority, found none".into(),
                    ));
                }
                let old = scene.now.saturating_sub(timeout);
                let old = self.agreed.iter().rev().find(|(at, _)| *at <= old);
                let due = old.map_or(LogIndex(0), |(_, index)| *index);
                for member in &end.connected {
                    let applied_index = self.applied_index.get(member).copied().unwrap_or_default();
                    if applied_index < due {
                        let what = format!(
                            "expected applied index {due} on member {member}, got {applied_index}"
                        );
                        return Err(Broken::new(Property::L3, what).of(*member));
                    }
                }
                return checks.hold(&[Property::L3, Property::L7, Property::L10]);
            }
            _ => {}
        }
        Ok(())
    }
}

/// Covers retransmission, two elections and a slow start.
const LONG: Duration = Duration::from_secs(30);

#[cfg(test)]
mod tests {
    use lessor::Digest;

    use super::*;
    use crate::judge::invariant::End;
    use crate::judge::invariant::harness::{Checked, History, granted};

    fn end() -> End {
        End {
            owed: true,
            primary: Some(MemberId(1)),
            connected: vec![MemberId(1), MemberId(2)],
            ..End::default()
        }
    }

    fn ended(end: &End, second_stands: u64) -> Result<Checked, Property> {
        let mut history = History::<Convergence>::default();
        history.log(1, granted(7, 10_000));
        for (member, applied_index) in [(1, 1), (2, second_stands)] {
            history.on(member);
            let applied = LogIndex(applied_index);
            history.holds(Fact::Stands { applied, digest: Digest::default() });
        }
        history.at(31_000);
        history.see(Fact::Ended { end }).map_err(|broken| broken.property)
    }

    #[test]
    fn canary_a_member_that_is_left_behind_is_found() {
        assert_eq!(ended(&end(), 1), Ok(Checked::Holds));
        assert_eq!(ended(&end(), 0), Err(Property::L3));
    }

    #[test]
    fn canary_a_group_without_a_primary_is_found_if_it_owes_one() {
        assert_eq!(ended(&End { primary: None, ..end() }, 1), Err(Property::L7));
        let end = End { primary: None, owed: false, ..end() };
        assert_eq!(ended(&end, 1), Ok(Checked::NotConcerned));
    }

    #[test]
    fn canary_a_member_that_never_ends_is_found() {
        assert_eq!(ended(&End { unsettled: vec![MemberId(2)], ..end() }, 1), Err(Property::L10));
    }
}
