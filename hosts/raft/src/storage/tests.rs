//! The log's store and journal, on a disk that loses power.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::{fmt, io};

use lessor::MemberId;
use raft::eraftpb::{Entry, HardState};
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};
use redb::{Database, StorageBackend};

use super::disk::{Batch, Voters};
use super::journal_file::JournalFile;
use super::store::Store;
use crate::identity::Stores;
use crate::{RaftError, Remedy, lock};

const SECTOR: usize = 512;
const BLOCK: usize = 4_096;
const JOURNAL_BLOCKS: usize = 6;
const STORE: usize = 0;
const JOURNAL: usize = 1;

#[derive(Clone, Default)]
struct Disk {
    files: [Content; 2],
    /// Writes and fsyncs so far, and the number from which they fail.
    operations: u64,
    fails_from: Option<u64>,
    journal_operations: u64,
    /// As `RLIMIT_FSIZE`: a write is cut off here.
    size_limit: Option<usize>,
}

#[derive(Clone, Default)]
struct Content {
    bytes: Vec<u8>,
    /// The durable content of each sector with an unsynced write.
    dirty: BTreeMap<usize, Vec<u8>>,
}

impl Disk {
    /// Each unsynced sector is kept or lost.
    fn after_power_loss(&self, random: &mut ChaCha8Rng) -> Self {
        let mut files = self.files.clone();
        for Content { bytes, dirty } in &mut files {
            for (sector, old) in std::mem::take(dirty) {
                if let Some(kept) = bytes.chunks_mut(SECTOR).nth(sector)
                    && random.next_u32().is_multiple_of(2)
                {
                    kept.copy_from_slice(&old);
                }
            }
        }
        Self { files, ..Self::default() }
    }
}

#[derive(Clone)]
struct File(Arc<Mutex<Disk>>, usize);

impl File {
    fn change(&self, change: impl FnOnce(&mut Content)) -> io::Result<()> {
        let mut disk = lock(&self.0);
        disk.operations += 1;
        disk.journal_operations += u64::from(self.1 == JOURNAL);
        if disk.fails_from.is_some_and(|first| disk.operations >= first) {
            return Err(io::Error::other("no power"));
        }
        change(&mut disk.files[self.1]);
        Ok(())
    }
}

impl StorageBackend for File {
    fn len(&self) -> io::Result<u64> {
        Ok(lock(&self.0).files[self.1].bytes.len() as u64)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        let offset = usize::try_from(offset).unwrap();
        out.copy_from_slice(&lock(&self.0).files[self.1].bytes[offset..][..out.len()]);
        Ok(())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.change(|file| file.bytes.resize(len.try_into().unwrap(), 0))
    }

    fn sync_data(&self) -> io::Result<()> {
        self.change(|file| file.dirty.clear())
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        let offset = usize::try_from(offset).unwrap();
        let room =
            lock(&self.0).size_limit.map_or(usize::MAX, |limit| limit.saturating_sub(offset));
        let (data, cut_off) = data.split_at(room.min(data.len()));
        self.change(|Content { bytes, dirty }| {
            for sector in offset / SECTOR..(offset + data.len()).div_ceil(SECTOR) {
                dirty.entry(sector).or_insert_with(|| bytes[sector * SECTOR..][..SECTOR].into());
            }
            bytes[offset..][..data.len()].copy_from_slice(data);
        })?;
        if cut_off.is_empty() { Ok(()) } else { Err(io::ErrorKind::FileTooLarge.into()) }
    }
}

impl JournalFile for File {
    fn open(&self) -> io::Result<Box<dyn StorageBackend>> {
        if self.len()? == 0 {
            Err(io::ErrorKind::NotFound.into())
        } else {
            Ok(Box::new(self.clone()))
        }
    }

    fn create(&self) -> io::Result<Option<Box<dyn StorageBackend>>> {
        self.set_len((JOURNAL_BLOCKS * BLOCK) as u64).map(|()| Some(Box::new(self.clone()) as _))
    }

    fn remove(&self) -> io::Result<()> {
        self.set_len(0)
    }
}

impl fmt::Display for File {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the.journal")
    }
}

impl fmt::Debug for File {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("File").field(&self.1).finish()
    }
}

/// What a log holds.
#[derive(Clone, PartialEq, Debug, Default)]
struct Log {
    base: u64,
    term: u64,
    entries: Vec<Entry>,
}

impl Log {
    fn end(&self) -> u64 {
        self.base + self.entries.len() as u64
    }

    fn append(&mut self, batch: &mut Batch, index: u64, bytes: usize, fill: u8) {
        let entry = Entry { index, data: vec![fill; bytes].into(), ..Entry::default() };
        self.entries.retain(|entry| entry.index < index);
        self.entries.push(entry.clone());
        batch.append(vec![entry]);
    }

