//! The redb store: what survives, what is rejected, and that a rejection leaves the file untouched.
//!
//! Which corruption is detected depends on redb's layout, so those tests accept either valid outcome: the file is
//! rejected and untouched, or it loads exactly what was stored.

use std::fs::{self, OpenOptions};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use lessor::backend::{Backend, BackendError, MemoryBackend, RedbBackend, Stored};
use lessor::{
    Change, Checkpoint, Command, Config, Digest, Effect, Instant, Item, LeaseId, LeaseRecord,
    Lessor, LogIndex, RangeDelete, Snapshot, Transaction, Ttl, Write,
};
use redb::{Database, ReadableDatabase, StorageBackend, TableDefinition};
use tempfile::TempDir;
use test_support::disk::{Disk, Fault};

#[test]
fn new_store_is_empty() {
    let store = Store::new();
    assert_eq!(held(&mut store.open()), Stored::default());
    assert_eq!(store.names(), ["leases.redb"]);
}

#[test]
fn commits_survive_reopen() {
    let store = Store::new();
    let mut model = Model::default();
    let mut backend = store.open();
    for transaction in [
        model.step([put(1, 10_000, None), put(-7, 1, Some(1)), put_item("a", 1)]),
        model.step([put(1, 10_000, Some(2_500)), put_item("", -7), put_item("b\0\u{ff}", 1)]),
        model.step([delete_item("a"), put(i64::MIN, Ttl::MAX.as_millis(), None)]),
        model.step([delete_item(""), delete(-7)]),
    ] {
        backend.commit(transaction).unwrap();
    }
    assert_eq!(held(&mut backend), model.stored());
    drop(backend);
    let mut backend = store.open();
    assert_eq!(held(&mut backend), model.stored());
    backend.commit(model.step([put(2, 7, None)])).unwrap();
    assert_eq!(held(&mut backend), model.stored());
}

#[test]
fn checkpoints_survive_restart() {
    let store = Store::new();
    let mut lessor = Lessor::new(&Config::default());
    let checkpoint = Checkpoint { id: id(2), remaining: Some(Ttl::from_secs(20)) };
    for command in [
        Command::Grant { id: id(1), ttl: Ttl::from_secs(10) },
        Command::Grant { id: id(2), ttl: Ttl::from_secs(60) },
        Command::Attach { id: id(2), items: vec!["a".into()] },
        Command::Checkpoint { checkpoints: vec![checkpoint] },
    ] {
        lessor.apply(Instant::ZERO, command).unwrap();
    }
    let effects = std::iter::from_fn(|| lessor.poll_effect());
    let changes = effects.map(|effect| {
        let Effect::Write(write) = effect else { panic!("{effect:?} is nothing to store") };
        Change::Write(write)
    });
    let changes = changes.collect();
    let after = LogIndex(0);
    let applied = LogIndex(4);
    let digest = lessor.digest();
    let transaction = Transaction { after, applied, digest, reset: false, changes };
    store.open().commit(transaction).unwrap();

    let stored = held(&mut store.open());
    let mut lessor = Lessor::new(&Config::default());
    lessor.recover(Instant::ZERO, &stored.snapshot).unwrap();
    lessor.promote(Instant::from_secs(100), Duration::ZERO);
    assert_eq!((lessor.digest(), stored.applied), (digest, applied));
    let lease = |number| lessor.lookup(id(number)).unwrap();
    assert_eq!(
        lease(1).record,
        LeaseRecord { id: id(1), ttl: Ttl::from_secs(10), remaining: None }
    );
    assert_eq!(lease(1).expiry, Some(Instant::from_secs(110)));
    assert_eq!(lease(2).record.remaining, checkpoint.remaining);
    assert_eq!(lease(2).expiry, Some(Instant::from_secs(120)), "not after its whole ttl");
    assert_eq!(lessor.lease_of(&"a".into()), Some(id(2)));
}

/// The first load reuses the state read at opening, unless a commit came between.
#[test]
fn load_after_commit() {
    let store = Store::new();
    let mut model = Model::default();
    store.open().commit(model.step([put(1, 10, None)])).unwrap();
    let mut backend = store.open();
    backend.commit(model.step([put(2, 20, None)])).unwrap();
    assert_eq!(held(&mut backend), model.stored());
    drop(backend);
    let mut backend = store.open();
    for _ in 0..2 {
        assert_eq!(held(&mut backend), model.stored());
    }
}

