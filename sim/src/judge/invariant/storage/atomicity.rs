//! S4, atomicity: each transaction takes the store from the log's state at one index to that at
//! another.
//!
//! S4a, durability: a success is acknowledged only once durable, and is never lost.
//!
//! S4b, recovery: a member recovers exactly the log's state at its stored index.
//!
//! S4d, corruption detection: a store with flipped bits is rejected unless its content is intact, and a member does not
//! run on an unreadable store. The other properties here need a disk without corruption.

use std::collections::{BTreeMap, BTreeSet};

use lessor::{LogIndex, MemberId};

use crate::judge::Subject;
use crate::judge::invariant::{Fact, FactCheck, Finding, Judgements, PropertyDef, Scene};

#[derive(Debug, Default)]
pub(crate) struct Atomicity {
    durable: BTreeMap<MemberId, LogIndex>,
    unreadable: BTreeSet<MemberId>,
    /// Each store's salt and applied index when it was last opened.
    salts: BTreeMap<MemberId, (u64, LogIndex)>,
}

impl FactCheck for Atomicity {
    wants!(
        DigestReported DiskReplaced ResponseSent StoreOpened StoreRejected StoreUnreadable
        TransactionDurable TransactionSubmitted
    );

    fn observe(
        &mut self,
        scene: &Scene<'_>,
        fact: &Fact<'_>,
        checks: &mut Judgements,
    ) -> Result<(), Finding> {
        if matches!(fact, Fact::StoreOpened { .. } | Fact::DiskReplaced) {
            self.unreadable.remove(&scene.member);
        }
        if let Fact::StoreOpened { stored, rotten: false, .. } = fact {
            let opened = (stored.id_salt, stored.applied);
            // A store without a salt gets one at its next commit.
            if let Some((salt, applied)) = self.salts.insert(scene.member, opened)
                && salt != stored.id_salt
                && applied < stored.applied
            {
                let what = "expected the store to keep its ID salt, but it changed".to_owned();
                return Err(Finding::new(PropertyDef::S4b, what));
            }
        }
        match fact {
            Fact::StoreUnreadable => {
                self.unreadable.insert(scene.member);
                Ok(())
            }
            Fact::DigestReported { .. } if self.unreadable.contains(&scene.member) => {
                let what =
                    "expected an unreadable store to stop the member, but it runs".to_owned();
                Err(Finding::new(PropertyDef::S4d, what))
            }
            Fact::TransactionDurable { applied } => {
                self.durable.insert(scene.member, *applied);
                Ok(())
            }
            Fact::DiskReplaced => {
                self.durable.remove(&scene.member);
                self.salts.remove(&scene.member);
                Ok(())
            }
            Fact::StoreRejected => checks.pass(&[PropertyDef::S4d]),
            Fact::StoreOpened { stored, difference, rotten: true } => {
                // Rolling back would lose committed data.
                let lost = self.durable.get(&scene.member).is_some_and(|at| stored.applied < *at);
                if lost || *difference != Some(None) {
                    let what = "expected a corrupt store to be rejected, but it opened".to_owned();
                    return Err(Finding::new(PropertyDef::S4d, what));
                }
                checks.pass(&[PropertyDef::S4d])
            }
            Fact::StoreOpened { stored, difference, rotten: false } => {
                let durable = self.durable.get(&scene.member).copied().unwrap_or_default();
                if stored.applied < durable {
                    let what = format!(
                        "expected to recover durable index {durable}, got {}",
                        stored.applied
                    );
                    return Err(
                        Finding::new(PropertyDef::S4a, what).with([Subject::Entry(durable)])
                    );
                }
                match difference {
                    None => {
                        let what = format!(
                            "expected to recover a committed index, got {}",
                            stored.applied
                        );
                        Err(Finding::new(PropertyDef::S4b, what))
                    }
                    Some(Some(difference)) => {
                        let what = format!("recovered at {}: {difference}", stored.applied);
                        Err(Finding::new(PropertyDef::S4b, what).about_difference(difference))
                    }
                    Some(None) => checks.pass(&[PropertyDef::S4b]),
                }
            }
            Fact::TransactionSubmitted { difference: Some(difference), transaction, .. }
                if !difference.is_loss() =>
            {
                let what = format!("at {}: {difference}", transaction.applied);
                Err(Finding::new(PropertyDef::S4, what).about_difference(difference))
            }
            Fact::TransactionSubmitted { .. } => checks.pass(&[PropertyDef::S4]),
            Fact::ResponseSent { speaks_of, durable, .. } if speaks_of > durable => {
                let what = format!(
                    "expected durable index {speaks_of} before the response, got {durable}"
                );
                Err(Finding::new(PropertyDef::S4a, what).with([Subject::Entry(*speaks_of)]))
            }
            Fact::ResponseSent { .. } => checks.pass(&[PropertyDef::S4a]),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use lessor::Digest;
    use lessor::backend::Stored;

    use super::*;
    use crate::judge::invariant::harness::Broken;
    use crate::judge::invariant::harness::{Checked, History, lease, transaction};
    use crate::model::Difference;

    fn opened(rotten: bool, difference: Option<Option<Difference>>) -> Result<Checked, Broken> {
        let mut history = History::<Atomicity>::default();
        history.holds(Fact::TransactionDurable { applied: LogIndex(3) });
        let stored = Stored { applied: LogIndex(3), ..Stored::default() };
        history.check(Fact::StoreOpened { stored: &stored, difference, rotten })
    }

    #[test]
    fn matching_store_passes() {
        assert_eq!(opened(false, Some(None)), Ok(Checked::Holds));
    }

    #[test]
    fn canary_partially_stored_lease() {
        let half = Difference::Item { item: "k".into(), stored: Some(lease(7)), log: None };
        let half = Some(Some(half));
        assert_eq!(opened(false, half.clone()).map_err(|b| b.property), Err(PropertyDef::S4b));
        assert_eq!(opened(true, half).map_err(|b| b.property), Err(PropertyDef::S4d));
        assert_eq!(opened(true, Some(None)), Ok(Checked::Holds));
    }

    #[test]
    fn canary_store_salt_changes() {
        let mut history = History::<Atomicity>::default();
        let mut open = |applied, id_salt| {
            let stored = Stored { applied: LogIndex(applied), id_salt, ..Stored::default() };
            let opened =
                Fact::StoreOpened { stored: &stored, difference: Some(None), rotten: false };
            history.check(opened).map_err(|broken| broken.property)
        };
        assert_eq!(open(0, 7), Ok(Checked::Holds));
        assert_eq!(open(0, 8), Ok(Checked::Holds), "nothing was committed, so it was not stored");
        assert_eq!(open(1, 8), Ok(Checked::Holds));
        assert_eq!(open(2, 9), Err(PropertyDef::S4b));
    }

    #[test]
    fn canary_store_at_uncommitted_index() {
        assert_eq!(opened(false, None).map_err(|b| b.property), Err(PropertyDef::S4b));
    }

    #[test]
    fn canary_durable_commit_lost() {
        let mut history = History::<Atomicity>::default();
        history.holds(Fact::TransactionDurable { applied: LogIndex(3) });
        let stored = Stored { applied: LogIndex(2), ..Stored::default() };
        let opened = Fact::StoreOpened { stored: &stored, difference: Some(None), rotten: false };
        assert_eq!(history.check(opened).map_err(|b| b.property), Err(PropertyDef::S4a));
    }

    #[test]
    fn canary_runs_on_unreadable_store() {
        let mut history = History::<Atomicity>::default();
        assert_eq!(history.check(Fact::StoreUnreadable), Ok(Checked::Skipped));
        let stands = || Fact::DigestReported { applied: LogIndex(0), digest: Digest::default() };
        assert_eq!(history.check(stands()).map_err(|b| b.property), Err(PropertyDef::S4d));
        history.holds(Fact::StoreOpened {
            stored: &Stored::default(),
            difference: Some(None),
            rotten: false,
        });
        assert_eq!(history.check(stands()), Ok(Checked::Skipped));
        assert_eq!(history.check(Fact::StoreUnreadable), Ok(Checked::Skipped));
        assert_eq!(history.check(Fact::DiskReplaced), Ok(Checked::Skipped));
        assert_eq!(history.check(stands()), Ok(Checked::Skipped));
    }

    #[test]
    fn canary_response_before_commit() {
        let mut history = History::<Atomicity>::default();
        let acknowledged = |speaks_of, durable| Fact::ResponseSent {
            ticket: lessor::Ticket(1),
            asked: true,
            speaks_of: LogIndex(speaks_of),
            durable: LogIndex(durable),
        };
        assert_eq!(history.check(acknowledged(4, 4)), Ok(Checked::Holds));
        assert_eq!(
            history.check(acknowledged(4, 3)).map_err(|b| b.property),
            Err(PropertyDef::S4a)
        );
    }

    #[test]
    fn canary_leftover_lease_record() {
        let mut history = History::<Atomicity>::default();
        let stored = Some((lessor::Ttl::from_secs(10), None));
        let difference = Some(Difference::Lease { id: lease(7), stored, log: None });
        let transaction = transaction(0, 1);
        let revoked = &[];
        let deletes = &[];
        let commit =
            Fact::TransactionSubmitted { transaction: &transaction, revoked, deletes, difference };
        assert_eq!(history.check(commit).map_err(|b| b.property), Err(PropertyDef::S4));
    }
}
