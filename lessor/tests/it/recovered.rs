//! A state with retired leases, from which fuzzers start.

use std::time::Duration;

use lessor::{Config, Instant, LeaseId, LeaseRecord, Lessor, RequestId, Snapshot, Ttl};

/// A lessor after an announced recovery. It has the leases 1 and 2 and that of request 1, and the first holds the item `a`.
pub(crate) fn lessor(ttl: Ttl) -> Lessor {
    let ids = [1, 2, RequestId(1).lease().get()].map(|id| LeaseId::new(id).unwrap());
    let leases = ids.map(|id| LeaseRecord { id, ttl, remaining: None }).into();
    let mut snapshot = Snapshot { leases, items: vec![("a".into(), ids[0])] };
    snapshot.announce_recovery();
    let mut lessor = Lessor::new(&Config::default().with_lock_ttl(Duration::ZERO));
    lessor.recover(Instant::ZERO, &snapshot).unwrap();
    lessor.promote(Instant::ZERO, Duration::ZERO);
    assert!(ids.iter().all(|id| lessor.is_retired(*id)));
    lessor
}