#[test]
fn reset_replaces_all_rows() {
    let store = Store::new();
    let mut model = Model::default();
    let mut backend = store.open();
    backend.commit(model.step([put(1, 10, None), put_item("a", 1), put_item("b", 1)])).unwrap();
    backend.commit(model.reset(40, [put(2, 20, Some(5)), put_item("b", 2)])).unwrap();
    drop(backend);
    let stored = held(&mut store.open());
    assert_eq!(stored, model.stored());
    assert_eq!(stored.applied, LogIndex(40));
    assert_eq!(stored.snapshot.items, [(Item::from("b"), id(2))]);
}

#[test]
fn changes_apply_in_order() {
    let store = Store::new();
    let mut model = Model::default();
    let mut backend = store.open();
    let changes = [
        put(1, 10, None),
        put(2, 10, None),
        put_item("a", 1),
        put_item("a", 2),
        put_item("b", 1),
        range_delete(1, ["b"]),
        delete(1),
        put_item("b", 2),
        put(2, 30, Some(9)),
    ];
    backend.commit(model.step(changes)).unwrap();
    let stored = held(&mut backend);
    assert_eq!(stored, model.stored());
    assert_eq!(stored.snapshot.items, [(Item::from("a"), id(2)), (Item::from("b"), id(2))]);
}

#[test]
fn out_of_order_transaction_rejected() {
    let store = Store::new();
    let mut model = Model::default();
    let mut backend = store.open();
    backend.commit(model.step([put(1, 10, None)])).unwrap();
    let stale = Transaction { after: LogIndex(0), ..model.clone().step([put(2, 10, None)]) };
    let refused = backend.commit(stale).unwrap_err();
    assert!(
        matches!(refused, BackendError::OutOfOrder { after: LogIndex(0), stored: LogIndex(1) }),
        "{refused}"
    );
    assert_eq!(held(&mut backend), model.stored());
    backend.commit(model.step([put(2, 10, None)])).unwrap();
    assert_eq!(held(&mut backend), model.stored());
}

#[test]
fn salt_is_persistent() {
    let store = Store::new();
    let mut model = Model::default();
    let drawn = store.open().load().unwrap().id_salt;
    assert_ne!(drawn, Store::new().open().load().unwrap().id_salt);
    let mut backend = store.open().with_id_salt(7);
    backend.commit(model.step([put(1, 10, None)])).unwrap();
    assert_eq!(backend.load().unwrap().id_salt, drawn);
    drop(backend);
    assert_eq!(store.open().load().unwrap().id_salt, drawn);
}

#[test]
fn old_store_gets_salt_on_commit() {
    let store = Store::filled().0;
    store.with_redb(|database| {
        let write = database.begin_write().unwrap();
        write.open_table(META).unwrap().remove("id_salt").unwrap();
        write.commit().unwrap();
    });
    let unkept = store.open().load().unwrap();
    let mut backend = store.open();
    let stored = backend.load().unwrap();
    assert_ne!(stored.id_salt, unkept.id_salt, "it is not written before a commit is");
    let after = stored.applied;
    let applied = stored.applied.next();
    let digest = stored.digest;
    let changes = Vec::new();
    backend.commit(Transaction { after, applied, digest, reset: false, changes }).unwrap();
    drop(backend);
    assert_eq!(store.open().load().unwrap(), Stored { applied, ..stored });
}

#[test]
fn custom_storage_starts_without_salt() {
    let disk = Disk::default();
    let mut model = Model::default();
    let mut backend = RedbBackend::with_storage(disk.clone()).unwrap();
    assert_eq!(backend.load().unwrap().id_salt, 0);
    backend = backend.with_id_salt(7);
    assert_eq!(backend.load().unwrap().id_salt, 7);
    backend.commit(model.step([put(1, 10, None)])).unwrap();
    drop(backend);
    let mut backend = RedbBackend::with_storage(disk).unwrap().with_id_salt(8);
    assert_eq!(backend.load().unwrap().id_salt, 7);
}

#[test]
fn open_text_file() {
    let store = Store::new();
    fs::write(&store.path, "dear diary\n").unwrap();
    store.refused(|error| matches!(error, BackendError::Foreign { .. }));
}

#[test]
fn open_empty_file() {
    let store = Store::new();
    fs::write(&store.path, "").unwrap();
    let refused = store.refused(|error| matches!(error, BackendError::Foreign { .. }));
    assert!(refused.contains("an empty file"), "{refused}");
}

#[test]
fn open_foreign_redb_file() {
    let store = Store::new();
    store.with_redb(|database| insert(database, HOSTS, "theirs", 1));
    let refused = store.refused(|error| matches!(error, BackendError::Foreign { .. }));
    assert!(refused.contains("lessor.meta"), "{refused}");
}

