//! A lightweight store for most seeds: a journal of transactions, with one write and one fsync per
//! commit, on the same simulated disk as redb.
//!
//! A record consists of its length, a checksum and the transaction in postcard format. Data after
//! the last valid record may be a torn write, and is discarded. A valid record after an invalid one
//! indicates corruption.

use std::io;
use std::ops::Bound;
use std::path::PathBuf;

use lessor::backend::{Backend, BackendError, MemoryBackend, Stored};
use lessor::{Change, Config, Instant, Lessor, LogIndex, Transaction};
use redb::StorageBackend as _;

use crate::env::disk::Mount;
use crate::model::HostData;

/// A lease store backed by an append-only journal.
pub struct JournalBackend {
    mount: Mount,
    /// `end` is the offset of the next record, and `capacity` is the file's length.
    end: u64,
    capacity: u64,
    /// The length of the torn write after `end`, until it is erased.
    torn: usize,
    applied: LogIndex,
    /// The host's data, and its replies from the last commit.
    host: HostData,
    replies: Vec<(LogIndex, Vec<u8>)>,
}

impl JournalBackend {
    /// Opens the journal on a disk, which may be empty. Call [`load`](Backend::load) before any
    /// other method.
    ///
    /// # Errors
    ///
    /// [`BackendError::Locked`] if the journal is already open, and [`BackendError::Io`] if the
    /// disk fails.
    pub fn new(mount: Mount) -> Result<Self, BackendError> {
        match mount.try_lock_range(Bound::Unbounded, Bound::Unbounded) {
            Ok(true) => Ok(Self {
                mount,
                end: 0,
                capacity: 0,
                torn: 0,
                applied: LogIndex(0),
                host: HostData::default(),
                replies: Vec::new(),
            }),
            Ok(false) => Err(BackendError::Locked { path: path() }),
            Err(error) => Err(failed("lock", io::Error::other(error.to_string()))),
        }
    }

    /// Applies a transaction to the host's data.
    fn apply_to_host(&mut self, transaction: &Transaction) {
        if transaction.reset {
            self.host = HostData::default();
        }
        self.replies.clear();
        for change in &transaction.changes {
            if let (reply, Change::Host(index, _)) = (self.host.change(change), change) {
                self.replies.extend(reply.map(|reply| (*index, reply)));
            }
        }
    }
}

/// Releases the file lock.
impl Drop for JournalBackend {
    fn drop(&mut self) {
        // This fails only if the process was killed, which releases the lock too.
        let _ = self.mount.close();
    }
}

impl Backend for JournalBackend {
    fn load(&mut self) -> Result<Stored, BackendError> {
        self.capacity = self.mount.len().map_err(|error| failed("read", error))?;
        let mut bytes = vec![0; usize::try_from(self.capacity).unwrap_or(usize::MAX)];
        self.mount.read(0, &mut bytes).map_err(|error| failed("read", error))?;
        let mut rest = &*bytes;
        let mut store = MemoryBackend::new();
        self.host = HostData::default();
        while let Some((transaction, remainder)) = decode_record(rest) {
            self.apply_to_host(&transaction);
            store.commit(transaction)?;
            rest = remainder;
        }
        let end = bytes.len() - rest.len();
        // A record's length is nonzero, so none starts in the trailing zeros.
        let written = rest.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
        if let Some(position) =
            (1..written).find(|position| decode_record(&rest[*position..]).is_some())
        {
            return Err(damaged(format!(
                "a valid record at byte {} follows a corrupt one",
                end + position
            )));
        }
        self.end = end as u64;
        self.torn = written;
        let stored = store.load()?;
        self.applied = stored.applied;
        let mut lessor = Lessor::new(&Config::default());
        let recovered = lessor.recover(Instant::ZERO, &stored.snapshot);
        recovered.map_err(|error| damaged(error.to_string()))?;
        if stored.applied > LogIndex(0) && lessor.digest() != stored.digest {
            let computed = lessor.digest();
            let digest = stored.digest;
            return Err(damaged(format!("the digest is {digest}, but the leases give {computed}")));
        }
        Ok(stored)
    }

    fn commit(&mut self, transaction: Transaction) -> Result<(), BackendError> {
        if transaction.after != self.applied {
            let after = transaction.after;
            let stored = self.applied;
            return Err(BackendError::OutOfOrder { after, stored });
        }
        let applied = transaction.applied;
        let record = encode_record(&transaction);
        let end = self.end + record.len() as u64;
        let write = || {
            // Erase the torn write that recovery has discarded. Otherwise a second torn write could complete it.
            if self.torn > 0 {
                self.mount.write(self.end, &vec![0; self.torn])?;
                self.mount.sync_data()?;
            }
            // Zeros after the last record mark the end of the journal.
            let needed = end + HEADER_BYTES as u64;
            if needed > self.capacity {
                self.mount.set_len(needed.next_multiple_of(GROWTH_BYTES))?;
            }
            self.mount.write(self.end, &record)?;
            self.mount.sync_data()
        };
        write().map_err(|error| failed("write", error))?;
        self.apply_to_host(&transaction);
        self.capacity =
            self.capacity.max((end + HEADER_BYTES as u64).next_multiple_of(GROWTH_BYTES));
        self.end = end;
        self.torn = 0;
        self.applied = applied;
        Ok(())
    }

