//! Corrupt stores and arbitrary transactions. A corrupt store either opens at a committed state and accepts further
//! commits, or is rejected unchanged. All backends must agree.

use std::fs;
use std::panic;
use std::path::PathBuf;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, Ordering};

use arbitrary::{Arbitrary, Unstructured};
use lessor::backend::{Backend, BackendError, MemoryBackend, RedbBackend, Stored};
use lessor::{
    Change, Command, Config, Digest, Effect, Instant, Item, LeaseId, Lessor, LogIndex, Transaction,
    Ttl, Write,
};
use lessor_sim::env::disk::FaultyDisk;
use lessor_sim::env::journal::JournalBackend;
use redb::StorageBackend as _;
use redb::backends::InMemoryBackend;

use crate::{Canary, records};

/// The changes to a store's bytes.
#[derive(Arbitrary, Debug)]
struct Corruption {
    /// Whether the store was closed, rather than left open by a crash.
    closed: bool,
    /// How many bytes are truncated.
    missing: Option<u32>,
    patches: Vec<Patch>,
}

/// Flips bits, starting at a non-zero byte.
#[derive(Arbitrary, Debug)]
struct Patch {
    position: u32,
    xor: Vec<u8>,
}

/// The bytes of an intact store, and its committed states in order.
struct Original {
    bytes: Vec<u8>,
    used: Vec<usize>,
    history: Vec<Stored>,
}

impl Original {
    fn new(bytes: Vec<u8>, history: Vec<Stored>) -> Self {
        let used = (0..bytes.len()).filter(|position| bytes[*position] != 0).collect();
        Self { bytes, used, history }
    }

    fn corrupt(&self, corruption: &Corruption) -> Vec<u8> {
        let mut bytes = self.bytes.clone();
        for Patch { position, xor } in &corruption.patches {
            let start = self.used[*position as usize % self.used.len()];
            for (byte, other) in bytes[start..].iter_mut().zip(xor) {
                *byte ^= other;
            }
        }
        if let Some(missing) = corruption.missing {
            bytes.truncate(bytes.len() - missing as usize % bytes.len());
        }
        bytes
    }
}

/// Commits arbitrary transactions to every backend. A digest of 0 is replaced by the valid one.
pub(crate) fn compare_backends(transactions: Vec<Transaction>, canary: Canary) {
    let mut memory = MemoryBackend::new();
    let disk = FaultyDisk::new();
    let mut journal = journal_on(&disk);
    journal.load().expect("the disk is empty");
    let mut redb = RedbBackend::with_storage(InMemoryBackend::new()).expect("it is empty");
    for mut transaction in transactions {
        let before = memory.clone();
        let committed = memory.commit(transaction.clone()).is_ok();
        assert!(committed || memory == before, "a rejected commit changed the store");
        if transaction.digest == Digest::default() {
            transaction.digest = digest_of(&mut memory).unwrap_or_default();
            memory = before;
            assert_eq!(memory.commit(transaction.clone()).is_ok(), committed);
        }
        assert_eq!(journal.commit(transaction.clone()).is_ok(), committed, "the journal");
        if canary == Canary::LostWrite {
            transaction
                .changes
                .retain(|change| !matches!(change, Change::Write(Write::PutItem(..))));
        }
        assert_eq!(redb.commit(transaction).is_ok(), committed, "redb");
    }
    let stored = memory.load().expect("it is in memory");
    let digest = digest_of(&mut memory);
    let valid = digest == Some(stored.digest);
    check_load(redb.load(), valid, &stored);
    // The journal treats a state at index 0 as empty, and does not verify its digest.
    let valid = valid || digest.is_some() && stored.applied == LogIndex(0);
    drop(journal);
    check_load(journal_on(&disk).load(), valid, &stored);
    records::recover(&stored.snapshot, canary);
}

/// The digest of the stored snapshot, if that is consistent.
fn digest_of(backend: &mut MemoryBackend) -> Option<Digest> {
    let snapshot = backend.load().expect("it is in memory").snapshot;
    let mut lessor = Lessor::new(&Config::default());
    lessor.recover(Instant::ZERO, &snapshot).ok().map(|()| lessor.digest())
}

fn check_load(loaded: Result<Stored, BackendError>, valid: bool, stored: &Stored) {
    match loaded {
        Ok(loaded) => {
            assert_eq!(&loaded, stored, "the backends disagree");
            assert!(valid, "an invalid state was loaded: {stored:?}");
        }
        Err(error) => assert!(!valid, "a valid state was rejected: {error}"),
    }
}