#[test]
fn open_newer_format() {
    let store = Store::filled().0;
    store.with_redb(|database| insert(database, META, "format", 3));
    store.refused(|error| matches!(error, BackendError::Newer { found: 3, supported: 2, .. }));
}

#[test]
fn newer_redb_format_is_not_corruption() {
    let store = Store::filled().0;
    let mut bytes = fs::read(&store.path).unwrap();
    bytes[64] = 4;
    bytes[192] = 4;
    fs::write(&store.path, bytes).unwrap();
    store.refused(|error| matches!(error, BackendError::Newer { found: 4, supported: 3, .. }));
}

#[test]
fn missing_metadata_is_corruption() {
    for key in ["format", "applied", "digest"] {
        let store = Store::filled().0;
        store.with_redb(|database| {
            let write = database.begin_write().unwrap();
            write.open_table(META).unwrap().remove(key).unwrap();
            write.commit().unwrap();
        });
        let refused = store.refused(is_corrupt);
        assert!(refused.contains("lessor.meta") && refused.contains(key), "{refused}");
    }
}

#[test]
fn format_zero_is_corruption() {
    let store = Store::filled().0;
    store.with_redb(|database| insert(database, META, "format", 0));
    store.refused(is_corrupt);
}

#[test]
fn digest_detects_changed_row() {
    let store = Store::filled().0;
    store.with_redb(|database| insert_lease(database, 1, 10_001, u64::MAX));
    let refused = store.refused(is_corrupt);
    assert!(refused.contains("digest"), "{refused}");
}

#[test]
fn changed_log_index_is_undetectable() {
    // The canary for the test above: what the digest does not cover is trusted.
    let (store, stored) = Store::filled();
    store.with_redb(|database| insert(database, META, "applied", 99));
    assert_eq!(store.open().load().unwrap(), Stored { applied: LogIndex(99), ..stored });
}

#[test]
fn out_of_range_row_is_reported() {
    let max = Ttl::MAX.as_millis();
    for (id, ttl, remaining) in
        [(0, 1, u64::MAX), (5, 0, u64::MAX), (5, max + 1, u64::MAX), (5, 9, 10), (5, 9, 0)]
    {
        let store = Store::filled().0;
        store.with_redb(|database| insert_lease(database, id, ttl, remaining));
        let refused = store.refused(is_corrupt);
        assert!(refused.contains(&format!("lessor.leases, key {id}:")), "{refused}");
    }
}

#[test]
fn orphaned_item_is_reported() {
    let store = Store::filled().0;
    store.with_redb(|database| insert(database, ITEMS, "lost".as_bytes(), 404));
    let refused = store.refused(is_corrupt);
    assert!(refused.contains("lessor.items, key \"lost\": its lease 404"), "{refused}");
}

#[test]
fn missing_table_is_corruption() {
    let store = Store::filled().0;
    store.with_redb(|database| {
        let write = database.begin_write().unwrap();
        write.delete_table(ITEMS).unwrap();
        write.commit().unwrap();
    });
    let refused = store.refused(is_corrupt);
    assert!(refused.contains("lessor.items"), "{refused}");
}

#[test]
fn truncated_store_rejected() {
    let (store, stored) = Store::filled();
    let bytes = fs::read(&store.path).unwrap();
    let pages = (0..bytes.len()).step_by(28 * 1_024);
    for len in (0..400).step_by(31).chain(pages).chain([bytes.len() - 4_096, bytes.len() - 1]) {
        store.either_refused_or(&bytes[..len], &stored, &format!("cut off at {len}"));
    }
}

#[test]
fn flipped_byte_rejected_or_harmless() {
    let (store, stored) = Store::filled();
    let mut bytes = fs::read(&store.path).unwrap();
    let used: Vec<usize> = (0..bytes.len())
        .step_by(4_096)
        .filter(|page| bytes[*page..].iter().take(4_096).any(|byte| *byte != 0))
        .collect();
    let header = (0..320).step_by(7);
    let rest = used.iter().flat_map(|page| (*page..page + 4_096).step_by(97));
    let mut refused = 0;
    for at in header.chain(rest) {
        bytes[at] ^= 0x41;
        refused += usize::from(store.either_refused_or(&bytes, &stored, &format!("flip at {at}")));
        bytes[at] ^= 0x41;
    }
    assert!(refused > 100, "only {refused} flips were found at all");
}

