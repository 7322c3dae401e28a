//! The snapshots that a member must refuse, in any state of the fuzzer.

use lessor::{Instant, LeaseId, LeaseRecord, Member, SnapshotError, Ttl};
use lessor_spec::harness::FakeLog;
use test_support::fuzz::Case;

/// Gives an inconsistent snapshot to a copy of a running member. It must step down, and keep its state.
pub(crate) fn assert_rejects_corrupt<A>(case: &Case<A>, original: &Member, log: &FakeLog) {
    let mut state = log.snapshot(log.last_index().next());
    let id = LeaseId::new(9).unwrap();
    let record = LeaseRecord { id, ttl: Ttl::MIN, remaining: None };
    let too_long = LeaseRecord { ttl: Ttl::from_millis(Ttl::MAX.as_millis() + 1), ..record };
    let overdrawn = LeaseRecord { remaining: Some(Ttl::MAX), ..record };
    let (leases, items, expected) = match case.below(5) {
        0 => (vec![record; 2], 0, SnapshotError::LeaseTwice(id)),
        1 => (vec![case.pick(&[too_long, overdrawn])], 0, SnapshotError::TtlOutOfRange(id)),
        2 => (Vec::new(), 1, SnapshotError::UnknownHolder(id)),
        3 => {
            state.snapshot.announce_recovery();
            (Vec::new(), 0, SnapshotError::Announced)
        }
        _ => (vec![record], 2, SnapshotError::ItemTwice(id)),
    };
    state.snapshot.leases.extend(leases);
    state.snapshot.items.extend(vec![("z".into(), id); items]);

    let mut member = original.clone();
    let error = member.handle_installed(Instant::ZERO, &state).err();
    assert!(
        error == Some(expected),
        "a corrupt snapshot is {}; expected the error \"{expected}\"",
        error.map_or("accepted".to_owned(), |error| format!("refused with \"{error}\""))
    );
    member.check();
    if let Some(term) = member.term() {
        panic!("the member leads term {term} after a corrupt snapshot; expected it to step down");
    }
    let kept = (!original.lessor().is_applying()).then(|| log.snapshot(original.applied()));
    assert!(
        member.state() == kept && member.lessor().digest() == original.lessor().digest(),
        "a corrupt snapshot has changed the state to {} leases at {}; expected the log's {} at {}",
        member.lessor().len(),
        member.applied(),
        original.lessor().len(),
        original.applied()
    );
}
