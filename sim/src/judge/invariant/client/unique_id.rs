//! S2b, unique ID: a generated ID was never used before, even by a lease lost in a restore, whose
//! client may still hold it.

use std::collections::BTreeMap;

use lessor::{Command, LeaseId, LogIndex, Request, Response};

use crate::judge::invariant::{Fact, FactCheck, Finding, Judgements, PropertyDef, Scene};

/// The restore count and index of each ID's first grant.
#[derive(Debug, Default)]
pub(crate) struct UniqueId {
    granted: BTreeMap<LeaseId, (u32, LogIndex)>,
    /// The number of restores.
    log: u32,
}

impl FactCheck for UniqueId {
    wants!(EntryCommitted ResponseReceived Restored);

    fn observe(
        &mut self,
        _: &Scene<'_>,
        fact: &Fact<'_>,
        checks: &mut Judgements,
    ) -> Result<(), Finding> {
        match fact {
            Fact::Restored => self.log += 1,
            Fact::EntryCommitted { entry, applied } => {
                if let Some(proposal) = &entry.proposal
                    && let Command::Grant { id, .. } = proposal.command
                    && applied.leases.contains(&id)
                {
                    self.granted.entry(id).or_insert((self.log, entry.index));
                }
            }
            Fact::ResponseReceived {
                request: Request::Grant { id: None, .. },
                answer: Ok(Response::Granted { id, index, .. }),
                ..
            } => {
                if self.granted.get(id).is_some_and(|first| *first != (self.log, *index)) {
                    let what = format!("expected a new ID, but lease {id} existed before");
                    return Err(Finding::new(PropertyDef::S2b, what).about(Some(*id)));
                }
                return checks.pass(&[PropertyDef::S2b]);
            }
            _ => {}
        }
        Ok(())
    }

    fn outlives_the_log(&self) -> bool {
        true
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use lessor::Ttl;

    use super::*;
    use crate::judge::invariant::harness::{Checked, History, granted, lease, revoked};

    fn picked(
        history: &mut History<UniqueId>,
        id: i64,
        index: u64,
    ) -> Result<Checked, PropertyDef> {
        let ttl = Ttl::from_secs(10);
        let answer = &Ok(Response::Granted { id: lease(id), ttl, index: LogIndex(index) });
        let request = &Request::Grant { id: None, ttl };
        let answered =
            Fact::ResponseReceived { request, began: Duration::ZERO, sent: Duration::ZERO, answer };
        history.check(answered).map_err(|broken| broken.property)
    }

    #[test]
    fn canary_reused_id() {
        let mut history = History::<UniqueId>::default();
        history.log(1, granted(7, 10_000));
        assert_eq!(picked(&mut history, 7, 1), Ok(Checked::Holds));
        history.log(2, revoked(7));
        history.log(3, granted(7, 10_000));
        assert_eq!(picked(&mut history, 7, 3), Err(PropertyDef::S2b));
    }

    #[test]
    fn canary_reused_id_after_restore() {
        let mut history = History::<UniqueId>::default();
        history.log(1, granted(7, 10_000));
        history.log(2, granted(8, 10_000));
        history.holds(Fact::Restored);
        history.state().leases.clear();
        history.log(1, granted(7, 10_000));
        history.log(2, granted(8, 10_000));
        assert_eq!(picked(&mut history, 8, 2), Err(PropertyDef::S2b));
        history.log(3, granted(9, 10_000));
        assert_eq!(picked(&mut history, 9, 3), Ok(Checked::Holds));
    }
}