#[test]
fn unclean_shutdown_loses_no_commit() {
    let store = Store::new();
    let mut model = Model::default();
    let mut backend = store.open();
    for n in 1..20 {
        backend.commit(model.step([put(n, 10, None), put_item(&format!("item {n}"), n)])).unwrap();
    }
    // These bytes are what a killed process would leave, since the backend is dropped only afterwards.
    let bytes = fs::read(&store.path).unwrap();
    drop(backend);
    fs::write(&store.path, &bytes).unwrap();
    assert_eq!(held(&mut store.open()), model.stored());

    // Half a page of the last, acknowledged commit is lost. redb must not silently fall back to the previous commit.
    let needle = b"item 19";
    let positions: Vec<usize> =
        (0..bytes.len() - 7).filter(|at| &bytes[*at..*at + 7] == needle).collect();
    assert!(!positions.is_empty());
    let mut corrupted = bytes.clone();
    for at in positions {
        corrupted[at..at + 7].fill(0);
    }
    assert!(store.either_refused_or(&corrupted, &model.stored(), "a lost page"));
}

#[test]
fn open_store_is_locked() {
    let store = Store::new();
    let backend = store.open();
    let refused = RedbBackend::open(&store.path).unwrap_err();
    assert!(matches!(refused, BackendError::Locked { .. }), "{refused}");
    drop(backend);
    drop(store.open());
    let backend = store.open();
    let refused = RedbBackend::open(&store.path).unwrap_err();
    assert!(matches!(refused, BackendError::Locked { .. }), "{refused}");
    drop(backend);
}

#[test]
fn lock_is_checked_before_content() {
    let store = Store::new();
    store.with_redb(|database| {
        insert(database, HOSTS, "theirs", 1);
        let refused = RedbBackend::open(&store.path).unwrap_err();
        assert!(matches!(refused, BackendError::Locked { .. }), "{refused}");
    });
}

#[test]
fn open_directory() {
    let store = Store::new();
    let refused = RedbBackend::open(store.directory.path()).unwrap_err();
    assert!(matches!(refused, BackendError::Io { doing: "open", .. }), "{refused}");
    println!("{refused}");
}

#[test]
fn open_device() {
    let refused = RedbBackend::open("/dev/null").unwrap_err();
    assert!(matches!(refused, BackendError::Foreign { .. }), "{refused}");
    println!("{refused}");
}

#[test]
fn missing_directory_is_reported() {
    let store = Store::new();
    let refused = RedbBackend::open(store.directory.path().join("no/leases.redb")).unwrap_err();
    assert!(matches!(refused, BackendError::Io { doing: "create", .. }), "{refused}");
    assert!(refused.to_string().contains("does not exist"), "{refused}");
    println!("{refused}");
}

#[test]
fn path_without_file_name() {
    let refused = RedbBackend::open("").unwrap_err();
    assert!(matches!(refused, BackendError::Io { doing: "create", .. }), "{refused}");
    assert!(!Path::new(".new").exists());
    println!("{refused}");
}

#[test]
fn unwritable_directory_is_reported() {
    // Root can write to any directory on a disk, but cannot create files here.
    let directory = Path::new("/sys");
    if !directory.exists() {
        test_support::machine::skip("this system has no /sys");
        return;
    }
    let refused = RedbBackend::open(directory.join("leases.redb")).unwrap_err();
    assert!(matches!(refused, BackendError::Io { doing: "create", .. }), "{refused}");
    println!("{refused}");
}

#[test]
fn dangling_symlink_is_not_overwritten() {
    let store = Store::new();
    std::os::unix::fs::symlink("nowhere", &store.path).unwrap();
    let refused = RedbBackend::open(&store.path).unwrap_err();
    assert!(matches!(refused, BackendError::Io { doing: "create", .. }), "{refused}");
    assert_eq!(fs::read_link(&store.path).unwrap(), Path::new("nowhere"));
    assert_eq!(store.names(), ["leases.redb"]);
    println!("{refused}");
}

#[test]
fn stale_temporary_files_are_removed() {
    let store = Store::new();
    let kept = ["leases.redb.new.1.0.bak", "leases.redb.old", "other.redb.new"];
    for name in kept.into_iter().chain(["leases.redb.new", "leases.redb.new.1.0"]) {
        fs::write(store.directory.path().join(name), "half a store").unwrap();
    }
    assert_eq!(held(&mut store.open()), Stored::default());
    let mut names = store.names();
    assert_eq!(names.remove(0), "leases.redb");
    assert_eq!(names, kept);
}

#[test]
fn concurrent_creation_is_undisturbed() {
    let store = Store::new();
    let new = store.directory.path().join("leases.redb.new.1.0");
    let other = Database::create(&new).unwrap();
    let backend = store.open();
    assert_eq!(store.names(), ["leases.redb", "leases.redb.new.1.0"]);
    drop((other, backend));
}

