//! Tests of the whole backend that need its private parts.

use std::sync::Barrier;
use std::{fs, thread};

use redb::ReadableDatabase as _;
use test_support::disk::{Disk, Fault};

use super::*;

#[test]
#[expect(clippy::disallowed_methods, reason = "races threads, and demands the same of all orders")]
fn concurrent_create_without_hard_links() {
    let directory = tempfile::tempdir().unwrap();
    let barrier = Barrier::new(3);
    for round in 0..100 {
        let directory = directory.path().join(round.to_string());
        fs::create_dir(&directory).unwrap();
        let path = directory.join("leases.redb");
        let race = || {
            barrier.wait();
            ready(create(&System::without_links(), &path, &mut || 0)).unwrap()
        };
        let mut created: Vec<_> = thread::scope(|scope| {
            let threads = [(); 3].map(|()| scope.spawn(race));
            threads.into_iter().filter_map(|thread| thread.join().unwrap()).collect()
        });
        assert_eq!(created.len(), 1, "round {round}");
        let (database, file) = created.remove(0);
        assert!(file.is_at(&path));
        let mut store = RedbBackend::new(database, path.clone(), Some(file), None).unwrap();
        let stored = store.load().unwrap();
        store.commit(empty_after(&stored)).unwrap();
        let entries = fs::read_dir(&directory).unwrap();
        let entries: Vec<_> = entries.map(|entry| entry.unwrap().path()).collect();
        assert_eq!(entries, [path], "round {round}");
    }
}

#[test]
#[cfg(target_os = "linux")]
fn directory_fsync_fails_at_open() {
    use rustix::io::Errno;

    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("leases.redb");
    drop(RedbBackend::open(&path).unwrap());
    let open = |sync| ready(RedbBackend::open_in(&System::with_sync(sync), &path, || 0)).map(drop);
    let error = open(|_| Err(Errno::IO.into())).unwrap_err().to_string();
    assert!(error.contains("cannot fsync the directory of the lease store"), "{error}");
    open(|_| Err(Errno::ACCESS.into())).unwrap();
    open(|_| Err(Errno::INVAL.into())).unwrap();
    open(|_| Err(Errno::OPNOTSUPP.into())).unwrap();
}

fn empty_after(stored: &Stored) -> Transaction {
    Transaction {
        after: stored.applied,
        applied: stored.applied.next(),
        digest: stored.digest,
        reset: false,
        changes: Vec::new(),
    }
}

fn open(disk: &Disk) -> RedbBackend {
    let file = OpenFile { content: Box::new(disk.clone()), is_at: Box::new(|_| Ok(true)) };
    let path = Path::new("leases.redb");
    let file = StoreFile::new(file, path).unwrap();
    let database = Builder::new().create_with_backend(file.clone()).unwrap();
    if has_no_tables(&database).unwrap() {
        initialize(&database, None).unwrap();
    }
    RedbBackend::new(database, path.into(), Some(file), None).unwrap()
}

#[test]
fn commit_reports_earlier_host_failure() {
    let disk = Disk::default();
    let mut store = open(&disk);
    disk.set_fault(Some(Fault::Full));
    store.database().begin_write().unwrap().commit().unwrap_err();
    disk.set_fault(None);
    let after = LogIndex(0);
    let applied = LogIndex(1);
    let transaction = Transaction {
        after,
        applied,
        digest: Digest::default(),
        changes: Vec::new(),
        reset: false,
    };
    let error = store.commit(transaction).unwrap_err().to_string();
    assert_eq!(error, "leases.redb: cannot write the lease store: no storage space");
}

/// After a failed fsync, the commit's pages can be read from the page cache, but may never reach the disk.
#[test]
fn one_phase_commit_is_dropped_after_failed_fsync() {
    const TABLE: redb::TableDefinition<'_, u8, u8> = redb::TableDefinition::new("host");
    let disk = Disk::default();
    let store = open(&disk);
    let commit = |value| {
        let write = store.database().begin_write().unwrap();
        write.open_table(TABLE).unwrap().insert(0, value).unwrap();
        write.commit()
    };
    commit(1).unwrap();
    disk.set_fault(Some(Fault::FailedFsync));
    commit(2).unwrap_err();
    drop(store);
    disk.set_fault(None);
    let database = open(&disk).database();
    let table = database.begin_read().unwrap().open_table(TABLE).unwrap();
    assert_eq!(table.get(0).unwrap().unwrap().value(), 1);
}
