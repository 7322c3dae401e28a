//! S20, host keys: the host has a key for each held item, and otherwise only keys whose deletion
//! failed. At each start, its data matches the host commands and revokes up to the stored index.
//! Needs the store `redb-keys`, or host commands.

use crate::judge::invariant::{Fact, FactCheck, Finding, Judgements, PropertyDef, Scene};

#[derive(Debug, Default)]
pub(crate) struct HostKeys;

impl FactCheck for HostKeys {
    wants!(DataCompared KeysScanned KeysWrong);

    fn observe(
        &mut self,
        _: &Scene<'_>,
        fact: &Fact<'_>,
        checks: &mut Judgements,
    ) -> Result<(), Finding> {
        match fact {
            Fact::KeysWrong { what, lease } => {
                let what = format!("expected host keys to match the leases, got: {what}");
                Err(Finding::new(PropertyDef::S20, what).about(*lease))
            }
            Fact::DataCompared { differs: true } => {
                let what =
                    "expected the host's data to match its commands and revokes, but it differs";
                Err(Finding::new(PropertyDef::S20, what.to_owned()))
            }
            Fact::DataCompared { differs: false } | Fact::KeysScanned => {
                checks.pass(&[PropertyDef::S20])
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::judge::invariant::harness::{Checked, History, lease};

    #[test]
    fn canary_host_data_differs() {
        let mut history = History::<HostKeys>::default();
        assert_eq!(history.check(Fact::DataCompared { differs: false }), Ok(Checked::Holds));
        let broken =
            history.check(Fact::DataCompared { differs: true }).map_err(|one| one.property);
        assert_eq!(broken, Err(PropertyDef::S20));
    }

    #[test]
    fn canary_host_key_missing() {
        let mut history = History::<HostKeys>::default();
        assert_eq!(history.check(Fact::KeysScanned), Ok(Checked::Holds));
        let wrong = Fact::KeysWrong { what: "key a is gone", lease: Some(lease(7)) };
        let broken = history.check(wrong).expect_err("it is wrong");
        assert_eq!((broken.property, broken.lease), (PropertyDef::S20, Some(lease(7))));
    }
}
