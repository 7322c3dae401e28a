//! A new cluster in place of a lost one.

use std::time::Duration;

use lessor::epoch::{EpochLessor, FormatError, Output, for_new_log};
use lessor::{Config, Error, Instant, Item, LeaseId};

use super::alone::{Alone, SECOND, follower};

/// A cluster whose last takeover has a high index, with a generated and a chosen lease of 60 s. Each has a key.
fn old_cluster() -> (Alone, [LeaseId; 2]) {
    let mut alone = Alone::lead(follower(7), 1_000);
    let ids = [None, LeaseId::new(5)].map(|id| alone.grant(id, 60 * SECOND));
    for (key, id) in ["generated", "chosen"].into_iter().zip(ids) {
        alone.leases.attach(key, id).unwrap();
    }
    (alone, ids)
}

fn restored(config: &Config, snapshot: &[u8]) -> EpochLessor<usize> {
    let mut leases = EpochLessor::new(config, SECOND, 8);
    leases.restore(Instant::ZERO, Some(snapshot)).unwrap();
    leases
}

fn without_wait() -> Config {
    Config::default().with_lock_ttl(Duration::ZERO)
}

fn new_cluster(snapshot: &[u8], last_index: u64) -> Alone {
    Alone::lead(restored(&without_wait(), snapshot), last_index)
}

fn converted(alone: &Alone) -> Vec<u8> {
    for_new_log(alone.leases.snapshot().as_deref()).unwrap()
}

fn holder(alone: &Alone, key: &str) -> Option<LeaseId> {
    alone.leases.lessor().lease_of(&Item::from(key))
}

#[test]
fn holder_of_a_lost_lock_cannot_renew() {
    let (mut old, ids) = old_cluster();
    let backup = old.leases.snapshot().unwrap();
    old.leases.attach("lock", ids[0]).unwrap();
    let converted = for_new_log(Some(&backup)).unwrap();
    // Only a store that adds an offset to every index can use the backup as it is.
    for (snapshot, offset, renews) in
        [(&converted, 0, false), (&converted, 2_000, false), (&backup, 2_000, true)]
    {
        let mut new = new_cluster(snapshot, offset);
        assert_eq!(holder(&new, "lock"), None);
        for id in ids {
            let renew = new.renew(id);
            new.settle();
            assert_eq!(new.succeeded(renew), renews);
            assert_eq!(new.replies[renew] == Some(Err(Error::LeaseNotFound.into())), !renews);
        }
    }
}

#[test]
fn keys_last_their_ttl() {
    let mut new = new_cluster(&converted(&old_cluster().0), 0);
    let holders = |new: &Alone| ["generated", "chosen"].map(|key| holder(new, key).is_some());
    new.pass(60 * SECOND);
    assert_eq!(holders(&new), [true; 2]);
    new.pass(2 * SECOND);
    assert_eq!(holders(&new), [false; 2]);
}

#[test]
fn members_that_convert_their_own_copies_agree() {
    let (old, _) = old_cluster();
    let mut leader = new_cluster(&converted(&old), 0);
    leader.grant(None, SECOND);
    let mut other = follower(9);
    other.restore(Instant::ZERO, Some(&converted(&old))).unwrap();
    for (index, entry) in (1..).zip(&leader.proposed) {
        other.apply(leader.now, index, entry).unwrap();
    }
    assert_eq!(other.lessor().len(), 3);
    assert_eq!(other.snapshot(), leader.leases.snapshot());
}

#[test]
fn first_takeover_waits_for_the_longest_session() {
    let short = Config::default().with_lock_ttl(5 * SECOND);
    for (config, ttls, wait) in [
        (Config::default(), &[][..], 62),
        (Config::default(), &[10, 86_400], 62),
        (Config::default(), &[90, 300, 301], 302),
        (short, &[90], 7),
    ] {
        let mut old = Alone::new();
        ttls.iter().for_each(|ttl| _ = old.grant(None, *ttl * SECOND));
        let mut new = Alone::lead(restored(&config, &converted(&old)), 0);
        assert_eq!(new.leases.recovery_wait(), Some(wait * SECOND));
        new.pass(wait * SECOND - Duration::from_millis(1));
        assert!(new.proposed.is_empty(), "{ttls:?}");
        new.pass(Duration::from_millis(1));
        assert!(new.leases.lessor().is_primary(), "{ttls:?}");
        // A restart or a failover of the new cluster does not wait.
        assert_eq!(restored(&config, &new.leases.snapshot().unwrap()).recovery_wait(), None);
    }
}

#[test]
fn wait_counts_from_the_first_leadership() {
    let mut leases = restored(&Config::default(), &converted(&old_cluster().0));
    for (secs, leads) in [(100, true), (110, false), (120, true)] {
        leases.set_leader(Instant::from_secs(secs), leads);
    }
    assert_eq!(leases.poll_timeout(), Some(Instant::from_secs(162)));
}

