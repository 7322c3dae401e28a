//! S12a, duplicate commit: a store rejects a repeated transaction.
//!
//! S12b, fail-stop: after a failed commit the process commits nothing more. S4a covers its responses.
//!
//! S12c, commit order: each transaction follows the previous one.

use std::collections::{BTreeMap, BTreeSet};

use lessor::{LogIndex, MemberId};

use crate::judge::invariant::{Fact, FactCheck, Finding, Judgements, PropertyDef, Scene};

/// Each store's applied index.
#[derive(Debug, Default)]
pub(crate) struct CommitOrder {
    applied_index: BTreeMap<MemberId, LogIndex>,
    failed: BTreeSet<MemberId>,
}

impl FactCheck for CommitOrder {
    wants!(StoreOpened TransactionRepeated TransactionSubmitted WriteFailed);

    fn observe(
        &mut self,
        scene: &Scene<'_>,
        fact: &Fact<'_>,
        checks: &mut Judgements,
    ) -> Result<(), Finding> {
        if matches!(fact, Fact::TransactionSubmitted { .. }) && self.failed.contains(&scene.member)
        {
            let what = "expected a failed commit to stop the member, but it continues".to_owned();
            return Err(Finding::new(PropertyDef::S12b, what));
        }
        match fact {
            Fact::StoreOpened { stored, .. } => {
                self.applied_index.insert(scene.member, stored.applied);
                if self.failed.remove(&scene.member) {
                    return checks.pass(&[PropertyDef::S12b]);
                }
            }
            Fact::WriteFailed => {
                self.failed.insert(scene.member);
            }
            Fact::TransactionSubmitted { transaction, .. } => {
                let applied_index = self.applied_index.insert(scene.member, transaction.applied);
                let applied_index = applied_index.unwrap_or_default();
                if transaction.after != applied_index || transaction.applied <= applied_index {
                    let what = format!(
                        "expected a transaction advancing from {applied_index}, got {} to {}",
                        transaction.after, transaction.applied
                    );
                    return Err(Finding::new(PropertyDef::S12c, what));
                }
                return checks.pass(&[PropertyDef::S12c]);
            }
            Fact::TransactionRepeated { refused: true } => {
                return checks.pass(&[PropertyDef::S12a]);
            }
            Fact::TransactionRepeated { refused: false } => {
                let what = "expected a repeated transaction to fail, but it committed".to_owned();
                return Err(Finding::new(PropertyDef::S12a, what));
            }
            _ => {}
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use lessor::backend::Stored;

    use super::*;
    use crate::judge::invariant::harness::{Checked, History, transaction};

    fn commit(
        history: &mut History<CommitOrder>,
        after: u64,
        applied: u64,
    ) -> Result<Checked, PropertyDef> {
        let transaction = &transaction(after, applied);
        let revoked = &[];
        let deletes = &[];
        let commit = Fact::TransactionSubmitted { transaction, revoked, deletes, difference: None };
        history.check(commit).map_err(|broken| broken.property)
    }

    #[test]
    fn canary_transaction_out_of_order() {
        let mut history = History::<CommitOrder>::default();
        assert_eq!(commit(&mut history, 0, 2), Ok(Checked::Holds));
        assert_eq!(commit(&mut history, 2, 3), Ok(Checked::Holds));
        assert_eq!(commit(&mut history, 2, 4), Err(PropertyDef::S12c));
        assert_eq!(commit(&mut history, 4, 4), Err(PropertyDef::S12c));
    }

    #[test]
    fn canary_commit_after_failed_write() {
        let mut history = History::<CommitOrder>::default();
        history.holds(Fact::WriteFailed);
        assert_eq!(commit(&mut history, 0, 1), Err(PropertyDef::S12b));
        let stored = Stored::default();
        let opened = Fact::StoreOpened { stored: &stored, difference: Some(None), rotten: false };
        assert_eq!(history.check(opened), Ok(Checked::Holds));
        assert_eq!(commit(&mut history, 0, 1), Ok(Checked::Holds));
    }

    #[test]
    fn canary_duplicate_transaction_commits() {
        let mut history = History::<CommitOrder>::default();
        assert_eq!(history.check(Fact::TransactionRepeated { refused: true }), Ok(Checked::Holds));
        let taken = history.check(Fact::TransactionRepeated { refused: false });
        assert_eq!(taken.map_err(|broken| broken.property), Err(PropertyDef::S12a));
    }
}