    fn take_replies(&mut self) -> Vec<(LogIndex, Vec<u8>)> {
        std::mem::take(&mut self.replies)
    }

    fn host_state(&mut self) -> Result<Vec<u8>, BackendError> {
        Ok(self.host.encode())
    }
}

/// The offset of the last valid record. Corruption in that record looks like a torn write.
pub(crate) fn last_record_offset(file: &[u8]) -> usize {
    let mut rest = file;
    let mut offset = 0;
    while let Some((_, remainder)) = decode_record(rest) {
        offset = file.len() - rest.len();
        rest = remainder;
    }
    offset
}

fn encode_record(transaction: &Transaction) -> Vec<u8> {
    let mut bytes = postcard::to_extend(transaction, vec![0; HEADER_BYTES])
        .expect("it has no unsized sequence");
    let length = (bytes.len() - HEADER_BYTES) as u64;
    bytes[..8].copy_from_slice(&length.to_le_bytes());
    let checksum = checksum(&bytes[HEADER_BYTES..]);
    bytes[8..HEADER_BYTES].copy_from_slice(&checksum.to_le_bytes());
    bytes
}

/// Decodes the record at the start of `bytes`, and returns it with the remaining bytes.
fn decode_record(bytes: &[u8]) -> Option<(Transaction, &[u8])> {
    let (length, rest) = bytes.split_first_chunk()?;
    let (sum, rest) = rest.split_first_chunk()?;
    let length = usize::try_from(u64::from_le_bytes(*length)).ok().filter(|length| *length > 0)?;
    let (body, remainder) = rest.split_at_checked(length)?;
    if checksum(body) != u64::from_le_bytes(*sum) {
        return None;
    }
    Some((postcard::from_bytes(body).ok()?, remainder))
}

/// FNV-1a, over eight bytes at a time.
fn checksum(bytes: &[u8]) -> u64 {
    let words = bytes.chunks(8).map(|chunk| {
        let mut word = [0; 8];
        word[..chunk.len()].copy_from_slice(chunk);
        u64::from_le_bytes(word)
    });
    words.fold(0xcbf2_9ce4_8422_2325, |hash, word| {
        (hash ^ word).wrapping_mul(0x0100_0000_01b3).rotate_left(23)
    })
}

fn failed(doing: &'static str, error: io::Error) -> BackendError {
    BackendError::Io { path: path(), doing, error }
}

fn damaged(what: String) -> BackendError {
    BackendError::Damaged { path: path(), what }
}

fn path() -> PathBuf {
    PathBuf::from("<journal>")
}

/// The size of a record's header: its length and checksum.
const HEADER_BYTES: usize = 16;
/// The journal file grows in steps of this many bytes.
const GROWTH_BYTES: u64 = 8 * 1_024;

#[cfg(test)]
mod tests {
    use lessor::backend::RedbBackend;
    use lessor::{LeaseId, LeaseRecord, RangeDelete, Ttl, Write};
    use rand_chacha::ChaCha8Rng;
    use rand_chacha::rand_core::{Rng, SeedableRng};

    use super::*;
    use crate::env::disk::{FaultyDisk, Fuse, FuseAt};
    use crate::scenario::Unsynced;

    fn id(number: u64) -> LeaseId {
        LeaseId::new(i64::try_from(number).expect("small")).expect("not 0")
    }

    /// A random sequence of transactions that grant, change and revoke leases with items.
    fn history(seed: u64, length: u64) -> Vec<Transaction> {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        let mut model = MemoryBackend::new();
        let mut transactions = Vec::new();
        for index in 1..=length {
            let lease = id(1 + random.next_u64() % 6);
            let snapshot = model.load().expect("it is in memory").snapshot;
            let exists = snapshot.leases.iter().any(|record| record.id == lease);
            let items: Vec<_> = snapshot
                .items
                .iter()
                .filter(|(_, of)| *of == lease)
                .map(|(i, _)| i.clone())
                .collect();
            let changes = match random.next_u64() % 4 {
                0 if exists => vec![
                    Change::RangeDelete(RangeDelete { lease, items }),
                    Change::Write(Write::DeleteLease(lease)),
                ],
                1 if exists => vec![Change::Write(Write::PutItem("k\"\u{0}".into(), lease))],
                2 => Vec::new(),
                _ => {
                    let remaining = (random.next_u64() % 2 == 0).then_some(Ttl::from_millis(7));
                    let record = LeaseRecord { id: lease, ttl: Ttl::from_secs(index), remaining };
                    vec![Change::Write(Write::PutLease(record))]
                }
            };
            let after = LogIndex(index - 1);
            let applied = LogIndex(index);
            let digest = lessor::Digest::default();
            let mut next = Transaction { after, applied, digest, reset: false, changes };
            let mut probe = model.clone();
            probe.commit(next.clone()).expect("it follows");
            let mut lessor = Lessor::new(&Config::default());
            let snapshot = probe.load().expect("it is in memory").snapshot;
            lessor.recover(Instant::ZERO, &snapshot).expect("it is well-formed");
            next.digest = lessor.digest();
            model.commit(next.clone()).expect("it follows");
            transactions.push(next);
        }
        transactions
    }

