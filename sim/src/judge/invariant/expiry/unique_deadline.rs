//! S8, unique deadline: a primary has exactly one deadline per lease, items and leases agree, and
//! no proposal checkpoints a lease twice.
//!
//! S6a, no follower deadlines: only a primary has deadlines.
//!
//! Deadlines are checked while a member has few leases; proposals always.

use std::collections::BTreeSet;

use lessor::{Command, Entry};

use crate::judge::invariant::{Broken, Fact, Invariant, Judgements, Property, Scene};

#[derive(Debug, Default)]
pub(crate) struct UniqueDeadline;

impl Invariant for UniqueDeadline {
    wants!(After Agreed);

    fn observe(
        &mut self,
        scene: &Scene<'_>,
        fact: &Fact<'_>,
        checks: &mut Judgements,
    ) -> Result<(), Broken> {
        let (deadlines, timer, primary, items) = match fact {
            Fact::Agreed { entry, .. } => return no_two_checkpoints(entry),
            Fact::After { deadlines, timer, primary, items, .. } => {
                (deadlines, timer, primary, items)
            }
            _ => return Ok(()),
        };
        if !scene.state.leases.keys().eq(deadlines.keys())
            && let Some(id) = scene.state.leases.keys().find(|id| !deadlines.contains_key(id))
        {
            let what = format!("expected lease {id} as in the log, but it is missing");
            return Err(Broken::new(Property::S8, what).about(*id));
        }
        if deadlines.len() != scene.state.leases.len() {
            let what = "expected only the log's leases, found more".to_owned();
            return Err(Broken::new(Property::S8, what));
        }
        if **items != scene.state.holders {
            return Err(Broken::new(
                Property::S8,
                "expected the log's item holders, found others".to_owned(),
            ));
        }
        for (id, deadline) in *deadlines {
            if *primary && deadline.is_none() {
                let what = format!("expected a deadline for lease {id} on the primary, found none");
                return Err(Broken::new(Property::S8, what).about(*id));
            }
            if !*primary && deadline.is_some() {
                let what = format!("expected no deadline on a non-primary, but lease {id} has one");
                return Err(Broken::new(Property::S6a, what).about(*id));
            }
        }
        if !*primary && *timer {
            let what = "expected no lease timer on a non-primary, found one".to_owned();
            return Err(Broken::new(Property::S6a, what));
        }
        checks.hold(&[Property::S8, Property::S6a])
    }
}

fn no_two_checkpoints(entry: &Entry) -> Result<(), Broken> {
    let command = entry.proposal.as_ref().map(|proposal| &proposal.command);
    let Some(Command::Checkpoint { checkpoints }) = command else { return Ok(()) };
    let mut leases = BTreeSet::new();
    if let Some(twice) = checkpoints.iter().find(|checkpoint| !leases.insert(checkpoint.id)) {
        let what = format!("expected one checkpoint of lease {} per proposal, got two", twice.id);
        return Err(Broken::new(Property::S8, what).about(twice.id));
    }
    // Not counted, or S8 would seem covered in a run that never inspected a member.
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use lessor::{Checkpoint, Instant, Item, LeaseId};

    use super::*;
    use crate::judge::invariant::harness::{Checked, History, entry, granted, lease};
    use crate::model::Applied;

    fn after(
        deadlines: &BTreeMap<LeaseId, Option<Instant>>,
        primary: bool,
        timer: bool,
        items: &BTreeMap<Item, LeaseId>,
    ) -> Result<Checked, Property> {
        let mut history = History::<UniqueDeadline>::default();
        history.log(1, granted(7, 10_000));
        let fact = Fact::After { records: &[], deadlines, timer, primary, items };
        history.see(fact).map_err(|broken| broken.property)
    }

    #[test]
    fn canary_a_lease_without_a_deadline_and_a_deadline_without_a_term_are_found() {
        let none = BTreeMap::new();
        let (with, without) = (Some(Instant::from_secs(9)), None);
        let of = |deadline| BTreeMap::from([(lease(7), deadline)]);
        assert_eq!(after(&of(with), true, true, &none), Ok(Checked::Holds));
        assert_eq!(after(&of(without), false, false, &none), Ok(Checked::Holds));
        assert_eq!(after(&of(without), true, true, &none), Err(Property::S8));
        assert_eq!(after(&of(with), false, false, &none), Err(Property::S6a));
        assert_eq!(after(&of(without), false, true, &none), Err(Property::S6a));
        assert_eq!(after(&BTreeMap::new(), true, true, &none), Err(Property::S8));
        let stray = BTreeMap::from([("k".into(), lease(7))]);
        assert_eq!(after(&of(with), true, true, &stray), Err(Property::S8));
    }

    #[test]
    fn canary_two_checkpoints_of_a_lease_in_one_proposal_are_found() {
        let propose = |ids: &[i64]| {
            let checkpoints = ids.iter().map(|id| Checkpoint { id: lease(*id), remaining: None });
            let command = Command::Checkpoint { checkpoints: checkpoints.collect() };
            let mut history = History::<UniqueDeadline>::default();
            history.see(Fact::Agreed { entry: &entry(1, command), applied: &Applied::default() })
        };
        assert_eq!(propose(&[7, 8]), Ok(Checked::NotConcerned));
        assert_eq!(propose(&[7, 8, 7]).map_err(|broken| broken.property), Err(Property::S8));
    }
}