/// The backup has a checkpoint, but not the renew after it.
#[test]
fn long_lease_lasts_one_whole_ttl_across_failovers() {
    let mut old = Alone::new();
    let id = old.grant(None, 900 * SECOND);
    old.pass(601 * SECOND);
    let mut new = new_cluster(&converted(&old), 0);
    new.pass(601 * SECOND);
    let mut successor = new_cluster(&new.leases.snapshot().unwrap(), new.last_index);
    let renew = successor.renew(id);
    successor.pass(299 * SECOND);
    assert_eq!(successor.replies[renew], Some(Err(Error::LeaseNotFound.into())));
    assert!(successor.has(id));
    successor.pass(4 * SECOND);
    assert!(!successor.has(id));
}

#[test]
fn retired_lease_keeps_its_id_and_its_keys() {
    let (old, [_, chosen]) = old_cluster();
    let mut new = new_cluster(&converted(&old), 0);
    let grant = new.call(|leases, now, call| leases.grant(now, Some(chosen), SECOND.into(), call));
    new.settle();
    assert_eq!(new.replies[grant], Some(Err(Error::LeaseExists.into())));
    assert!(new.leases.lessor().is_retired(chosen));
    assert_eq!((holder(&new, "chosen"), new.leases.attach("more", chosen)), (Some(chosen), Ok(())));

    new.revoke(chosen);
    new.grant(Some(chosen), 5 * SECOND);
    assert!(!new.leases.lessor().is_retired(chosen));
    let renew = new.renew(chosen);
    new.settle();
    assert!(new.succeeded(renew));
}

#[test]
fn retired_lease_takes_no_key_during_the_wait() {
    let (old, [_, chosen]) = old_cluster();
    let mut leases = restored(&Config::default(), &converted(&old));
    assert_eq!(leases.attach("lock", chosen), Err(Error::LeaseNotFound));
    assert!(leases.lessor().is_retired(chosen));
}

/// A primary of 0.2.1 proposes the grant of a retired ID, and replaces the lease when it applies that entry.
#[test]
fn logged_grant_replaces_a_retired_lease() {
    let (old, [_, chosen]) = old_cluster();
    let mut other = Alone::new();
    other.grant(Some(chosen), 5 * SECOND);
    let mut leases = restored(&without_wait(), &converted(&old));
    let apply = |(index, entry): (u64, &Vec<u8>)| leases.apply(other.now, index, entry).unwrap();
    assert_eq!(Vec::from_iter((1..).zip(&other.proposed).flat_map(apply)), [Item::from("chosen")]);
    assert!(!leases.lessor().is_retired(chosen));
}

#[test]
fn backup_from_before_the_first_takeover_waits() {
    let converted = for_new_log(follower(7).snapshot().as_deref()).unwrap();
    assert_eq!(restored(&Config::default(), &converted).recovery_wait(), Some(62 * SECOND));
}

#[test]
fn redelivered_first_entry_is_no_restart_of_indexes() {
    let mut leases = restored(&without_wait(), &converted(&old_cluster().0));
    leases.set_leader(Instant::ZERO, true);
    let Some(Output::Propose(takeover)) = leases.poll_output() else { panic!("no takeover") };
    for now in [Instant::ZERO, Instant::from_secs(60)] {
        assert_eq!(leases.apply(now, 0, &takeover), Ok(Vec::new()));
    }
    leases.apply(Instant::from_secs(60), 1, &takeover).unwrap();
    assert!(leases.lessor().is_primary());
}

#[test]
fn corrupt_backup_is_not_converted() {
    let mut alone = Alone::new();
    let ids = [40, 41].map(|id| alone.grant(LeaseId::new(id), SECOND));
    alone.leases.attach("key", ids[0]).unwrap();
    let backup = alone.leases.snapshot().unwrap();
    assert!(for_new_log(Some(&backup)).is_ok());
    // Postcard writes a small positive ID as one byte, at twice its value.
    let with_id = |old: u8, new: u8| {
        let mut bytes = backup.clone();
        *bytes.iter_mut().rfind(|byte| **byte == 2 * old).unwrap() = 2 * new;
        bytes
    };
    let repeated_lease = with_id(41, 40);
    let key_without_lease = with_id(40, 42);
    for bytes in [&repeated_lease, &key_without_lease, &backup[..backup.len() - 1]] {
        assert_eq!(for_new_log(Some(bytes)), Err(FormatError::Corrupt));
    }
}

#[test]
fn read_waits_for_its_index_after_a_wipe_in_a_running_process() {
    let mut old = Alone::lead(follower(7).with_read_index(), 1_000);
    old.leases.set_leader(old.now, false);
    old.leases.restore(old.now, None).unwrap();
    let mut new = Alone::lead(old.leases, 0);
    new.pass(SECOND);
    // The host has committed a write of its own, and has not applied it yet.
    new.last_index += 1;
    let read = new.read();
    new.settle();
    assert_eq!(new.replies[read], None);
    new.leases.handle_applied(new.now, new.last_index);
    new.settle();
    assert!(new.succeeded(read));
}