    fn open(disk: &FaultyDisk) -> (JournalBackend, Stored) {
        let mut journal = JournalBackend::new(disk.mount()).expect("it is not locked");
        let stored = journal.load().expect("the disk is fine");
        (journal, stored)
    }

    #[test]
    fn journal_matches_redb() {
        for seed in 0..20 {
            let one = FaultyDisk::new();
            let other = FaultyDisk::new();
            let mut redb = RedbBackend::with_storage(other.mount()).expect("it is empty");
            let (mut journal, _) = open(&one);
            for transaction in history(seed, 40) {
                journal.commit(transaction.clone()).expect("the disk is fine");
                redb.commit(transaction).expect("the disk is fine");
            }
            drop(journal);
            assert_eq!(open(&one).1, redb.load().expect("the disk is fine"), "seed {seed}");
        }
    }

    #[test]
    fn commit_atomic_under_power_cut() {
        let mut torn = 0;
        for seed in 0..60 {
            for operation in 1..=3 {
                for unsynced in [Unsynced::Keep, Unsynced::Drop, Unsynced::Tear] {
                    let disk = FaultyDisk::new();
                    let transactions = history(seed, 12);
                    let (mut journal, _) = open(&disk);
                    for transaction in &transactions[..11] {
                        journal.commit(transaction.clone()).expect("the disk is fine");
                    }
                    disk.set_fuse(Fuse { at: FuseAt::Operation(operation), unsynced, seed });
                    let done = journal.commit(transactions[11].clone()).is_ok();
                    let cut = disk.cut_power(unsynced, seed);
                    torn += cut.torn;
                    disk.power_on();
                    let applied = open(&disk).1.applied.0;
                    assert!(applied == 12 || (!done && applied == 11), "{seed} {operation}");
                }
            }
        }
        assert!(torn < 60, "a record of one sector is not torn, but some are longer");
    }

    #[test]
    fn canary_bit_flip_in_journal() {
        let mut refused = 0;
        let mut intact = 0;
        for seed in 0..60 {
            let disk = FaultyDisk::new();
            let (mut journal, _) = open(&disk);
            for transaction in history(seed, 900) {
                journal.commit(transaction).expect("the disk is fine");
            }
            drop(journal);
            let before = open(&disk).1;
            if disk.rot(1, seed) == 0 {
                continue;
            }
            match JournalBackend::new(disk.mount()).and_then(|mut journal| journal.load()) {
                Ok(stored) => {
                    assert_eq!(stored, before, "seed {seed}: silently wrong");
                    intact += 1;
                }
                Err(BackendError::Damaged { .. }) => refused += 1,
                Err(error) => panic!("{error}"),
            }
        }
        assert!(refused > 20, "{refused} refused, {intact} intact");
    }

    /// The next valid record is far from the corrupt byte, so the scan must cover the whole file.
    #[test]
    fn bit_flip_in_long_record() {
        let disk = FaultyDisk::new();
        let (mut journal, _) = open(&disk);
        let put = |number| {
            let record = LeaseRecord { id: id(number), ttl: Ttl::MAX, remaining: None };
            Change::Write(Write::PutLease(record))
        };
        let mut lessor = Lessor::new(&Config::default());
        for (index, leases) in [(0, 1..20_001_u64), (1, 20_001..20_002)] {
            for number in leases.clone() {
                let grant = lessor::Command::Grant { id: id(number), ttl: Ttl::MAX };
                lessor.apply(Instant::ZERO, grant).expect("the id is free");
            }
            let after = LogIndex(index);
            let applied = LogIndex(index + 1);
            let digest = lessor.digest();
            let changes = leases.map(put).collect();
            let transaction = Transaction { after, applied, digest, reset: false, changes };
            journal.commit(transaction).expect("the disk is fine");
        }
        assert!(journal.end > 200_000, "the first record is long");
        assert_eq!(disk.rot(1, 0), 1);
        let refused = JournalBackend::new(disk.mount()).and_then(|mut journal| journal.load());
        assert!(matches!(refused, Err(BackendError::Damaged { .. })), "{refused:?}");
    }

    #[test]
    fn open_journal_is_locked() {
        let disk = FaultyDisk::new();
        let (journal, _) = open(&disk);
        let second = JournalBackend::new(disk.mount()).err();
        assert!(matches!(second, Some(BackendError::Locked { .. })), "{second:?}");
        drop(journal);
        open(&disk);
    }

    #[test]
    fn out_of_order_commit_fails() {
        let (mut journal, _) = open(&FaultyDisk::new());
        let transactions = history(1, 2);
        let refused = journal.commit(transactions[1].clone());
        assert!(matches!(refused, Err(BackendError::OutOfOrder { .. })));
    }
}
