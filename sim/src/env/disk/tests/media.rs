//! The lease store under media faults.

use lessor::backend::{Backend, BackendError, RedbBackend};
use lessor::{
    Change, Config, Instant, LeaseId, LeaseRecord, Lessor, LogIndex, Snapshot, Transaction, Ttl,
    Write,
};
use redb::StorageBackend;

use crate::env::disk::{FaultyDisk, Mount};
use crate::scenario::Unsynced;

const ALL: [Unsynced; 3] = [Unsynced::Keep, Unsynced::Drop, Unsynced::Tear];

fn open(disk: &FaultyDisk) -> Result<RedbBackend, BackendError> {
    RedbBackend::with_storage(disk.mount())
}

/// The transaction at `index`, which grants the lease with that ID.
fn grant(index: u64) -> Transaction {
    let record = |index: u64| {
        let id = LeaseId::new(i64::try_from(index).expect("small")).expect("not zero");
        LeaseRecord { id, ttl: Ttl::from_secs(10), remaining: None }
    };
    let leases = (1..=index).map(record).collect();
    let mut after = Lessor::new(&Config::default());
    let snapshot = Snapshot { leases, items: Vec::new() };
    after.recover(Instant::ZERO, &snapshot).expect("it is well-formed");
    Transaction {
        after: LogIndex(index - 1),
        applied: LogIndex(index),
        digest: after.digest(),
        reset: false,
        changes: vec![Change::Write(Write::PutLease(record(index)))],
    }
}

fn lease_count(stored: &Snapshot) -> usize {
    stored.leases.len()
}

/// An unmounted disk with `leases` commits.
fn filled(leases: u64) -> FaultyDisk {
    let disk = FaultyDisk::new();
    let mut store = open(&disk).expect("it is empty");
    for index in 1..=leases {
        store.commit(grant(index)).expect("the disk is fine");
    }
    drop(store);
    disk
}

#[test]
fn full_disk_keeps_durable_data() {
    let disk = filled(3);
    let mut store = open(&disk).expect("it is fine");
    disk.set_full(true);
    let refused = (4..).find(|index| store.commit(grant(*index)).is_err());
    let durable = refused.expect("a full disk refuses at some time") - 1;
    assert!(disk.take_met().refused > 0);
    drop(store);
    disk.kill_process();
    disk.set_full(false);
    let stored = open(&disk).and_then(|mut store| store.load()).expect("there is space again");
    assert!([durable, durable + 1].contains(&stored.applied.0), "{durable}: {stored:?}");
}

#[test]
fn failed_fsync_is_atomic() {
    for unsynced in ALL {
        for seed in 0..20 {
            let disk = filled(3);
            let mut store = open(&disk).expect("it is fine");
            disk.fail_syncs(1, unsynced, seed);
            assert!(store.commit(grant(4)).is_err());
            assert_eq!(disk.take_met().failed_syncs, 1);
            disk.kill_process();
            drop(store);
            let stored = open(&disk).and_then(|mut s| s.load()).expect("a commit or none");
            assert!([3, 4].contains(&stored.applied.0), "{unsynced:?} {seed}");
            assert_eq!(lease_count(&stored.snapshot) as u64, stored.applied.0);
        }
    }
}

/// A disk, and a process whose write was lost by a failed fsync.
fn after_a_failed_fsync() -> (FaultyDisk, Mount) {
    let disk = FaultyDisk::new();
    let process = disk.mount();
    process.set_len(512).expect("there is space");
    process.sync_data().expect("nothing fails yet");
    process.write(0, b"promised").expect("there is space");
    disk.fail_syncs(1, Unsynced::Drop, 0);
    assert!(process.sync_data().is_err());
    (disk, process)
}

#[test]
fn canary_retried_fsync_loses_data() {
    let (disk, process) = after_a_failed_fsync();
    process.sync_data().expect("the next one lies without knowing");
    disk.cut_power(Unsynced::Drop, 0);
    assert_eq!(&disk.platter()[..8], [0; 8]);
}

/// An aborted engine leaves its process alive, and the next engine may start in it.
#[test]
fn remount_after_failed_fsync() {
    let (disk, _process) = after_a_failed_fsync();
    let mut seen = [1; 8];
    disk.mount().read(0, &mut seen).expect("it is there");
    assert_eq!(seen, [0; 8]);
}

#[test]
fn bit_flip_detected_or_harmless() {
    let mut refused = 0;
    let mut unharmed = 0;
    for seed in 0..150 {
        let disk = filled(12);
        let before = open(&disk).and_then(|mut s| s.load()).expect("it is fine");
        assert!(disk.rot(1, seed) == 1);
        let read = std::panic::AssertUnwindSafe(|| open(&disk).and_then(|mut s| s.load()));
        match std::panic::catch_unwind(read) {
            Ok(Ok(stored)) => {
                assert_eq!(stored, before, "seed {seed}: silently wrong");
                unharmed += 1;
            }
            Ok(Err(_)) => refused += 1,
            Err(_) => panic!("seed {seed}: a panic in place of an error"),
        }
    }
    assert!(refused > 10 && unharmed > 10, "{refused} refused, {unharmed} unharmed");
}

#[test]
fn replaced_disk_is_empty() {
    let disk = filled(3);
    disk.replace();
    let stored = open(&disk).and_then(|mut store| store.load()).expect("it is empty");
    assert_eq!((stored.applied, lease_count(&stored.snapshot)), (LogIndex(0), 0));
}