/// A commit that is acknowledged after the file was removed would be missing at the next opening.
#[test]
fn unlinked_store_fails_next_commit() {
    type Fault = fn(&Store);
    let faults: [(&str, Fault); 5] = [
        ("removed", |store| fs::remove_file(&store.path).unwrap()),
        ("renamed", |store| fs::rename(&store.path, store.beside("moved")).unwrap()),
        ("was replaced", |store| {
            fs::rename(store.beside("copy"), &store.path).unwrap();
        }),
        ("was replaced", |store| {
            fs::remove_file(&store.path).unwrap();
            drop(store.open());
        }),
        // This keeps the inode, and overwrites it with older content.
        ("was overwritten", |store| {
            fs::copy(store.beside("copy"), &store.path).unwrap();
        }),
    ];
    for (fragment, fault) in faults {
        let store = Store::new();
        let mut model = Model::default();
        let mut backend = store.open();
        backend.commit(model.step([put(1, 10, None)])).unwrap();
        fs::copy(&store.path, store.beside("copy")).unwrap();
        backend.commit(model.step([put(2, 10, None)])).unwrap();
        fault(&store);
        let failed = backend.commit(model.step([put(3, 10, None)])).unwrap_err();
        assert!(matches!(failed, BackendError::Replaced { .. }), "{failed}");
        assert!(failed.to_string().contains(fragment), "{fragment}: {failed}");
        println!("{failed}");
        assert!(backend.commit(model.step([put(4, 10, None)])).is_err(), "nothing works any more");
    }
}

/// A concurrent host transaction must not hide the overwrite either.
#[test]
fn rollback_detected_after_host_transaction() {
    let store = Store::new();
    let mut model = Model::default();
    let mut backend = store.open();
    backend.commit(model.step([put(1, 10, None)])).unwrap();
    fs::copy(&store.path, store.beside("copy")).unwrap();
    backend.commit(model.step([put(2, 10, None)])).unwrap();
    fs::copy(store.beside("copy"), &store.path).unwrap();
    let database = backend.database();
    let write = database.begin_write().unwrap();
    write.open_table(HOSTS).unwrap().insert("a", 1).unwrap();
    assert!(write.commit().unwrap_err().to_string().contains("was overwritten"));
    let failed = backend.commit(model.step([put(3, 10, None)])).unwrap_err();
    assert!(matches!(failed, BackendError::Replaced { .. }), "{failed}");
}

/// redb grows its file to a length of its own, which would cut the end off a larger backup.
#[test]
fn overwritten_file_is_not_resized() {
    let store = Store::new();
    let backend = store.open();
    let write = backend.database().begin_write().unwrap();
    let mut table = write.open_table(HOSTS).unwrap();
    fs::write(&store.path, vec![7; 4 << 20]).unwrap();
    let inserted = table.insert(&*"a".repeat(200_000), 1).map(drop);
    assert_eq!(fs::metadata(&store.path).unwrap().len(), 4 << 20);
    assert!(inserted.unwrap_err().to_string().contains("was overwritten"));
}

#[test]
fn restored_savepoint_fails_next_commit() {
    for disk in [None, Some(Disk::default())] {
        let store = Store::new();
        let mut model = Model::default();
        let mut backend = match disk {
            None => store.open(),
            Some(disk) => RedbBackend::with_storage(disk).unwrap(),
        };
        backend.commit(model.step([put(1, 10, None)])).unwrap();
        let database = backend.database();
        let savepoint = {
            let write = database.begin_write().unwrap();
            let savepoint = write.ephemeral_savepoint().unwrap();
            write.commit().unwrap();
            savepoint
        };
        backend.commit(model.step([put(2, 10, None)])).unwrap();
        let mut write = database.begin_write().unwrap();
        write.restore_savepoint(&savepoint).unwrap();
        write.commit().unwrap();
        let failed = backend.commit(model.step([put(3, 10, None)])).unwrap_err();
        assert!(matches!(failed, BackendError::Replaced { .. }), "{failed}");
        assert!(failed.to_string().contains("savepoint"), "{failed}");
        println!("{failed}");
    }
}

/// The host's own transactions are not tampering.
#[test]
fn host_writes_disturb_no_commit() {
    let store = Store::new();
    let mut model = Model::default();
    let mut backend = store.open();
    for n in 1..20 {
        backend.commit(model.step([put(n, 10, None)])).unwrap();
        insert(&backend.database(), HOSTS, "row", n.cast_unsigned());
    }
    assert_eq!(held(&mut backend), model.stored());
}