/// Opens a corrupt redb file.
pub(crate) fn corrupt_redb(bytes: &[u8], canary: Canary) {
    static CLOSED: LazyLock<Original> = LazyLock::new(|| redb_file(true));
    static OPEN: LazyLock<Original> = LazyLock::new(|| redb_file(false));
    let Ok(corruption) = Corruption::arbitrary(&mut Unstructured::new(bytes)) else { return };
    let original = if corruption.closed { &*CLOSED } else { &*OPEN };
    let corrupt = original.corrupt(&corruption);
    // After a crash, one bit without a checksum selects the valid commit, so flipping it rolls the file back.
    let switched =
        !corruption.closed && original.bytes.get(PRIMARY_SLOT) != corrupt.get(PRIMARY_SLOT);
    let last = original.history.len() - 1;
    let history = &original.history[if switched { 0 } else { last }..];

    let path = file("corrupt");
    fs::write(&path, &corrupt).expect("the temporary directory is writable");
    match open(&path) {
        Ok(mut backend) => {
            let stored = check_accepted(&mut backend, history, canary);
            drop(backend);
            let again = open(&path).and_then(|mut backend| backend.load());
            check_reopened(&stored, again, canary);
        }
        Err(error) => {
            check_rejected(&error);
            if canary == Canary::TouchedFile {
                fs::write(&path, b"touched").expect("it was written before");
            }
            let left = fs::read(&path).expect("it was written before");
            assert!(left == corrupt, "a rejected file was modified: {error}");
        }
    }
}

/// Opens a corrupt copy of the simulator's journal.
pub(crate) fn corrupt_journal(bytes: &[u8], canary: Canary) {
    static JOURNAL: LazyLock<Original> = LazyLock::new(journal);
    let Ok(corruption) = Corruption::arbitrary(&mut Unstructured::new(bytes)) else { return };
    let disk = disk_with(&JOURNAL.corrupt(&corruption));
    let mut backend = journal_on(&disk);
    match backend.load() {
        Ok(_) => {
            // A journal cannot tell a corrupt tail from a torn write.
            let stored = check_accepted(&mut backend, &JOURNAL.history, canary);
            drop(backend);
            check_reopened(&stored, journal_on(&disk).load(), canary);
        }
        Err(error) => check_rejected(&error),
    }
}

/// Opens arbitrary bytes as a journal.
pub(crate) fn arbitrary_journal(bytes: &[u8], canary: Canary) {
    let disk = disk_with(bytes);
    match journal_on(&disk).load() {
        Ok(stored) => records::recover(&stored.snapshot, canary),
        Err(error) => check_rejected(&error),
    }
}

/// Hides the panics that [`RedbBackend::open`] catches from libFuzzer's hook, which aborts on any panic. Call it after
/// that hook is installed.
pub fn ignore_panics_in_open() {
    let hook = panic::take_hook();
    panic::set_hook(Box::new(move |panic| {
        if !OPENING.load(Ordering::Relaxed) {
            hook(panic);
        }
    }));
}

/// Whether a file is being opened.
static OPENING: AtomicBool = AtomicBool::new(false);

fn open(path: &PathBuf) -> Result<RedbBackend, BackendError> {
    OPENING.store(true, Ordering::Relaxed);
    let opened = RedbBackend::open(path);
    OPENING.store(false, Ordering::Relaxed);
    opened
}

/// Checks that the store holds a committed state, commits once more, and returns the new state.
fn check_accepted(backend: &mut impl Backend, history: &[Stored], canary: Canary) -> Stored {
    let mut stored = backend.load().expect("it was read before");
    if canary == Canary::SilentLoss && stored.applied > LogIndex(2) {
        stored = Stored::default();
    }
    let known = history.contains(&stored);
    assert!(known, "not a state committed since {}: {stored:?}", history[0].applied);
    let mut lessor = Lessor::new(&Config::default());
    lessor.recover(Instant::ZERO, &stored.snapshot).expect("it was valid once");
    let id = LeaseId::new(99).expect("the ID is not 0");
    let ttl = Ttl::from_secs(9);
    let transaction = transaction(&mut lessor, stored.applied, Command::Grant { id, ttl });
    stored = Stored {
        applied: transaction.applied,
        digest: transaction.digest,
        id_salt: stored.id_salt,
        snapshot: lessor.snapshot(),
    };
    backend.commit(transaction).expect("an opened store is writable");
    stored
}