    /// Mostly appends, which may overwrite entries and span blocks.
    fn change(&mut self, random: &mut ChaCha8Rng) -> Batch {
        let mut below = |end: u64| random.next_u64() % end;
        let mut batch = Batch::default();
        if below(8) == 0 {
            let gone = below(self.end() - self.base + 1);
            self.base += gone;
            self.entries.drain(..usize::try_from(gone).unwrap());
            batch.base = Some((self.base, 0));
        }
        if below(8) == 0 {
            self.term += 1;
            batch.hard_state = Some(HardState { term: self.term, ..HardState::default() });
        }
        let first = self.end() + 1 - below(self.end() - self.base + 1) / 2;
        for index in first..first + below(4) {
            let bytes = usize::try_from(1 + below(3_000)).unwrap();
            self.append(&mut batch, index, bytes, below(256).try_into().unwrap());
        }
        batch
    }
}

struct Member {
    disk: Arc<Mutex<Disk>>,
    store: Store,
    log: Log,
}

impl Member {
    fn open(disk: Disk, journal_id: u64) -> Result<Self, RaftError> {
        let disk = Arc::new(Mutex::new(disk));
        let database = Database::builder().create_with_backend(File(disk.clone(), STORE)).unwrap();
        let journal = Box::new(File(disk.clone(), JOURNAL));
        let (store, saved) = Store::open(database.into(), MemberId(1), Some(journal), journal_id)?;
        let log =
            saved.map(|it| Log { base: it.base.0, term: it.hard_state.term, entries: it.entries });
        Ok(Self { disk, store, log: log.unwrap_or_default() })
    }

    /// A new member whose journal has so many records, of one block each.
    fn with_records(count: u64, journal_id: u64) -> Self {
        let mut member = Self::open(Disk::default(), journal_id).unwrap();
        let mut first = Batch::default();
        first.hard_state = Some(HardState::default());
        first.voters = Some(Voters::default());
        first.stores = Some(Stores::default());
        first.base = Some((0, 0));
        member.store.save(first).unwrap();
        (0..count).for_each(|_| member.append(100).unwrap());
        member
    }

    fn append(&mut self, bytes: usize) -> Result<(), RaftError> {
        let mut batch = Batch::default();
        self.log.append(&mut batch, self.log.end() + 1, bytes, 7);
        self.store.save(batch)
    }

    fn disk(&self) -> Disk {
        Disk { files: lock(&self.disk).files.clone(), ..Disk::default() }
    }

    /// The writes and fsyncs of an append: to the store, and to the journal.
    fn cost_of(&mut self, bytes: usize) -> (u64, u64) {
        let count =
            |disk: &Disk| (disk.operations - disk.journal_operations, disk.journal_operations);
        let before = count(&lock(&self.disk));
        self.append(bytes).unwrap();
        let after = count(&lock(&self.disk));
        (after.0 - before.0, after.1 - before.1)
    }
}

fn assert_refused(disk: Disk, expected: &str) {
    let error = Member::open(disk, 9).err().expect("expected a refusal");
    assert!(error.to_string().contains(&format!("the.journal, which {expected}")), "{error}");
    assert_eq!(error.remedy(), Remedy::Replace);
}

/// Each run starts from a crashed member, and goes through its recovery, batches and stop.
#[test]
fn power_loss_at_every_operation() {
    let crashed = Member::with_records(3, 1).disk();
    for seed in 0..2 {
        for operation in 1.. {
            let mut member = Member::open(crashed.clone(), 2).unwrap();
            let fails_from = lock(&member.disk).operations + operation;
            lock(&member.disk).fails_from = Some(fails_from);
            let mut random = ChaCha8Rng::seed_from_u64(seed);
            let mut in_doubt = member.log.clone();
            let has_finished = (0..16).all(|_| {
                let is_saved = member.store.save(in_doubt.change(&mut random)).is_ok();
                is_saved.then(|| member.log = in_doubt.clone()).is_some()
            }) && member.store.close().is_ok();
            let disk = member.disk().after_power_loss(&mut ChaCha8Rng::seed_from_u64(operation));
            let found = Member::open(disk, 3).unwrap().log;
            assert!(found == member.log || found == in_doubt, "seed {seed}, operation {operation}");
            if has_finished {
                break;
            }
        }
    }
}

#[test]
fn random_batches_load_as_saved() {
    let mut member = Member::with_records(0, 1);
    let mut random = ChaCha8Rng::seed_from_u64(1);
    for batches in 1..300 {
        member.store.save(member.log.change(&mut random)).unwrap();
        assert!(Member::open(member.disk(), 2).unwrap().log == member.log, "batch {batches}");
    }
}

#[test]
fn append_is_two_writes_and_one_fsync() {
    assert_eq!(Member::with_records(0, 1).cost_of(100), (0, 3));
}

