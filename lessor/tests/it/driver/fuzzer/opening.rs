//! Creates and opens the store: by several processes at once, after a crash, and on damaged copies.

use std::io::ErrorKind;
use std::path::Path;

use lessor::backend::{Backend as _, BackendError, RedbBackend};
use lessor::{Digest, LogIndex, Transaction, Ttl};
use redb::{Database, ReadableDatabase as _, TableDefinition, WriteTransaction};
use test_support::disk::{self, Disk, Power};

use super::files::{Directory, STORE};
use super::poll_once;
use super::world::{World, expect_eq};

const META: TableDefinition<&str, u64> = TableDefinition::new("lessor.meta");
const LEASES: TableDefinition<i64, (u64, u64)> = TableDefinition::new("lessor.leases");
const ITEMS: TableDefinition<&[u8], i64> = TableDefinition::new("lessor.items");
const OWN: TableDefinition<&str, ()> = TableDefinition::new("own");

/// Prepares the directory, perhaps with the remains of a process that failed while it created the store.
pub(super) fn prepare(world: &mut World) {
    let directory = world.store.directory.clone();
    if !world.store.has_path {
        directory.add(STORE, Vec::new());
        directory.state().entries.sync();
    }
    if world.one_in(2) {
        return;
    }
    let operations = world.index(30) as u64;
    world.say(format_args!("a process that creates the store dies after {operations} operations"));
    directory.state().power.fail_after(Some(operations));
    drop(try_open(&directory, world.store.has_path));
    directory.state().power.fail_after(None);
    if world.one_in(2) {
        world.store.directory = directory.after_power_loss(&mut || world.one_in(2));
    }
}

/// Lets some processes open the store at once. Exactly one must succeed.
pub(super) fn race(world: &mut World) -> RedbBackend {
    const UNRELATED: [&str; 5] =
        ["leases.newer", "leases.new.1", "leases.new.1.x", "leases.new..1", "other.new"];
    let directory = world.store.directory.clone();
    let is_new = directory.find(STORE).is_err();
    if is_new {
        for name in UNRELATED.iter().chain(&["leases.new", "leases.new.0.12"]) {
            directory.add(name, Vec::new());
        }
    }
    let failing = [("link", ErrorKind::Unsupported), ("rename", ErrorKind::Unsupported)];
    directory.state().failing = Some(world.pick(&failing));
    directory.state().collisions = world.index(2);
    directory.state().is_current = world.one_in(2);
    let count = world.pick(&[1, 1, 2, 3]);
    world.say(format_args!("the store is opened, by {count} at once"));
    let start = |_| Box::pin(open(&directory, world.store.has_path, world.random | 1));
    let mut processes = Vec::from_iter((0..count).map(start));
    let mut stores = Vec::new();
    while !processes.is_empty() {
        let position = world.index(processes.len());
        let calls = 0..world.pick(&[1, 2, 12]);
        if let Some(result) = calls.into_iter().find_map(|_| poll_once(&mut processes[position])) {
            drop(processes.remove(position));
            match result {
                Ok(store) => stores.push(store),
                Err(BackendError::Locked { .. }) => {}
                Err(error) => {
                    panic!("expected an open to succeed or be locked out, but got: {error}")
                }
            }
        }
    }
    expect_eq("the processes that have opened the store", &1, &stores.len());
    if is_new {
        let names =
            Vec::from_iter(directory.state().entries.names().map(|it| it.as_os_str().to_owned()));
        let expected = UNRELATED.iter().chain(&[STORE]).map(Into::into).collect();
        expect_eq("the files after the store's creation", &expected, &names);
    }
    stores.remove(0)
}

