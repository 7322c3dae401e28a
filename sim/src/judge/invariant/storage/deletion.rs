//! S3, deletion safety: an item is deleted only by the revoke of its current holder.
//!
//! S3a, complete revoke: a revoke deletes all of its lease's items, in ascending order.

use crate::judge::invariant::{Fact, FactCheck, Finding, Judgements, PropertyDef, Scene};

#[derive(Debug, Default)]
pub(crate) struct Deletion;

impl FactCheck for Deletion {
    wants!(TransactionSubmitted);

    fn observe(
        &mut self,
        _: &Scene<'_>,
        fact: &Fact<'_>,
        checks: &mut Judgements,
    ) -> Result<(), Finding> {
        let Fact::TransactionSubmitted { revoked, deletes, difference, .. } = fact else {
            return Ok(());
        };
        let caused = revoked.iter().filter(|(_, items)| !items.is_empty()).map(Some);
        for (caused, deleted) in caused.chain([None]).zip(deletes.iter().map(Some).chain([None])) {
            match (caused, deleted) {
                (Some((id, items)), Some(delete)) if *id == delete.lease => {
                    if *items != delete.items {
                        let gone = delete.items.len();
                        let held = items.len();
                        let what = format!(
                            "expected lease {id}'s {held} items to be deleted in order, got \
                             a different list of {gone}"
                        );
                        return Err(Finding::new(PropertyDef::S3a, what).about(*id));
                    }
                }
                (_, Some(delete)) => {
                    let what = format!(
                        "expected lease {}'s items to stay, but they were deleted",
                        delete.lease
                    );
                    return Err(Finding::new(PropertyDef::S3, what).about(delete.lease));
                }
                (Some((id, _)), None) => {
                    let what = format!(
                        "expected the revoke of lease {id} to delete its items, but they remain"
                    );
                    return Err(Finding::new(PropertyDef::S3a, what).about(*id));
                }
                (None, None) => {}
            }
        }
        if revoked.iter().filter(|(_, items)| !items.is_empty()).count() < deletes.len() {
            return Err(Finding::new(
                PropertyDef::S3,
                "expected one range delete per revoke, got more".to_owned(),
            ));
        }
        match difference {
            Some(difference) if difference.is_loss() => {
                let broken = Finding::new(PropertyDef::S3, difference.to_string());
                Err(broken.about_difference(difference))
            }
            Some(_) | None if revoked.is_empty() => Ok(()),
            Some(_) | None => checks.pass(&[PropertyDef::S3, PropertyDef::S3a]),
        }
    }
}

#[cfg(test)]
mod tests {
    use lessor::{Item, LeaseId, RangeDelete};

    use super::*;
    use crate::judge::invariant::harness::Broken;
    use crate::judge::invariant::harness::{Checked, History, lease, transaction};
    use crate::model::Difference;

    fn commit(
        revoked: &[(LeaseId, Vec<Item>)],
        deletes: &[RangeDelete],
        difference: Option<Difference>,
    ) -> Result<Checked, Broken> {
        let transaction = transaction(0, 1);
        let deletes = deletes.iter().collect::<Vec<_>>();
        let commit = Fact::TransactionSubmitted {
            transaction: &transaction,
            revoked,
            deletes: &deletes,
            difference,
        };
        History::<Deletion>::default().check(commit)
    }

    fn items(keys: &[&str]) -> Vec<Item> {
        keys.iter().map(|key| Item::from(*key)).collect()
    }

    fn delete(id: i64, keys: &[&str]) -> RangeDelete {
        RangeDelete { lease: lease(id), items: items(keys) }
    }

    #[test]
    fn ordered_delete_passes() {
        let revoked = [(lease(7), items(&["a", "b"])), (lease(8), items(&[]))];
        assert_eq!(commit(&revoked, &[delete(7, &["a", "b"])], None), Ok(Checked::Holds));
    }

    #[test]
    fn canary_wrong_range_deletes() {
        let revoked = [(lease(7), items(&["a", "b"]))];
        let cases = [
            ("order", &revoked[..], vec![delete(7, &["b", "a"])], PropertyDef::S3a),
            ("incomplete", &revoked, vec![delete(7, &["a"])], PropertyDef::S3a),
            ("left behind", &revoked, vec![], PropertyDef::S3a),
            ("no cause", &[], vec![delete(7, &["a"])], PropertyDef::S3),
            ("another lease", &revoked, vec![delete(8, &["a", "b"])], PropertyDef::S3),
            (
                "too many",
                &revoked,
                vec![delete(7, &["a", "b"]), delete(9, &["c"])],
                PropertyDef::S3,
            ),
        ];
        for (what, revoked, deletes, property) in cases {
            let found = commit(revoked, &deletes, None).map_err(|broken| broken.property);
            assert_eq!(found, Err(property), "{what}");
        }
    }

    #[test]
    fn canary_item_lost_without_delete() {
        let lost = Difference::Item { item: "k".into(), stored: None, log: Some(lease(7)) };
        assert_eq!(commit(&[], &[], Some(lost)).map_err(|b| b.property), Err(PropertyDef::S3));
    }
}
