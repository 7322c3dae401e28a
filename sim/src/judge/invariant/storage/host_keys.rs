//! S20, a key lives as long as its lease: the host of a member has a key for each item that a lease holds, and
//! otherwise only those that it refused to delete and still owes. What it keeps by commands in the log is at each start
//! what they and the ends of leases have made of it, up to the index of the store. L11, old keys go: what the host did not delete
//! is deleted once it can be.
//!
//! L11 needs a core that is well, and clocks that are steady: the next attempt comes when the member's clock shows its
//! time, so one that steps back puts it off. Both need a host with keys: the store `redb-keys`, or for S20 steps with
//! commands of the host.

use std::collections::BTreeSet;

use lessor::MemberId;

use crate::judge::invariant::{Broken, Fact, Invariant, Judgements, Property, Scene};

/// The members whose host has keys.
#[derive(Debug, Default)]
pub(crate) struct HostKeys(BTreeSet<MemberId>);

impl Invariant for HostKeys {
    fn observe(
        &mut self,
        scene: &Scene<'_>,
        fact: &Fact<'_>,
        judged: &mut Judgements,
    ) -> Result<(), Broken> {
        match fact {
            Fact::KeysWrong { what, lease } => {
                Err(Broken::new(Property::S20, (*what).to_owned()).about(*lease))
            }
            Fact::DataCompared { differs: true } => {
                let what = "the host has other data than its commands and the ends of leases make";
                Err(Broken::new(Property::S20, what.to_owned()))
            }
            Fact::DataCompared { differs: false } => judged.hold(&[Property::S20]),
            Fact::KeysLeft { overdue } => {
                self.0.insert(scene.member);
                if *overdue && scene.clocks_steady {
                    return Err(stay(scene.member));
                }
                judged.hold(&[Property::S20])
            }
            Fact::Ended { end } if end.owed && scene.clocks_steady && !self.0.is_empty() => {
                match end.with_old_keys {
                    Some(member) => Err(stay(member)),
                    None => judged.hold(&[Property::L11]),
                }
            }
            _ => Ok(()),
        }
    }
}

fn stay(member: MemberId) -> Broken {
    let what = "the host has keys of ended leases long after it could delete them";
    Broken::new(Property::L11, what.to_owned()).of(member)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::judge::invariant::End;
    use crate::judge::invariant::harness::{History, Judged, lease};

    #[test]
    fn canary_data_that_no_command_has_made_is_found() {
        let mut history = History::<HostKeys>::default();
        assert_eq!(history.see(Fact::DataCompared { differs: false }), Ok(Judged::Holds));
        let broken = history.see(Fact::DataCompared { differs: true }).map_err(|one| one.property);
        assert_eq!(broken, Err(Property::S20));
    }

    #[test]
    fn canary_a_key_that_goes_before_its_lease_is_found() {
        let mut history = History::<HostKeys>::default();
        assert_eq!(history.see(Fact::KeysLeft { overdue: false }), Ok(Judged::Holds));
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
        // Seed 1292: the clock of a member went back by 28 s, and its next attempt came as much later.
        let mut history = History::<HostKeys>::default();
        history.clocks_hold = false;
        assert_eq!(history.see(Fact::KeysLeft { overdue: true }), Ok(Judged::Holds));
    }
}
