//! The bytes of entries, snapshots and headers.

use lessor::epoch::{FormatError, describe, for_new_log};
use lessor::{Instant, LeaseId, Ttl};

use super::alone::{Alone, SECOND, follower};
use super::rows::Rows;

/// A log of 0.1.8 with each kind of command, and its snapshot.
fn sample() -> (Vec<Vec<u8>>, Vec<u8>) {
    serde_json::from_str(include_str!("../../fixtures/epoch-1.json")).unwrap()
}

#[test]
fn format_1_is_read() {
    let (log, snapshot) = sample();
    let mut replayed = follower(7);
    for (index, entry) in (1..).zip(log) {
        replayed.apply(Instant::ZERO, index, &entry).unwrap();
    }
    replayed.attach("key", LeaseId::new(2).unwrap()).unwrap();
    let mut restored = follower(7);
    restored.restore(Instant::ZERO, Some(&snapshot)).unwrap();
    assert_eq!(restored.lessor().snapshot(), replayed.lessor().snapshot());
    assert_eq!(replayed.snapshot(), Some(snapshot));
    let ids = restored.lessor().snapshot().leases.into_iter().map(|lease| lease.id.get());
    assert_eq!(Vec::from_iter(ids), [2, 1 << 52]);
}

/// Members of 0.1.8 apply these entries. They differ from the fixture's only in that every grant has its ID.
#[test]
fn format_1_is_written() {
    let mut alone = Alone::new();
    let [short, long, revoked, last] = [1, 2, -3, 1 << 52].map(LeaseId::new);
    for (id, secs) in [(short, 5), (long, 900), (revoked, 5), (last, 900)] {
        alone.call(|leases, now, caller| leases.grant(now, id, Ttl::from_secs(secs), caller));
    }
    alone.revoke(revoked.unwrap());
    alone.settle();
    alone.now += 300 * SECOND;
    alone.settle();
    let (mut log, _) = sample();
    log[2].splice(20..21, [1, 128, 128, 128, 128, 128, 128, 128, 16]);
    assert_eq!(alone.proposed, log[..4]);
}

#[test]
fn header_1_is_written_and_read() {
    let fixture: Vec<u8> =
        serde_json::from_str(include_str!("../../fixtures/epoch-header-1.json")).unwrap();
    let (_, snapshot) = sample();
    let mut rows = Rows::default();
    let mut leases = follower(7);
    rows.load(&mut leases).unwrap();
    leases.restore(Instant::ZERO, Some(&snapshot)).unwrap();
    rows.save(&mut leases);
    assert_eq!(rows.header, Some(fixture));
    let mut restarted = follower(8);
    rows.load(&mut restarted).unwrap();
    assert_eq!(restarted.snapshot(), Some(snapshot.clone()));
    for (header, error) in
        [(vec![b'H', 4], FormatError::Newer(4)), (snapshot, FormatError::Corrupt)]
    {
        rows.header = Some(header);
        assert_eq!(rows.load(&mut restarted), Err(error));
    }
}

/// Each fixture is the conversion of the snapshot of format 1, and its header.
#[test]
fn formats_2_and_3_are_read() {
    let fixtures =
        [include_str!("../../fixtures/epoch-2.json"), include_str!("../../fixtures/epoch-3.json")];
    for (format, fixture) in (2..).zip(fixtures) {
        let (snapshot, header): (Vec<u8>, Vec<u8>) = serde_json::from_str(fixture).unwrap();
        assert_eq!(for_new_log(Some(&sample().1)).unwrap() == snapshot, format == 3);
        let mut rows = Rows::default();
        let mut leases = follower(7);
        rows.load(&mut leases).unwrap();
        leases.restore(Instant::ZERO, Some(&snapshot)).unwrap();
        rows.save(&mut leases);
        assert_eq!(rows.header, Some(header));
        let mut restarted = follower(8);
        rows.load(&mut restarted).unwrap();
        assert_eq!(restarted.recovery_wait(), Some(62 * SECOND));
        assert_eq!(restarted.snapshot(), Some(snapshot));

        // The members of 0.2.0 have refused this key, so a replay of their log must too.
        let mut new = Alone::lead(restarted, 0);
        new.pass(63 * SECOND);
        let retired = new.leases.lessor().lease_of(&"key".into()).unwrap();
        assert_eq!(new.leases.attach("another", retired).is_ok(), format == 3);
    }
}

