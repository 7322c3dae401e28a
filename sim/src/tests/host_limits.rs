//! Hosts that need some number of members, and hosts that exit.

use std::collections::BTreeSet;

use super::shrink;
use crate::campaign::fingerprint;
use crate::host::{Guarantees, Host, HostError, Seat, Testbed};
use crate::scenario::Script;

/// Exits at once, with this error.
#[derive(Default)]
struct Exits {
    error: &'static str,
    opens_store: bool,
    guarantees: Guarantees,
}

impl Host for Exits {
    async fn run(&self, seat: Seat) -> Result<(), HostError> {
        if self.opens_store {
            seat.open_backend().await?;
        }
        Err(self.error.into())
    }

    fn guarantees(&self) -> Guarantees {
        self.guarantees
    }
}

fn testbed(members: impl std::ops::RangeBounds<u8>) -> Testbed {
    let guarantees = Guarantees::default().with_members(members);
    Testbed::new().host("own", Exits { guarantees, ..Exits::default() })
}

fn scenario(members: u8) -> Script {
    let text = format!(
        "schema = 2\nhost = 'own'\nstore = 'journal'\nduration = '1s'\nmembers = {members}"
    );
    Script::from_toml("x.toml", &text).expect("it is valid")
}

#[test]
fn seeds_respect_members() {
    let sizes =
        |testbed: Testbed| BTreeSet::from_iter((0..60).map(|seed| testbed.scenario(seed).members));
    assert_eq!(sizes(testbed(2..4)), [2, 3].into());
    assert_eq!(sizes(testbed(6..=6)), [6].into());
    assert_eq!(sizes(testbed(..=2).with_log("raft").unwrap()), [1, 2].into());
}

#[test]
fn files_respect_members() {
    let error =
        |members| testbed(2..=3).validate(&scenario(members)).err().map(|it| it.to_string());
    assert_eq!([error(2), error(3)], [None, None]);
    assert!(error(1).unwrap().ends_with("needs at least 2; set members = 2"));
    assert!(error(4).unwrap().ends_with("allows at most 3; set members = 3"));
}

#[test]
fn shrinking_respects_members() {
    assert_eq!(shrink(&testbed(4..), &scenario(7), "S43").members, 4);
}

#[test]
#[should_panic(expected = "a size from 1 to 7")]
fn impossible_members() {
    testbed(8..);
}

#[test]
fn each_exit_reason_has_a_fingerprint() {
    for (opens_store, prefix) in [(false, "S43-exit-"), (true, "S4b-exit-")] {
        let of = |error| {
            let host = Exits { error, opens_store, ..Exits::default() };
            fingerprint(&Testbed::new().host("own", host).replay(&scenario(1)))
        };
        let first = of("entry 7 of [1, 2] has digest 09af33c1 after 1.5s");
        assert!(first.starts_with(prefix), "{first}");
        assert_eq!(first, of("entry -1204 of [3] has digest fabcdeed after 20ms"));
        assert_ne!(first, of("entry 7 of [1, 2] is missing"));
    }
}
