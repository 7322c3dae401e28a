//! The deviations and settings of docs/reference/semantics.md that the protocol could undo.

use std::time::Duration;

use lessor::epoch::describe;
use lessor::{Config, Error, Instant, LeaseId, RequestError, Ttl};

use super::alone::{Alone, SECOND, follower};

#[test]
fn proposer_raises_the_ttl() {
    let mut alone = Alone::with_config(&Config::default().with_min_ttl(SECOND));
    let id = alone.grant(None, SECOND / 2);
    let mut other = follower(8);
    for (index, entry) in (1..).zip(&alone.proposed) {
        other.apply(alone.now, index, entry).unwrap();
    }
    assert_eq!(other.lessor().lookup(id).unwrap().record.ttl, Ttl::from_secs(1));
}

#[test]
fn expiries_keep_their_order_and_rate() {
    let mut alone = Alone::with_config(&Config::default().with_revoke_rate(4.try_into().unwrap()));
    for (id, secs) in [(4, 2), (2, 3), (1, 3), (3, 3)] {
        alone.grant(LeaseId::new(id), secs * SECOND);
    }
    alone.stalled_until = Instant::from_secs(5);
    alone.read();
    for (pause, expected) in [(5 * SECOND, "expire lease 4, 1"), (SECOND / 2, "expire lease 2, 3")]
    {
        alone.pass(pause);
        let entry = describe(alone.proposed.last().unwrap()).unwrap().to_string();
        assert!(entry.ends_with(expected), "{entry}");
    }
}

#[test]
fn takeover_extends_and_spreads_deadlines() {
    let config = Config::default().with_extend(4 * SECOND).with_revoke_rate(4.try_into().unwrap());
    let mut alone = Alone::with_config(&config);
    let ids = Vec::from_iter((0..6).map(|_| alone.grant(None, 5 * SECOND)));
    alone.pass(SECOND);
    // A copy of its own takeover is a new epoch, as after a failover.
    alone.last_index += 1;
    alone.leases.apply(alone.now, alone.last_index, &alone.proposed[0]).unwrap();
    let renew = alone.renew(ids[0]);
    alone.settle();
    assert!(alone.succeeded(renew));
    let expiry = |id| alone.leases.lessor().lookup(id).unwrap().expiry.unwrap();
    assert_eq!([ids[0], ids[5]].map(expiry), [10, 11].map(Instant::from_secs));
}

#[test]
fn checkpoints_survive_a_loss_and_a_renew_resets_them() {
    let mut alone = Alone::with_config(&Config::default().with_checkpoint_interval(10 * SECOND));
    let id = alone.grant(None, 60 * SECOND);
    let remaining = |alone: &Alone| alone.leases.lessor().lookup(id).unwrap().record.remaining;
    alone.losses = 1;
    alone.pass(21 * SECOND);
    assert_eq!(remaining(&alone), Some(Ttl::from_secs(39)));
    alone.entry_time = SECOND / 10;
    let renew = alone.renew(id);
    while alone.replies[renew].is_none() {
        alone.pass(alone.entry_time);
    }
    assert_eq!((alone.succeeded(renew), remaining(&alone)), (true, None));
}

#[test]
fn clock_never_goes_back() {
    let mut alone = Alone::lead(follower(7).with_read_index(), 0);
    let id = alone.grant(None, 5 * SECOND);
    alone.losses = 1;
    alone.pass(5 * SECOND);
    // The expiry is in flight, so this renew must not count as timely.
    let renew = alone.call(|leases, _, caller| leases.renew(Instant::ZERO, id, caller));
    alone.pass(SECOND);
    assert_eq!(alone.replies[renew], Some(Err(Error::LeaseNotFound.into())));
}

#[test]
fn saturated_timeout_never_fires() {
    for (timeout, reply) in [(SECOND, Some(Err(RequestError::Unknown))), (Duration::MAX, None)] {
        let mut alone = Alone::with_config(&Config::default().with_request_timeout(timeout));
        alone.losses = usize::MAX;
        let read = alone.read();
        alone.leases.handle_timeout(Instant::MAX);
        alone.settle();
        assert_eq!(alone.replies[read], reply);
    }
}

#[test]
fn follower_has_no_deadlines_and_any_hash_key() {
    let mut alone = Alone::with_config(&Config::default().with_hash_key(7));
    let id = alone.grant(None, 5 * SECOND);
    let mut other = follower(8);
    for (index, entry) in (1..).zip(&alone.proposed) {
        other.apply(alone.now, index, entry).unwrap();
    }
    assert_eq!(other.snapshot(), alone.leases.snapshot());
    let remaining = [&alone.leases, &other].map(|it| it.lessor().remaining(alone.now, id));
    assert_eq!(remaining, [Some(5 * SECOND), None]);
}