#[test]
fn host_rows_deleted_atomically_with_lease() {
    let store = Store::new();
    let mut model = Model::default();
    let mut backend = store.open().range_deleter(|write, delete| {
        assert_eq!(delete.lease, id(1));
        let mut table = write.open_table(HOSTS).map_err(|error| error.to_string())?;
        for item in &delete.items {
            let key = std::str::from_utf8(item.key()).unwrap();
            table.remove(key).map_err(|error| error.to_string())?;
        }
        Ok(())
    });
    insert(&backend.database(), HOSTS, "a", 1);
    insert(&backend.database(), HOSTS, "kept", 2);
    backend.commit(model.step([put(1, 10, None), put_item("a", 1)])).unwrap();
    backend.commit(model.step([range_delete(1, ["a"]), delete(1)])).unwrap();
    assert_eq!(hosts_rows(&backend.database()), ["kept"]);
    assert_eq!(held(&mut backend), model.stored());
    drop(backend);
    let mut backend = store.open();
    assert_eq!(hosts_rows(&backend.database()), ["kept"]);
    assert_eq!(backend.load().unwrap().snapshot, Snapshot::default());
}

#[test]
fn host_tables_share_file() {
    let store = Store::new();
    let mut model = Model::default();
    let mut backend = store.open();
    insert(&backend.database(), HOSTS, "one", 1);
    backend.commit(model.step([put(1, 10, None)])).unwrap();
    insert(&backend.database(), HOSTS, "two", 2);
    drop(backend);
    let mut backend = store.open();
    assert_eq!(hosts_rows(&backend.database()), ["one", "two"]);
    assert_eq!(held(&mut backend), model.stored());
}

/// This is the case of a host that keeps its log in the same file.
#[test]
fn host_transaction_syncs_deferred_commits() {
    let disk = Disk::default();
    let open = |disk| RedbBackend::with_storage(disk).unwrap();
    let mut model = Model::default();
    let mut backend = open(disk.clone()).synced_by_host();
    backend.commit(model.step([put(1, 10, None)])).unwrap();
    assert_eq!(held(&mut backend), model.stored());
    assert_eq!(held(&mut open(disk.after_power_loss())), Stored::default());
    insert(&backend.database(), HOSTS, "entry", 2);
    assert_eq!(held(&mut open(disk.after_power_loss())), model.stored());
}

#[test]
fn failed_commit_poisons_store() {
    let disk = Disk::default();
    let mut model = Model::default();
    let mut backend = RedbBackend::with_storage(disk.clone()).unwrap();
    backend.commit(model.step([put(1, 10, None)])).unwrap();
    let before = model.stored();
    let lost = model.step([put(2, 10, None)]);
    disk.set_fault(Some(Fault::Full));
    let failed = backend.commit(lost.clone()).unwrap_err();
    assert!(matches!(failed, BackendError::Io { doing: "write", .. }), "{failed}");
    println!("{failed}");
    disk.set_fault(None);
    let failed = backend.commit(lost.clone()).unwrap_err();
    assert!(matches!(failed, BackendError::Io { doing: "write", .. }), "{failed}");
    println!("{failed}");
    let failed = backend.load().unwrap_err();
    assert!(matches!(failed, BackendError::Io { doing: "read", .. }), "{failed}");
    println!("{failed}");
    drop(backend);
    let mut backend = RedbBackend::with_storage(disk).unwrap();
    assert_eq!(held(&mut backend), before);
    backend.commit(lost).unwrap();
    assert_eq!(held(&mut backend), model.stored());
}

#[test]
fn custom_storage_create_and_reopen() {
    let disk = Disk::default();
    let mut model = Model::default();
    let mut backend = RedbBackend::with_storage(disk.clone()).unwrap();
    assert_eq!(held(&mut backend), Stored::default());
    backend.commit(model.step([put(1, 10, None), put_item("a", 1)])).unwrap();
    drop(backend);
    assert_eq!(RedbBackend::with_storage(disk).unwrap().load().unwrap(), model.stored());
}

#[test]
fn interrupted_creation_is_redone() {
    // The length is set, and the header is missing or lacks only the magic number.
    let lengthened = Disk::default();
    lengthened.set_len(1_000_000).unwrap();
    let without_magic = Disk::default();
    without_magic.set_len(1_000_000).unwrap();
    without_magic.write(9, &[7; 300]).unwrap();
    // A redb database without our tables.
    let bare = Disk::default();
    drop(Database::builder().create_with_backend(bare.clone()).unwrap());
    for disk in [lengthened, without_magic, bare] {
        assert_eq!(RedbBackend::with_storage(disk).unwrap().load().unwrap(), Stored::default());
    }
}

