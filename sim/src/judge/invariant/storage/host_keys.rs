//! S20, host keys: the host has a key for each held item, and otherwise only keys whose deletion
//! failed. At each start, its data matches the host commands and revokes up to the stored index.
//!
//! L11, deletion retry: failed deletions eventually succeed. Needs a healthy majority, and steady
//! clocks because a backward step delays the retry.
//!
//! Both need the store `redb-keys`; for S20, host commands suffice.

use std::collections::BTreeSet;

use lessor::MemberId;

use crate::judge::invariant::{Broken, Fact, Invariant, Judgements, Property, Scene};

/// The members whose host has keys.
#[derive(Debug, Default)]
pub(crate) struct HostKeys(BTreeSet<MemberId>);

impl Invariant for HostKeys {
    wants!(DataCompared Ended KeysLeft KeysWrong);

    fn observe(
        &mut self,
        scene: &Scene<'_>,
        fact: &Fact<'_>,
        checks: &mut Judgements,
    ) -> Result<(), Broken> {
        match fact {
            Fact::KeysWrong { what, lease } => {
                let what = format!("expected host keys to match the leases, got: {what}");
                Err(Broken::new(Property::S20, what).about(*lease))
            }
            Fact::DataCompared { differs: true } => {
                let what =
                    "expected the host's data to match its commands and revokes, but it differs";
                Err(Broken::new(Property::S20, what.to_owned()))
            }
            Fact::DataCompared { differs: false } => checks.hold(&[Property::S20]),
            Fact::KeysLeft { overdue } => {
                self.0.insert(scene.member);
                if *overdue && scene.clocks_steady {
                    return Err(stay(scene.member));
                }
                checks.hold(&[Property::S20])
            }
            Fact::Ended { end } if end.owed && scene.clocks_steady && !self.0.is_empty() => {
                match end.with_old_keys {
                    Some(member) => Err(stay(member)),
                    None => checks.hold(&[Property::L11]),
                }
            }
            _ => Ok(()),
        }
    }
}

fn stay(member: MemberId) -> Broken {
    let what = "expected a retry to delete the keys of revoked leases, but they remain";
    Broken::new(Property::L11, what.to_owned()).of(member)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::judge::invariant::End;
    use crate::judge::invariant::harness::{Checked, History, lease};

    #[test]
    fn canary_data_that_no_command_has_made_is_found() {
        let mut history = History::<HostKeys>::default();
        assert_eq!(history.see(Fact::DataCompared { differs: false }), Ok(Checked::Holds));
        let broken = history.see(Fact::DataCompared { differs: true }).map_err(|one| one.property);
        assert_eq!(broken, Err(Property::S20));
    }

    #[test]
    fn canary_a_key_that_goes_before_its_lease_is_found() {
        let mut history = History::<HostKeys>::default();
        assert_eq!(history.see(Fact::KeysLeft { overdue: false }), Ok(Checked::Holds));
        let wrong = Fact::KeysWrong { what: "key a is gone", lease: Some(lease(7)) };
        let broken = history.see(wrong).expect_err("it is wrong");
        assert_eq!((broken.property, broken.lease), (Property::S20, Some(lease(7))));
    }

    #[test]
    fn canary_keys_that_stay_for_ever_are_found() {
        for (with_old_keys, property) in [(None, None), (Some(MemberId(2)), Some(Property::L11))] {
            let mut history = History::<HostKeys>::default();
            history.holds(Fact::KeysLeft { overdue: false });
            let end = &End { owed: true, with_old_keys, ..End::default() };
            assert_eq!(history.see(Fact::Ended { end }).err().map(|b| b.property), property);
            let left = history.see(Fact::KeysLeft { overdue: with_old_keys.is_some() });
            assert_eq!(left.err().map(|b| b.property), property);
        }
        // A backward clock step delays the retry by as much.
        let mut history = History::<HostKeys>::default();
        history.clocks_hold = false;
        assert_eq!(history.see(Fact::KeysLeft { overdue: true }), Ok(Checked::Holds));
    }
}