#[test]
fn no_op_and_oversized_batch_go_to_the_store() {
    for bytes in [0, JOURNAL_BLOCKS * BLOCK] {
        assert!(matches!(Member::with_records(0, 1).cost_of(bytes), (1.., 0)), "{bytes} bytes");
    }
}

#[test]
fn clean_stop_needs_no_journal() {
    let member = Member::with_records(3, 1);
    member.store.close().unwrap();
    assert!(member.disk().files[JOURNAL].bytes.is_empty());
    assert_eq!(Member::open(member.disk(), 2).unwrap().log, member.log);
}

#[test]
fn missing_truncated_or_foreign_journal() {
    let own = Member::with_records(3, 1).disk();
    let other = Member::with_records(3, 2).disk().files[JOURNAL].bytes.clone();
    let half = own.files[JOURNAL].bytes[..3 * BLOCK].to_vec();
    for (bytes, why) in
        [(Vec::new(), "is missing"), (half, "has 12288 bytes"), (other, "is of another")]
    {
        let mut disk = own.clone();
        disk.files[JOURNAL].bytes = bytes;
        assert_refused(disk, why);
    }
}

#[test]
fn old_store_with_newer_journal() {
    let mut member = Member::with_records(1, 1);
    let mut disk = member.disk();
    [0, 100].into_iter().for_each(|bytes| member.append(bytes).unwrap());
    disk.files[JOURNAL] = member.disk().files[JOURNAL].clone();
    assert_refused(disk, "is newer");
}

#[test]
fn flipped_bit_in_the_last_record() {
    let intact = Member::with_records(3, 1).disk();
    for offset in [0, 8, 16, 20, 24, SECTOR - 2] {
        let mut disk = intact.clone();
        disk.files[JOURNAL].bytes[2 * BLOCK + offset] ^= 1;
        assert_refused(disk, "has a bad checksum in sector 16");
    }
}

#[test]
fn damage_is_harmless_only_behind_the_records() {
    let member = Member::with_records(3, 1);
    let open = |damage: &dyn Fn(&mut Vec<u8>)| {
        let mut disk = member.disk();
        damage(&mut disk.files[JOURNAL].bytes);
        Member::open(disk, 2).ok().map(|opened| opened.log)
    };
    let whole_if = |is_harmless: bool| is_harmless.then(|| member.log.clone());
    for at in (0..JOURNAL_BLOCKS * BLOCK).step_by(SECTOR) {
        assert_eq!(open(&|bytes| bytes[at] ^= 1), whole_if(at >= 3 * BLOCK), "flip at {at}");
        assert_eq!(open(&|bytes| bytes.truncate(at)), whole_if(at > 3 * BLOCK), "cut at {at}");
    }
    assert_eq!(open(&|bytes| bytes.extend(b"extra")), whole_if(true));
    assert_eq!(
        open(&|bytes| bytes[3 * BLOCK..4 * BLOCK].fill(0)),
        None,
        "it may have held a record"
    );
}

#[test]
fn misdirected_write() {
    let mut disk = Member::with_records(3, 1).disk();
    disk.files[JOURNAL].bytes.copy_within(3 * BLOCK..4 * BLOCK, 2 * BLOCK);
    assert_refused(disk, "has a bad checksum in sector 16");
}

#[test]
fn lost_write_before_a_later_record() {
    let unused = Member::with_records(0, 1).disk().files[JOURNAL].bytes.clone();
    let mut disk = Member::with_records(3, 1).disk();
    disk.files[JOURNAL].bytes[BLOCK..][..SECTOR].copy_from_slice(&unused[BLOCK..][..SECTOR]);
    assert_refused(disk, "lacks the record at sector 8");
}

#[test]
fn file_size_limit_inside_a_sector() {
    for limit in [1, 10, 100, SECTOR + 100, BLOCK - 2] {
        let mut member = Member::with_records(1, 1);
        let before = member.log.clone();
        lock(&member.disk).size_limit = Some(BLOCK + limit);
        member.append(100).unwrap_err();
        assert_eq!(Member::open(member.disk(), 2).unwrap().log, before, "limit {limit}");
    }
}

#[test]
fn failed_fsync_is_not_retried() {
    let mut member = Member::with_records(1, 1);
    let fsync = lock(&member.disk).operations + 3;
    lock(&member.disk).fails_from = Some(fsync);
    assert_eq!(member.append(100).unwrap_err().remedy(), Remedy::Restart);
    lock(&member.disk).fails_from = None;
    assert!(member.append(100).is_err());
    member.store.close().unwrap();
    assert_eq!(lock(&member.disk).operations, fsync);
}

#[test]
fn crashed_store_without_access_to_its_journal() {
    let disk = Arc::new(Mutex::new(Member::with_records(1, 1).disk()));
    let database = Database::builder().create_with_backend(File(disk, STORE)).unwrap();
    let opened = Store::open(database.into(), MemberId(1), None, 2);
    assert!(matches!(opened, Err(RaftError::JournalNotRead)));
}
