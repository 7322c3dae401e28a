//! Wipes, backups, rows and lost state.

use lessor::epoch::{EpochLessor, FormatError};
use lessor::{Error, Instant, LeaseId, Response, Ttl};

use super::alone::{Alone, SECOND, follower};
use super::rows::Rows;

/// A backup with one lease, whose last takeover has the index `epoch`.
fn backup(epoch: u64) -> (Vec<u8>, LeaseId) {
    let mut alone = Alone::lead(follower(7), epoch - 1);
    let id = alone.grant(None, 60 * SECOND);
    (alone.leases.snapshot().unwrap(), id)
}

fn restored(backup: &[u8], random: u64) -> EpochLessor<usize> {
    let mut leases = follower(random);
    leases.restore(Instant::ZERO, Some(backup)).unwrap();
    leases
}

#[test]
fn ids_are_new_after_a_wipe_or_a_backup() {
    let (backup, _) = backup(1);
    let from_backup = |random| Alone::lead(restored(&backup, random), 100);
    let wiped = |random| Alone::lead(follower(random), 0);
    for (mut before, mut after) in [(wiped(1), wiped(2)), (from_backup(1), from_backup(2))] {
        let lost = before.grant(None, 60 * SECOND);
        let new = after.grant(None, 60 * SECOND);
        assert!([lost, new].iter().all(|id| (1 << 52..1 << 53).contains(&id.get())));
        let retry = after.renew(lost);
        after.settle();
        assert_eq!(after.replies[retry], Some(Err(Error::LeaseNotFound.into())));
    }
}

#[test]
fn generated_ids_pass_over_chosen_ones() {
    let mut alone = Alone::new();
    let first = alone.grant(None, 60 * SECOND).get();
    let after = |count| LeaseId::new(first + count);
    assert_eq!(Some(alone.grant(after(1), 60 * SECOND)), after(1));
    // The read is in flight, so both grants share the next batch.
    alone.read();
    alone.call(|leases, now, caller| leases.grant(now, after(2), Ttl::MIN, caller));
    assert_eq!(Some(alone.grant(None, 60 * SECOND)), after(3));
}

#[test]
fn backup_serves_in_a_new_log_with_an_offset() {
    let (backup, kept) = backup(1_000);
    let offset = 1 << 50;
    let mut alone = Alone::lead(restored(&backup, 8), offset);
    let renew = alone.renew(kept);
    alone.grant(None, SECOND);
    assert!(alone.succeeded(renew));
    assert!(
        matches!(alone.replies[1], Some(Ok(Response::Granted { index, .. })) if index.0 > offset)
    );
    alone.pass(62 * SECOND);
    assert!(alone.leases.lessor().is_empty());
}

#[test]
fn unconverted_backup_is_reported() {
    let mut alone = Alone::lead(restored(&backup(1_000).0, 8), 0);
    alone.pass(9 * SECOND);
    let error = alone.try_pass(SECOND).unwrap_err();
    assert!(matches!(error, FormatError::IndexesRestarted { index: 11, epoch: 1_000, .. }));
}

#[test]
fn new_log_that_soon_passes_the_epoch_serves() {
    for (epoch, writes_of_the_host) in [(10, 0), (1_000, 1_000)] {
        let mut alone = Alone::lead(restored(&backup(epoch).0, 8), 0);
        alone.last_index += writes_of_the_host;
        alone.pass(30 * SECOND);
        // The log delivers the void takeover again.
        alone.leases.apply(alone.now, 1, &alone.proposed[0]).unwrap();
        assert!(alone.leases.lessor().is_primary());
    }
}

#[test]
fn entries_from_before_a_restore_are_skipped() {
    let mut alone = Alone::new();
    alone.grant(None, 60 * SECOND);
    let snapshot = alone.leases.snapshot();
    alone.leases.restore(alone.now, snapshot.as_deref()).unwrap();
    for now in [0, 100].map(Instant::from_secs) {
        for (index, entry) in (1..).zip(&alone.proposed) {
            assert_eq!(alone.leases.apply(now, index, entry), Ok(vec![]));
        }
    }
    assert_eq!(alone.leases.snapshot(), snapshot);
}

