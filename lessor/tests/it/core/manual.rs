//! The methods of `ManualLessor` that its doctest leaves out.

use std::time::Duration;

use lessor::testing::ManualLessor;
use lessor::{Error, Instant, Item, LeaseId};

const SECOND: Duration = Duration::from_secs(1);

#[test]
fn failover_extends_lease() {
    let mut lessor = ManualLessor::new();
    let id = LeaseId::new(7).unwrap();
    lessor.grant(id, 10 * SECOND).unwrap();
    lessor.demote();
    lessor.advance(20 * SECOND);
    assert_eq!(lessor.now(), Instant::from_secs(20));
    assert_eq!(lessor.remaining(id), None);
    let ticket = lessor.renew(id);
    assert_eq!(lessor.answer(ticket), Some(Err(Error::NotPrimary)));
    lessor.promote(SECOND);
    assert_eq!(lessor.remaining(id), Some(11 * SECOND));
}

#[test]
fn claim_needs_free_item() {
    let mut lessor = ManualLessor::new();
    let holder = LeaseId::new(1).unwrap();
    let contender = LeaseId::new(2).unwrap();
    lessor.grant(holder, SECOND).unwrap();
    lessor.grant(contender, SECOND).unwrap();
    lessor.claim(holder, ["a"]).unwrap();
    assert_eq!(lessor.claim(contender, ["a"]), Err(Error::ItemHeld(holder)));
    lessor.detach(holder, ["a"]).unwrap();
    lessor.claim(contender, ["a"]).unwrap();
    assert_eq!(lessor.lessor().lease_of(&Item::from("a")), Some(contender));
}