/// The fixture is what `for_new_log` of 0.1.10 makes of the snapshot of format 1. Its leases have new IDs.
#[test]
fn conversion_of_0_1_10_is_read() {
    let converted: Vec<u8> =
        serde_json::from_str(include_str!("../../fixtures/epoch-converted-1.json")).unwrap();
    let mut leases = follower(7);
    leases.restore(Instant::ZERO, Some(&converted)).unwrap();
    assert_eq!(leases.snapshot(), Some(converted));
    let mut new = Alone::lead(leases, 0);
    let renew = new.renew(new.leases.lessor().lease_of(&"key".into()).unwrap());
    new.settle();
    assert!(new.succeeded(renew));
}

#[test]
fn entries_are_described() {
    let (log, snapshot) = sample();
    assert_eq!(
        Vec::from_iter(log.iter().map(|entry| describe(entry).unwrap().to_string())),
        [
            "takeover by process 0000000000000007",
            "batch 1 of epoch 1: grant lease 1, ttl 5s",
            "batch 2 of epoch 1: grant lease 2, ttl 900s, grant lease -3, ttl 5s, grant a lease, ttl 900s, revoke lease -3",
            "batch 3 of epoch 1: checkpoint lease 2 600s left, lease 4503599627370496 600s left; expire lease 1",
            "batch 4 of epoch 1: checkpoint lease 2 reset",
            "batch 5 of epoch 1",
        ]
    );
    let leases = |entry: &Vec<u8>| {
        Vec::from_iter(describe(entry).unwrap().leases().into_iter().map(LeaseId::get))
    };
    assert_eq!(
        [&log[0], &log[2], &log[3]].map(leases),
        [vec![], vec![2, -3, -3], vec![2, 1 << 52, 1]]
    );
    assert_eq!(describe(&snapshot).err(), Some(FormatError::Corrupt));
}

#[test]
fn snapshot_says_whether_leases_were_used() {
    let mut leases = follower(7);
    leases.detach("key");
    leases.restore(Instant::ZERO, None).unwrap();
    assert_eq!(leases.snapshot(), None);
    let used = Alone::new().leases.snapshot().unwrap();
    leases.restore(Instant::ZERO, Some(&used)).unwrap();
    assert_eq!(leases.snapshot(), Some(used));
}

#[test]
fn bad_bytes_are_refused_and_change_nothing() {
    let (log, snapshot) = sample();
    for good in log.iter().chain([&snapshot]) {
        let load = |bytes: &[u8]| {
            let Alone { mut leases, now, .. } = Alone::new();
            let before = leases.snapshot();
            let result = if *good == snapshot {
                leases.restore(now, Some(bytes))
            } else {
                leases.apply(now, 2, bytes).map(drop)
            };
            assert!(result.is_ok() || leases.snapshot() == before && leases.lessor().is_primary());
            result
        };
        assert_eq!(load(good), Ok(()));
        assert_eq!(load(&[good[0], 4]), Err(FormatError::Newer(4)));
        assert_eq!(load(&[&good[..], &[0]].concat()), Err(FormatError::Corrupt));
        assert_eq!(
            load(if *good == snapshot { &log[0] } else { &snapshot }),
            Err(FormatError::Corrupt)
        );
        for at in 0..good.len() {
            assert_eq!(load(&good[..at]), Err(FormatError::Corrupt));
            for byte in [0, 1, 0x7f, 0xff] {
                // A changed byte may be valid, but must not cause a panic.
                let _ = load(&[&good[..at], &[byte], &good[at + 1..]].concat());
            }
        }
    }
}
