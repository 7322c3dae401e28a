//! Tests of the whole backend that need its private parts.

use std::sync::Barrier;
use std::{fs, thread};

use proptest::prelude::*;
use redb::ReadableDatabase as _;
use test_support::disk::{Disk, Fault, Power};

use super::overlay::{BLOCK, Overlay};
use super::*;
use crate::test_util::proptest_config;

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

fn store_file(disk: &Disk, path: &Path) -> StoreFile {
    let file = OpenFile { content: Box::new(disk.clone()), is_at: Box::new(|_| Ok(true)) };
    StoreFile::new(file, path).unwrap()
}

fn open(disk: &Disk) -> RedbBackend {
    let path = Path::new("leases.redb");
    let file = store_file(disk, path);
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

/// A position at the boundary of a block, or beside it.
fn position() -> impl Strategy<Value = usize> {
    (0..4_usize, 0..3_usize).prop_map(|(blocks, bytes)| (blocks * BLOCK + bytes).saturating_sub(1))
}

proptest! {
    #![proptest_config(proptest_config())]

    /// No fuzzer makes redb resize a file that it has repaired. A step without a length is a resize.
    #[test]
    fn overlay_reads_like_a_copy(
        len in position(),
        steps in prop::collection::vec((position(), prop::option::of(position())), 1..8),
    ) {
        let original = Vec::from_iter((1..=u8::MAX).cycle().take(len));
        let disk = Disk::new(original.clone(), &Power::default());
        let overlay = Overlay::new(store_file(&disk, Path::new("leases.redb")));
        let mut copy = original.clone();
        for (byte, (offset, len)) in (1..).zip(steps) {
            if let Some(len) = len {
                overlay.write(offset as u64, &vec![byte; len]).unwrap();
                copy.resize(copy.len().max(offset + len), 0);
                copy[offset..offset + len].fill(byte);
            } else {
                overlay.set_len(offset as u64).unwrap();
                copy.resize(offset, 0);
            }
            prop_assert_eq!(overlay.len().unwrap(), copy.len() as u64);
            let start = offset.min(copy.len()) / 2;
            let mut read = vec![u8::MAX; copy.len() - start];
            overlay.read(start as u64, &mut read).unwrap();
            prop_assert!(read == copy[start..], "the content differs after step {byte}");
        }
        prop_assert!(disk.bytes() == original, "the file has changed");
    }
}

#[test]
fn refused_file_is_unlocked_while_a_child_has_its_descriptor() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("leases.redb");
    fs::write(&path, [7; BLOCK]).unwrap();
    let inherited = fs::File::options().read(true).write(true).open(&path).unwrap();
    let file = OpenFile::of(inherited.try_clone().unwrap()).unwrap();
    let file = StoreFile::new(file, &path).unwrap();
    assert!(matches!(open::probe(&file, &path), Err(BackendError::Foreign { .. })));
    assert!(matches!(RedbBackend::open(&path), Err(BackendError::Locked { .. })));
    drop(file);
    assert!(matches!(RedbBackend::open(&path), Err(BackendError::Foreign { .. })));
}
