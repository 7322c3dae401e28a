//! Logs that stall, lose messages or take long for an entry.

use std::time::Duration;

use lessor::epoch::{EpochLessor, MAX_ENTRY_BYTES};
use lessor::{Config, Error, Instant, LeaseId, RequestError, Ttl};

use super::alone::{Alone, SECOND, follower};

const MILLISECOND: Duration = Duration::from_millis(1);

fn with_and_without_read_index() -> [Alone; 2] {
    [follower(7), follower(7).with_read_index()].map(|leases| Alone::lead(leases, 0))
}

#[test]
fn timely_renews_outlast_a_stall() {
    for mut alone in with_and_without_read_index() {
        let ids = Vec::from_iter((0..100).map(|_| alone.grant(None, 5 * SECOND)));
        alone.pass(SECOND);
        alone.stalled_until = alone.now + 6 * SECOND;
        let renews = Vec::from_iter(ids.iter().map(|id| alone.renew(*id)));
        // The TTL starts again when the renew is answered.
        alone.pass(11 * SECOND - MILLISECOND);
        assert!(renews.iter().all(|renew| alone.succeeded(*renew)));
        assert_eq!(alone.leases.lessor().len(), 100);
        alone.pass(MILLISECOND);
        assert!(alone.leases.lessor().is_empty());
    }
}

#[test]
fn late_renew_keeps_no_lease() {
    for (arrival, is_kept) in [(5 * SECOND - MILLISECOND, true), (5 * SECOND, false)] {
        for mut alone in with_and_without_read_index() {
            let id = alone.grant(None, 5 * SECOND);
            alone.stalled_until = Instant::from_secs(6);
            // With a batch in flight, the expiry cannot be proposed before the renew arrives.
            alone.revoke(LeaseId::new(1).unwrap());
            alone.pass(arrival);
            let renew = alone.renew(id);
            alone.pass(2 * SECOND);
            assert_eq!(alone.has(id), is_kept);
            assert_eq!(alone.replies[renew] == Some(Err(Error::LeaseNotFound.into())), !is_kept);
        }
    }
}

#[test]
fn renew_that_times_out_keeps_no_lease() {
    let mut alone = Alone::lead(follower(7).with_read_index(), 0);
    let id = alone.grant(None, 5 * SECOND);
    alone.losses = usize::MAX;
    let renew = alone.renew(id);
    alone.pass(7 * SECOND - MILLISECOND);
    assert_eq!(alone.proposed.len(), 2, "the expiry is proposed while the renew is pending");
    alone.losses = 0;
    alone.pass(MILLISECOND);
    assert_eq!((alone.has(id), &alone.replies[renew]), (false, &Some(Err(RequestError::Unknown))));
}

#[test]
fn client_that_keeps_trying_outlasts_a_long_stall() {
    let mut alone = Alone::new();
    let id = alone.grant(None, 5 * SECOND);
    alone.stalled_until = Instant::from_secs(30);
    for _ in 0..20 {
        alone.renew(id);
        alone.pass(2 * SECOND);
    }
    assert!(alone.has(id));
}

#[test]
fn each_read_index_attempt_has_a_new_context() {
    for answered in 0..2 {
        let mut alone = Alone::lead(follower(7).with_read_index(), 0);
        alone.losses = usize::MAX;
        let earlier = alone.read();
        alone.pass(SECOND);
        let later = alone.read();
        assert!(matches!(alone.contexts[..], [first, second] if first != second));
        for attempt in [answered, 0, 1] {
            alone.leases.handle_read_index(alone.now, alone.contexts[attempt], alone.last_index);
            alone.settle();
            assert!(alone.succeeded(earlier) && !alone.succeeded(later));
        }
    }
}

#[test]
fn repeats_do_not_pile_up_in_a_slow_log() {
    let mut alone = Alone::lead(EpochLessor::new(&Config::default(), 150 * MILLISECOND, 7), 0);
    let id = alone.grant(None, 60 * SECOND);
    alone.entry_time = 200 * MILLISECOND;
    for tick in 1..600 {
        let renew = alone.renew(id);
        alone.pass(100 * MILLISECOND);
        assert!(tick < 15 || alone.succeeded(renew - 14), "renew {tick} takes over 1.5 s");
    }
}