#[test]
fn foreign_storage_rejected_and_untouched() {
    let text = Disk::default();
    text.set_len(5_000).unwrap();
    text.write(0, b"dear diary").unwrap();
    // Nine zero bytes do not make it an incomplete store.
    let zeros = Disk::default();
    zeros.set_len(10_000).unwrap();
    zeros.write(9_000, b"dear diary").unwrap();
    for disk in [text, zeros] {
        let before = disk.bytes();
        let refused = RedbBackend::with_storage(disk.clone()).unwrap_err();
        assert!(matches!(refused, BackendError::Foreign { .. }), "{refused}");
        assert_eq!(disk.bytes(), before);
    }
    let theirs = Disk::default();
    let database = Database::builder().create_with_backend(theirs.clone()).unwrap();
    insert(&database, HOSTS, "theirs", 1);
    drop(database);
    let refused = RedbBackend::with_storage(theirs.clone()).unwrap_err();
    assert!(matches!(refused, BackendError::Foreign { .. }), "{refused}");
    for slot in [64, 192] {
        theirs.write(slot, &[4]).unwrap();
    }
    let refused = RedbBackend::with_storage(theirs).unwrap_err();
    assert!(matches!(refused, BackendError::Newer { found: 4, supported: 3, .. }), "{refused}");
}

#[test]
fn custom_storage_detects_tampered_rows() {
    let disk = Disk::default();
    let mut model = Model::default();
    let mut backend = RedbBackend::with_storage(disk.clone()).unwrap();
    backend.commit(model.step([put(1, 10, None)])).unwrap();
    insert_lease(&backend.database(), 1, 11, u64::MAX);
    assert!(matches!(backend.load(), Err(BackendError::Damaged { .. })));
}

const META: TableDefinition<&str, u64> = TableDefinition::new("lessor.meta");
const LEASES: TableDefinition<i64, (u64, u64)> = TableDefinition::new("lessor.leases");
const ITEMS: TableDefinition<&[u8], i64> = TableDefinition::new("lessor.items");
pub(crate) const HOSTS: TableDefinition<&str, u64> = TableDefinition::new("host.rows");

/// A temporary directory for a store.
pub(crate) struct Store {
    directory: TempDir,
    pub(crate) path: PathBuf,
}

impl Store {
    pub(crate) fn new() -> Self {
        let directory = tempfile::tempdir().unwrap();
        Self { path: directory.path().join("leases.redb"), directory }
    }

    /// A closed store with a few leases and items, and its content.
    pub(crate) fn filled() -> (Self, Stored) {
        let store = Self::new();
        let mut model = Model::default();
        let mut backend = store.open();
        for n in 1..=40 {
            let remaining = (n % 3 == 0).then_some(5_000);
            let item = format!("a key that belongs to lease number {n}");
            backend.commit(model.step([put(n, 10_000, remaining), put_item(&item, n)])).unwrap();
        }
        let id_salt = backend.load().unwrap().id_salt;
        (store, Stored { id_salt, ..model.stored() })
    }

    pub(crate) fn open(&self) -> RedbBackend {
        RedbBackend::open(&self.path).unwrap()
    }

    fn beside(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    fn names(&self) -> Vec<String> {
        let entries = fs::read_dir(self.directory.path()).unwrap();
        let mut names: Vec<String> =
            entries.map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect();
        names.sort();
        names
    }

    /// Opens the file with plain redb.
    fn with_redb(&self, change: impl FnOnce(&Database)) {
        change(&Database::create(&self.path).unwrap());
    }

    /// Asserts that the store is rejected for this reason and left untouched. Returns the message.
    #[track_caller]
    fn refused(&self, reason: impl FnOnce(&BackendError) -> bool) -> String {
        let before = fs::read(&self.path).unwrap();
        let refused = RedbBackend::open(&self.path).unwrap_err();
        assert!(reason(&refused), "{refused}");
        assert!(fs::read(&self.path).unwrap() == before, "a refusal wrote to the file");
        assert_eq!(self.names(), ["leases.redb"]);
        println!("{refused}");
        refused.to_string()
    }

    /// Asserts that these bytes are rejected and untouched, or load as expected. Returns whether they were rejected.
    fn either_refused_or(&self, bytes: &[u8], stored: &Stored, what: &str) -> bool {
        // The file is overwritten in place, because creating one would dominate the test's time.
        let file = OpenOptions::new().write(true).create(true).truncate(false).open(&self.path);
        let file = file.unwrap();
        file.write_all_at(bytes, 0).unwrap();
        file.set_len(bytes.len() as u64).unwrap();
        match RedbBackend::open(&self.path) {
            Ok(mut backend) => {
                assert_eq!(backend.load().unwrap(), *stored, "{what}");
                false
            }
            Err(refused) => {
                println!("{what}: {refused}");
                assert!(
                    matches!(
                        refused,
                        BackendError::Damaged { .. }
                            | BackendError::Foreign { .. }
                            | BackendError::Newer { .. }
                    ),
                    "{what}: {refused}"
                );
                assert!(fs::read(&self.path).unwrap() == bytes, "{what}: the file was written to");
                true
            }
        }
    }
}

/// Builds consecutive transactions with correct digests.
#[derive(Clone, Default)]
pub(crate) struct Model(MemoryBackend);

impl Model {
    pub(crate) fn step(&mut self, changes: impl IntoIterator<Item = Change>) -> Transaction {
        let after = self.stored().applied;
        self.transaction(after.next(), false, changes.into_iter().collect())
    }