#[test]
fn read_index_without_the_offset_confirms_nothing() {
    let mut alone = Alone::lead(follower(7).with_read_index(), 1_000);
    alone.losses = 1;
    let read = alone.read();
    for (index, is_confirmed) in [(1, false), (1_001, true)] {
        alone.leases.handle_read_index(alone.now, alone.contexts[0], index);
        alone.settle();
        assert_eq!(alone.succeeded(read), is_confirmed);
    }
}

#[test]
fn batch_of_a_missed_takeover_is_an_error() {
    let mut first = Alone::new();
    first.grant(None, 60 * SECOND);
    let snapshot = first.leases.snapshot().unwrap();
    let mut second = Alone::lead(restored(&snapshot, 8), 2);
    second.grant(None, 60 * SECOND);
    // The last member lacks the offset of its peers.
    for (mut member, index) in [(follower(9), 4), (restored(&snapshot, 9), 4), (follower(9), 2)] {
        let before = member.snapshot();
        let result = member.apply(Instant::ZERO, index, &second.proposed[1]);
        assert!(matches!(result, Err(FormatError::MissedTakeover { epoch: 3, .. })));
        assert_eq!(member.snapshot(), before);
    }
    // A batch of an older epoch is skipped.
    assert_eq!(second.leases.apply(second.now, 5, &first.proposed[1]), Ok(vec![]));
}

/// A durable store with 100 leases, which have a key each.
fn durable() -> (Alone, Rows) {
    let mut rows = Rows::default();
    let mut leases = follower(7);
    rows.load(&mut leases).unwrap();
    let mut alone = Alone::lead(leases, 0);
    for number in 1..=100 {
        let id = alone.grant(LeaseId::new(number), 60 * SECOND);
        alone.leases.attach(format!("key {number}"), id).unwrap();
    }
    assert_eq!(rows.save(&mut alone.leases), 200);
    (alone, rows)
}

#[test]
fn durable_store_writes_only_changed_rows() {
    let (mut alone, mut rows) = durable();
    alone.renew(LeaseId::new(1).unwrap());
    alone.settle();
    assert_eq!(rows.save(&mut alone.leases), 0);
    alone.revoke(LeaseId::new(1).unwrap());
    alone.settle();
    assert_eq!(rows.save(&mut alone.leases), 2);
    let mut restarted = follower(8);
    rows.load(&mut restarted).unwrap();
    assert_eq!(restarted.snapshot(), alone.leases.snapshot());
}

#[test]
fn restore_replaces_the_rows() {
    let (mut alone, mut rows) = durable();
    for snapshot in [Some(backup(1).0), None] {
        alone.leases.restore(alone.now, snapshot.as_deref()).unwrap();
        rows.save(&mut alone.leases);
        let mut restarted = follower(8);
        rows.load(&mut restarted).unwrap();
        assert_eq!(restarted.snapshot(), snapshot);
    }
}

#[test]
fn rows_must_match_their_header() {
    let (mut alone, rows) = durable();
    let damages: [fn(&mut Rows); 3] = [
        |rows| rows.header = None,
        |rows| _ = rows.items.pop_first(),
        |rows| _ = rows.leases.pop_first(),
    ];
    for damage in damages {
        let mut rows = rows.clone();
        damage(&mut rows);
        assert_eq!(rows.load(&mut alone.leases), Err(FormatError::RowsDiffer));
        assert!(alone.leases.lessor().is_primary() && alone.leases.lessor().len() == 100);
    }
}

#[test]
#[should_panic(expected = "calls `load`")]
fn store_that_only_snapshots_queues_no_rows() {
    let _ = Alone::new().leases.take_changes();
}