/// Opens a copy of the store that is damaged, or that lies in an unusual place.
pub(super) fn open_copy(world: &mut World) {
    let disk = world.store.inode.disk.clone();
    let mut bytes = disk.surviving_bytes(&mut || world.one_in(2));
    let directory = Directory::default();
    let mut has_path = world.one_in(2);
    let (what, expected) = match world.index(7) {
        0 => damage_bytes(world, &mut bytes),
        1 | 2 => edit(&mut bytes, |write| damage_rows(world, write)),
        3 => {
            has_path = true;
            let (call, kind, expected) = world.pick(&[
                ("open", ErrorKind::IsADirectory, "name a file in it"),
                ("open", ErrorKind::InvalidInput, "not a regular file"),
                ("open", ErrorKind::PermissionDenied, "open the lease store: permission denied"),
                ("open", ErrorKind::NotFound, "dangling symlink"),
                ("create", ErrorKind::NotFound, "directory data does not exist"),
                ("create", ErrorKind::PermissionDenied, "create the lease store: permission"),
                ("stat", ErrorKind::PermissionDenied, SUCCESS),
                ("sync", ErrorKind::Unsupported, SUCCESS),
                ("sync", ErrorKind::Other, "cannot fsync the directory"),
            ]);
            world.say(format_args!("in another directory, `{call}` fails: {kind}"));
            directory.state().failing = Some((call, kind));
            ("a failing directory", expected)
        }
        4 => return misuse(world, bytes),
        5 => return overwrite(world, bytes),
        _ => ("nothing but a power loss", SUCCESS),
    };
    // Custom storage that is empty gets a new store.
    has_path |= bytes.is_empty();
    let inode = directory.add(STORE, bytes.clone());
    if directory.state().failing.is_some_and(|it| it.0 == "create") {
        directory.unlink(STORE);
    }
    world.say(format_args!("a copy of the store with {what} is opened"));
    let opened = try_open(&directory, has_path);
    assert!(
        opened.is_ok() || !has_path || inode.disk.bytes() == bytes,
        "expected a rejected file with {what} to stay unchanged, but it was written to"
    );
    let loaded = opened.and_then(|mut store| store.load()).map(|stored| {
        expect_eq("the index that survives a power loss", &world.store.durable, &stored.applied);
    });
    expect_outcome(format_args!("opening a store with {what}"), expected, &loaded);
}

/// Returns the damage in words, and a part of the expected error.
fn damage_bytes(world: &mut World, bytes: &mut Vec<u8>) -> (&'static str, &'static str) {
    match world.index(7) {
        0 => {
            bytes.clear();
            ("no bytes", "an empty file")
        }
        1 => {
            *bytes = vec![b'x'; world.pick(&[9, 192, 193, 5_000])];
            ("another program's content", "not a redb file")
        }
        2 => {
            bytes.truncate(world.pick(&[100, 4_096]));
            ("its end cut off", "corrupt lease store")
        }
        3 => {
            bytes[64] += 1;
            bytes[192] += 1;
            ("a newer format of redb", "use a newer lessor")
        }
        4 => {
            bytes[64] += 1;
            bytes[192] += 2;
            ("a damaged format number", "corrupt lease store")
        }
        5 => {
            bytes[..world.pick(&[9, 4_096])].fill(0);
            ("a zeroed header", "not a redb file")
        }
        _ => {
            edit(bytes, |write| drop(write.open_table(OWN).unwrap().insert("canary", ())));
            let position = bytes.windows(6).position(|it| it == b"canary").unwrap();
            bytes[position] ^= 1;
            ("a flipped bit in the host's table", "corrupt lease store")
        }
    }
}

/// Returns the damage in words, and a part of the expected error.
fn damage_rows(world: &mut World, write: &WriteTransaction) -> (&'static str, &'static str) {
    let max = Ttl::MAX.as_millis();
    match world.index(9) {
        0 => {
            let (key, value, what, expected) = world.pick(&[
                ("format", 0, "format 0", "invalid format"),
                ("format", 3, "format 3", "use a newer lessor"),
                ("digest", 7, "a wrong digest", "key \"digest\""),
            ]);
            write.open_table(META).unwrap().insert(key, value).unwrap();
            (what, expected)
        }
        1 => {
            let key = world.pick(&["format", "applied", "digest"]);
            write.open_table(META).unwrap().remove(key).unwrap();
            ("incomplete metadata", "missing")
        }
        2 => {
            write.open_table(ITEMS).unwrap().insert(&b"orphan"[..], 77).unwrap();
            ("an item without a lease", "its lease 77 does not exist")
        }
        3 => {
            write.delete_table(META).unwrap();
            ("no metadata", "not a lease store")
        }
        4 => {
            write.delete_table(LEASES).unwrap();
            ("no table of leases", "corrupt lease store")
        }
        5 => {
            write.open_table(RedbBackend::LOG).unwrap();
            ("a log", "member of a group")
        }
        _ => {
            let (id, row, what, expected) = world.pick(&[
                (0, (5, 5), "lease 0", "invalid lease ID"),
                (77, (0, u64::MAX), "a TTL of 0", ": TTL of"),
                (77, (max + 1, u64::MAX), "a TTL above the limit", ": TTL of"),
                (77, (5, 0), "a checkpoint of 0", "remaining TTL of"),
                (77, (5, 6), "a checkpoint above its TTL", "remaining TTL of"),
                (77, (max, max), "a further valid lease", "key \"digest\""),
            ]);
            write.open_table(LEASES).unwrap().insert(id, row).unwrap();
            (what, expected)
        }
    }
}