    pub(crate) fn reset(
        &mut self,
        to: u64,
        changes: impl IntoIterator<Item = Change>,
    ) -> Transaction {
        self.transaction(LogIndex(to), true, changes.into_iter().collect())
    }

    fn transaction(&mut self, applied: LogIndex, reset: bool, changes: Vec<Change>) -> Transaction {
        let after = self.stored().applied;
        let digest = Digest::default();
        let mut transaction = Transaction { after, applied, digest, reset, changes };
        let mut after = self.0.clone();
        after.commit(transaction.clone()).unwrap();
        let mut lessor = Lessor::new(&Config::default());
        lessor.recover(Instant::ZERO, &after.load().unwrap().snapshot).unwrap();
        transaction.digest = lessor.digest();
        self.0.commit(transaction.clone()).unwrap();
        transaction
    }

    pub(crate) fn stored(&self) -> Stored {
        self.0.clone().load().unwrap()
    }
}

/// A store's content without its random salt.
pub(crate) fn held(store: &mut impl Backend) -> Stored {
    Stored { id_salt: 0, ..store.load().unwrap() }
}

fn is_corrupt(error: &BackendError) -> bool {
    matches!(error, BackendError::Damaged { .. })
}

pub(crate) fn id(id: i64) -> LeaseId {
    LeaseId::new(id).unwrap()
}

pub(crate) fn put(lease: i64, ttl_ms: u64, remaining_ms: Option<u64>) -> Change {
    let ttl = Ttl::from_millis(ttl_ms);
    let remaining = remaining_ms.map(Ttl::from_millis);
    Change::Write(Write::PutLease(LeaseRecord { id: id(lease), ttl, remaining }))
}

pub(crate) fn delete(lease: i64) -> Change {
    Change::Write(Write::DeleteLease(id(lease)))
}

pub(crate) fn put_item(item: &str, lease: i64) -> Change {
    Change::Write(Write::PutItem(item.into(), id(lease)))
}

pub(crate) fn delete_item(item: &str) -> Change {
    Change::Write(Write::DeleteItem(item.into()))
}

pub(crate) fn range_delete<const N: usize>(lease: i64, items: [&str; N]) -> Change {
    Change::RangeDelete(RangeDelete { lease: id(lease), items: items.map(Item::from).into() })
}

pub(crate) fn insert<K: redb::Key + 'static, V: redb::Value + 'static>(
    database: &Database,
    table: TableDefinition<'_, K, V>,
    key: K::SelfType<'_>,
    value: V::SelfType<'_>,
) {
    let write = database.begin_write().unwrap();
    write.open_table(table).unwrap().insert(key, value).unwrap();
    write.commit().unwrap();
}

fn insert_lease(database: &Database, id: i64, ttl_ms: u64, remaining_ms: u64) {
    insert(database, LEASES, id, (ttl_ms, remaining_ms));
}

pub(crate) fn hosts_rows(database: &Database) -> Vec<String> {
    let table = database.begin_read().unwrap().open_table(HOSTS).unwrap();
    let rows = table.range::<&str>(..).unwrap();
    rows.map(|row| row.unwrap().0.value().to_owned()).collect()
}

#[test]
fn store_with_log_requires_log() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("leases.redb");
    let open = || RedbBackend::open(&path).unwrap();
    let write = open().database().begin_write().unwrap();
    write.open_table(RedbBackend::LOG).unwrap();
    write.commit().unwrap();
    assert!(matches!(open().load(), Err(BackendError::OfGroup { .. })));
    open().synced_by_host().load().unwrap();
    let write = open().database().begin_write().unwrap();
    write.delete_table(RedbBackend::LOG).unwrap();
    write.commit().unwrap();
    open().load().unwrap();
}
