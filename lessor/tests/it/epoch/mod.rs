//! `EpochLessor`. The fuzzer checks its promises, and these tests what it costs the log.

use lessor::epoch::Output;
use lessor::{Instant, LeaseId, Ttl};

use self::alone::{Alone, SECOND, follower};

mod alone;
mod backups;
mod formats;
mod fuzzer;
mod history;
mod load;
mod member;
mod rows;
mod semantics;
mod slow_log;
mod storage;

#[test]
fn concurrent_calls_share_entries() {
    let mut alone = Alone::new();
    assert_eq!((alone.proposed.len(), alone.leases.poll_timeout()), (1, None));
    let ids = || (1..=1_000).filter_map(LeaseId::new);
    for id in ids() {
        alone.call(|leases, now, caller| leases.grant(now, Some(id), Ttl::MIN, caller));
    }
    alone.settle();
    assert_eq!(alone.proposed.len(), 3);
    ids().for_each(|id| _ = alone.renew(id));
    alone.settle();
    assert!((0..2_000).all(|call| alone.succeeded(call)));
    assert_eq!(alone.proposed.len(), 5);
    alone.pass(60 * SECOND);
    assert_eq!((alone.leases.lessor().len(), alone.proposed.len()), (0, 7));
    assert_eq!(alone.leases.poll_timeout(), None);
}

#[test]
fn deposed_primary_gives_its_hint_time_to_change() {
    let now = Instant::from_secs(9);
    let mut successor = follower(8);
    successor.set_leader(now, true);
    let Some(Output::Propose(takeover)) = successor.poll_output() else { panic!("no takeover") };
    let mut deposed = Alone::new().leases;
    deposed.apply(now, 2, &takeover).unwrap();
    assert!(deposed.poll_output().is_none());
    deposed.handle_timeout(now + SECOND);
    assert!(matches!(deposed.poll_output(), Some(Output::Propose(_))));
}