fn check_reopened(stored: &Stored, again: Result<Stored, BackendError>, canary: Canary) {
    let mut again = again.expect("an opened store can be reopened");
    if canary == Canary::LostCommit {
        again = Stored::default();
    }
    assert_eq!(&again, stored, "the commit after the corruption is lost");
}

fn check_rejected(error: &BackendError) {
    let text = error.to_string();
    assert!(text.lines().count() == 1 && text.len() > 20, "malformed message: {text:?}");
    assert!(!matches!(error, BackendError::Other(_) | BackendError::Locked { .. }), "{error:?}");
}

/// Commits a few grants, attaches and other commands, and returns each state.
fn write_history(backend: &mut impl Backend) -> Vec<Stored> {
    let mut lessor = Lessor::new(&Config::default());
    let mut history = vec![backend.load().expect("it is new")];
    let ids = [1, 2, i64::MIN, i64::MAX, 3].map(|id| LeaseId::new(id).expect("the ID is not 0"));
    let grants = ids.map(|id| Command::Grant { id, ttl: Ttl::from_secs(60) });
    let attaches = ids.map(|id| {
        let items = [format!("a/{id}"), format!("b/{id}/{}", "long".repeat(9))];
        Command::Attach { id, items: items.into_iter().map(Item::from).collect() }
    });
    let checkpoint = lessor::Checkpoint { id: ids[1], remaining: Some(Ttl::from_secs(30)) };
    let rest = [
        Command::Revoke { id: ids[0] },
        Command::Checkpoint { checkpoints: vec![checkpoint] },
        Command::Detach { id: ids[2], items: vec![Item::from(format!("a/{}", ids[2]))] },
    ];
    for command in grants.into_iter().chain(attaches).chain(rest) {
        let applied = history.last().expect("the history is not empty").applied;
        backend.commit(transaction(&mut lessor, applied, command)).expect("the index is next");
        history.push(backend.load().expect("the store is intact"));
    }
    history
}

/// The transaction of one command, after an index of the log.
fn transaction(lessor: &mut Lessor, after: LogIndex, command: Command) -> Transaction {
    lessor.apply(Instant::ZERO, command).expect("the command is valid");
    let mut changes = Vec::new();
    while let Some(effect) = lessor.poll_effect() {
        match effect {
            Effect::Write(write) => changes.push(Change::Write(write)),
            Effect::RangeDelete(delete) => changes.push(Change::RangeDelete(delete)),
            Effect::Expired(_) | Effect::Checkpoint(_) | Effect::Renewed { .. } => {
                unreachable!("it is not primary")
            }
            Effect::Host(_) => unreachable!("there is no such command"),
        }
    }
    let applied = after.next();
    let digest = lessor.digest();
    Transaction { after, applied, digest, reset: false, changes }
}

fn redb_file(closed: bool) -> Original {
    let path = file("original");
    let _absent = fs::remove_file(&path);
    let mut backend = RedbBackend::open(&path).expect("the temporary directory is writable");
    let history = write_history(&mut backend);
    if closed {
        drop(backend);
        return Original::new(fs::read(&path).expect("it is closed"), history);
    }
    // Reading the file while it is open gives the bytes that a kill would leave.
    let bytes = fs::read(&path).expect("locks are advisory");
    Original::new(bytes, history)
}

fn journal() -> Original {
    let disk = FaultyDisk::new();
    let history = write_history(&mut journal_on(&disk));
    let mut bytes = disk.platter();
    // Trailing zeros are significant, so some are kept.
    let end = bytes.iter().rposition(|byte| *byte != 0).expect("it is not empty");
    bytes.truncate(end + 40);
    Original::new(bytes, history)
}

/// Opens the journal of an unused disk.
fn journal_on(disk: &FaultyDisk) -> JournalBackend {
    JournalBackend::new(disk.mount()).expect("the disk is not in use")
}

fn disk_with(bytes: &[u8]) -> FaultyDisk {
    let disk = FaultyDisk::new();
    let failed = "the disk is fine";
    let mount = disk.mount();
    mount.set_len(bytes.len() as u64).expect(failed);
    mount.write(0, bytes).expect(failed);
    mount.sync_data().expect(failed);
    disk
}

/// A temporary path that is unique to this process.
#[expect(clippy::disallowed_methods, reason = "several processes may fuzz at once")]
fn file(name: &str) -> PathBuf {
    std::env::temp_dir().join(format!("lessor-fuzz-{}-{name}", std::process::id()))
}

/// The byte of a redb file that says which of its two commits is valid.
const PRIMARY_SLOT: usize = 9;