#[test]
fn one_loss_costs_one_timeout() {
    for mut alone in with_and_without_read_index() {
        // The pauses of an earlier outage do not carry over.
        for (losses, secs) in [(3, 1 + 2 + 2), (1, 1)] {
            alone.losses = losses;
            let read = alone.read();
            alone.pass(secs * SECOND - MILLISECOND);
            assert_eq!(alone.replies[read], None);
            alone.pass(MILLISECOND);
            assert!(alone.succeeded(read));
        }
    }
}

#[test]
fn takeovers_back_off_until_the_hint_changes() {
    let mut leases = EpochLessor::<()>::new(&Config::default(), 100 * MILLISECOND, 7);
    let mut sent = Vec::new();
    for millis in (0..4_000).step_by(100) {
        leases.set_leader(Instant::from_millis(millis), millis != 3_500);
        sent.extend(leases.poll_output().map(|_| millis));
    }
    assert_eq!(sent, [0, 100, 300, 700, 1_500, 3_100, 3_600, 3_700, 3_900]);
}

#[test]
fn renews_take_no_room_in_a_batch() {
    let mut alone = Alone::new();
    let id = alone.grant(None, 60 * SECOND);
    alone.entry_time = 250 * MILLISECOND;
    let renews = Vec::from_iter((0..20_000).map(|_| alone.renew(id)));
    alone.pass(2 * alone.entry_time);
    assert!(renews.iter().all(|renew| alone.succeeded(*renew)));
}

#[test]
fn fullest_entry_is_within_the_bound() {
    const COUNT: i64 = 12_000;
    let rate = 100_000.try_into().unwrap();
    let mut alone = Alone::with_config(&Config::default().with_revoke_rate(rate));
    let grant = |alone: &mut Alone, number, ttl| {
        alone.call(|leases, now, caller| {
            leases.grant(now, LeaseId::new(i64::MIN + number), ttl, caller);
        })
    };
    for number in 0..2 * COUNT {
        grant(&mut alone, number, if number < COUNT { Ttl::MAX } else { Ttl::from_secs(300) });
    }
    alone.pass(299 * SECOND);
    alone.stalled_until = Instant::from_secs(301);
    for number in 0..COUNT {
        grant(&mut alone, number, Ttl::from_millis(u64::MAX));
    }
    alone.pass(2 * SECOND);
    let longest = alone.proposed.iter().map(Vec::len).max().unwrap();
    assert!((MAX_ENTRY_BYTES - 200..=MAX_ENTRY_BYTES).contains(&longest), "{longest} bytes");
    assert!(serde_json::to_vec(&vec![u8::MAX; MAX_ENTRY_BYTES]).unwrap().len() < 1 << 20);
    let leases = alone.leases.lessor().snapshot().leases;
    assert_eq!(leases.len(), 12_000);
    assert!(leases.iter().all(|lease| lease.remaining.is_some()));
}

#[test]
fn resets_do_not_pile_up_in_an_outage() {
    for mut alone in with_and_without_read_index() {
        let ids = Vec::from_iter((0..10).map(|_| alone.grant(None, 7_200 * SECOND)));
        alone.pass(300 * SECOND);
        // This write blocks the batches for 20 minutes, and ReadIndex rounds still succeed.
        alone.losses = usize::MAX;
        alone.revoke(LeaseId::new(1).unwrap());
        for _ in 0..150 {
            alone.losses = 0;
            ids.iter().for_each(|id| _ = alone.renew(*id));
            alone.losses = usize::MAX;
            alone.pass(8 * SECOND);
        }
        alone.losses = 0;
        // The second renew follows a new checkpoint, and must not wait for the resets that were dropped.
        for pause in [2 * SECOND, 700 * SECOND] {
            alone.pass(pause);
            let renew = alone.renew(ids[0]);
            alone.settle();
            assert!(alone.succeeded(renew));
        }
        assert!(alone.proposed.iter().all(|entry| entry.len() < 200));
    }
}