/// Lets the host get in the way of a commit to an open copy.
fn misuse(world: &mut World, bytes: Vec<u8>) {
    let directory = Directory::default();
    let disk = directory.add(STORE, bytes).disk;
    let mut store = intact(try_open(&directory, true));
    let mut after = world.store.durable;
    let write = store.database().begin_write().unwrap();
    write.open_table(OWN).unwrap();
    let (what, expected) = match world.index(3) {
        0 => {
            after = after.next();
            ("a skipped transaction", "rejected")
        }
        1 => {
            write.open_table(META).unwrap().remove("applied").unwrap();
            ("the host's write to `lessor.meta`", "found applied index missing")
        }
        _ => {
            disk.set_fault(Some(disk::Fault::FailedFsync));
            ("the host's failed fsync", "input/output error")
        }
    };
    world.say(format_args!("a copy of the store commits after {what}"));
    let is_committed = write.commit().is_ok();
    let mut left = disk.bytes();
    let digest = Digest::default();
    let applied = LogIndex(after.0 + 1);
    let committed =
        store.commit(Transaction { after, applied, digest, reset: true, changes: Vec::new() });
    expect_outcome(format_args!("a commit after {what}"), expected, &committed);
    let (database, _) = database(&mut left);
    let is_found = database.begin_read().unwrap().open_table(OWN).is_ok();
    expect_eq("whether the next open finds the host's transaction", &is_committed, &is_found);
}

/// Overwrites an open copy during a transaction of the host, which may be larger than redb's cache.
fn overwrite(world: &mut World, bytes: Vec<u8>) {
    world.say("a copy of the store is overwritten while the host writes");
    let directory = Directory::default();
    let disk = directory.add(STORE, bytes).disk;
    let store = intact(try_open(&directory, true));
    let write = store.database().begin_write().unwrap();
    let mut table = write.open_table(OWN).unwrap();
    disk.damage(|bytes| bytes.fill(7));
    let before = disk.bytes();
    let written = (0..20).try_for_each(|key| table.insert(&*format!("{key:2000}"), ()).map(drop));
    drop(table);
    let is_committed = written.is_ok() && write.commit().is_ok();
    expect_eq("whether a commit to an overwritten file succeeds", &false, &is_committed);
    drop(store);
    expect_eq("the length of an overwritten file", &before.len(), &disk.bytes().len());
    expect_eq("whether an overwritten file is left alone", &true, &(disk.bytes() == before));
}

fn edit<T>(bytes: &mut Vec<u8>, change: impl FnOnce(&WriteTransaction) -> T) -> T {
    let (database, disk) = database(bytes);
    let write = database.begin_write().unwrap();
    let output = change(&write);
    write.commit().unwrap();
    drop(database);
    *bytes = disk.bytes();
    output
}

fn database(bytes: &mut Vec<u8>) -> (Database, Disk) {
    let disk = Disk::new(std::mem::take(bytes), &Power::default());
    (Database::builder().create_with_backend(disk.clone()).unwrap(), disk)
}

async fn open(
    directory: &Directory,
    has_path: bool,
    salt: u64,
) -> Result<RedbBackend, BackendError> {
    if !has_path {
        let storage = directory.find(STORE).unwrap().open();
        return Ok(RedbBackend::with_storage(storage)?.with_id_salt(salt));
    }
    let path = Path::new(if directory.state().is_current { "" } else { "data" }).join(STORE);
    RedbBackend::open_in(directory, &path, || salt).await
}

fn try_open(directory: &Directory, has_path: bool) -> Result<RedbBackend, BackendError> {
    let mut open = Box::pin(open(directory, has_path, 1));
    let result = (0..1_000).find_map(|_| poll_once(&mut open));
    result.expect("expected an open to end, but it has made 1,000 calls to the file system")
}

/// Unwraps the result of a call to an intact store.
#[track_caller]
pub(super) fn intact<T>(result: Result<T, BackendError>) -> T {
    match result {
        Ok(value) => value,
        Err(error) => panic!("expected an intact store to be readable, but got: {error}"),
    }
}

/// Checks that the text of an error contains `expected`.
#[track_caller]
pub(super) fn expect_outcome(
    subject: impl std::fmt::Display,
    expected: &str,
    outcome: &Result<(), BackendError>,
) {
    let actual = outcome.as_ref().map_or_else(ToString::to_string, |()| SUCCESS.into());
    assert!(actual.contains(expected), "{subject}: expected {expected:?}, but got {actual:?}");
}

pub(super) const SUCCESS: &str = "success";
