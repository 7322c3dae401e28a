//! A new cluster in place of a lost one.

use lessor::epoch::{FormatError, Output, for_new_log};
use lessor::{Error, Instant, Item, LeaseId, Response};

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

fn new_cluster(snapshot: &[u8], last_index: u64) -> Alone {
    let mut leases = follower(8);
    leases.restore(Instant::ZERO, Some(snapshot)).unwrap();
    Alone::lead(leases, last_index)
}

fn converted(alone: &Alone) -> Vec<u8> {
    for_new_log(&alone.leases.snapshot().unwrap()).unwrap()
}

fn holder(alone: &Alone, key: &str) -> Option<LeaseId> {
    alone.leases.lessor().lease_of(&Item::from(key))
}

#[test]
fn holder_of_a_lost_lock_cannot_renew() {
    let (mut old, ids) = old_cluster();
    let backup = old.leases.snapshot().unwrap();
    old.leases.attach("lock", ids[0]).unwrap();
    let converted = for_new_log(&backup).unwrap();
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
fn each_generation_gets_new_ids() {
    let mut cluster = old_cluster().0;
    let mut seen = vec![holder(&cluster, "chosen").unwrap()];
    for _ in 0..4 {
        cluster = new_cluster(&converted(&cluster), 0);
        let id = holder(&cluster, "chosen").unwrap();
        assert!(!seen.contains(&id) && (1 << 52..1 << 53).contains(&id.get()), "{id}");
        seen.push(id);
    }
}

#[test]
fn redelivered_first_entry_is_no_restart_of_indexes() {
    let mut leases = follower(8);
    leases.restore(Instant::ZERO, Some(&converted(&old_cluster().0))).unwrap();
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
    assert!(for_new_log(&backup).is_ok());
    // Postcard writes a small positive ID as one byte, at twice its value.
    let with_id = |old: u8, new: u8| {
        let mut bytes = backup.clone();
        *bytes.iter_mut().rfind(|byte| **byte == 2 * old).unwrap() = 2 * new;
        bytes
    };
    let repeated_lease = with_id(41, 40);
    let key_without_lease = with_id(40, 42);
    for bytes in [&repeated_lease, &key_without_lease, &backup[..backup.len() - 1]] {
        assert_eq!(for_new_log(bytes), Err(FormatError::Corrupt));
    }
}

/// A cluster that starts empty, or from a survivor that has missed a lock, cannot tell the holder before its next renew.
#[test]
fn lost_lock_has_one_holder_only_after_the_wait() {
    let (mut old, [id, _]) = old_cluster();
    let survivor = converted(&old);
    old.leases.attach("lock", id).unwrap();
    let renew = old.renew(id);
    old.settle();
    let Some(Ok(Response::Renewed { ttl })) = old.replies[renew] else { panic!("no renew") };
    for (wait, is_still_held) in [(SECOND, true), (60 * SECOND, false)] {
        for snapshot in [None, Some(&survivor[..])] {
            let mut leases = follower(8);
            leases.restore(old.now + wait, snapshot).unwrap();
            let mut new = Alone::lead(leases, 0);
            new.pass(wait);
            let rival = new.grant(None, 60 * SECOND);
            assert_eq!(holder(&new, "lock"), None);
            new.leases.attach("lock", rival).unwrap();
            assert_eq!(new.now < old.now + ttl.as_duration(), is_still_held);
            let renew = new.renew(id);
            new.settle();
            assert_eq!(new.replies[renew], Some(Err(Error::LeaseNotFound.into())));
        }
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
