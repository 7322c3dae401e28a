//! The log's store and journal under scripted faults. [`fuzzer`] draws random ones.

use std::sync::Arc;

use lessor::MemberId;
use lessor::backend::RedbBackend;
use raft::eraftpb::{Entry, HardState};
use test_support::disk::{Disk, Fault, SECTOR_BYTES as SECTOR};

use self::files::{BLOCK_BYTES as BLOCK, Files, JOURNAL, STORE};
use super::disk::{Batch, Voters};
use super::files::FileSystem;
use super::journal_file::BesideStore;
use super::model::Model;
use super::ranks::Ranks;
use super::store::Store;
use crate::identity::Stores;
use crate::lineage::Lineage;
use crate::{RaftError, Remedy};

mod batches;
mod expected;
mod files;
mod fuzzer;
mod procedures;
mod step;

const JOURNAL_BLOCKS: usize = 6;

fn first_batch() -> Batch {
    Batch {
        hard_state: Some(HardState::default()),
        voters: Some(Voters::default()),
        stores: Some(Stores::default()),
        base: Some((0, 0)),
        ..Batch::default()
    }
}

fn open_log(
    files: &Arc<Files>,
    leases: &RedbBackend,
    journal_id: u64,
) -> Result<(Store, Model), RaftError> {
    let journal = Box::new(BesideStore::new(files.clone(), STORE.as_ref(), Some(|it| it)));
    let (store, saved) = Store::open(leases.database(), MemberId(1), Some(journal), journal_id)?;
    let mut log = saved.map(Model::from).unwrap_or_default();
    log.lineage = Lineage::load(&leases.database())?;
    log.ranks = Ranks::load(&leases.database())?;
    log.waited = super::waited::load(&leases.database())?;
    Ok((store, log))
}

struct Member {
    files: Arc<Files>,
    store: Store,
    log: Model,
}

impl Member {
    fn open(files: Arc<Files>, journal_id: u64) -> Result<Self, RaftError> {
        let leases = files.open_store(STORE.as_ref(), 0).unwrap();
        let (store, log) = open_log(&files, &leases, journal_id)?;
        Ok(Self { files, store, log })
    }

    /// A new member whose journal has so many records, of one block each.
    fn with_records(count: u64, journal_id: u64) -> Self {
        let mut member = Self::open(Files::new(JOURNAL_BLOCKS), journal_id).unwrap();
        member.log.apply(&first_batch());
        member.store.save(first_batch()).unwrap();
        (0..count).for_each(|_| member.append(100).unwrap());
        member
    }

    fn append(&mut self, bytes: usize) -> Result<(), RaftError> {
        let mut batch = Batch::default();
        let index = self.log.last() + 1;
        batch.append(vec![Entry { index, data: vec![7; bytes].into(), ..Entry::default() }]);
        self.log.apply(&batch);
        self.store.save(batch)
    }

    fn journal(&self) -> Disk {
        self.files.get(JOURNAL).unwrap()
    }

    /// A copy of the files, as a killed process leaves them.
    fn crashed(&self) -> Arc<Files> {
        self.files.after_power_loss(&mut || true)
    }

    /// The same copy, with a damaged journal.
    fn damaged(&self, damage: impl FnOnce(&mut Vec<u8>)) -> Arc<Files> {
        let files = self.crashed();
        files.get(JOURNAL).unwrap().damage(damage);
        files
    }

    /// The writes and fsyncs of an append: to the store, and to the journal.
    fn cost_of(&mut self, bytes: usize) -> (u64, u64) {
        let store = self.files.get(STORE).unwrap();
        let journal = self.journal();
        let before = (store.operations(), journal.operations());
        self.append(bytes).unwrap();
        (store.operations() - before.0, journal.operations() - before.1)
    }
}

fn assert_refused(files: Arc<Files>, expected: &str) {
    let error = Member::open(files, 9).err().expect("expected a refusal");
    assert!(error.to_string().contains(&format!("{JOURNAL}, which {expected}")), "{error}");
    assert_eq!(error.remedy(), Remedy::Replace);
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
    assert!(member.files.get(JOURNAL).is_err());
    assert_eq!(Member::open(member.crashed(), 2).unwrap().log, member.log);
}

#[test]
fn missing_truncated_or_foreign_journal() {
    let member = Member::with_records(3, 1);
    let missing = member.crashed();
    missing.remove(JOURNAL.as_ref()).unwrap();
    assert_refused(missing, "is missing");
    assert_refused(member.damaged(|bytes| bytes.truncate(3 * BLOCK)), "has 12288 bytes");
    let other = Member::with_records(3, 2).journal().bytes();
    assert_refused(member.damaged(|bytes| *bytes = other), "is of another");
}

#[test]
fn old_store_with_newer_journal() {
    let mut member = Member::with_records(1, 1);
    let old = member.crashed();
    [0, 100].into_iter().for_each(|bytes| member.append(bytes).unwrap());
    old.get(JOURNAL).unwrap().damage(|bytes| *bytes = member.journal().bytes());
    assert_refused(old, "is newer");
}

#[test]
fn flipped_bit_in_the_last_record() {
    let member = Member::with_records(3, 1);
    for offset in [0, 8, 16, 20, 24, SECTOR - 2] {
        let files = member.damaged(|bytes| bytes[2 * BLOCK + offset] ^= 1);
        assert_refused(files, "has a bad checksum in sector 16");
    }
}

#[test]
fn damage_is_harmless_only_behind_the_records() {
    let member = Member::with_records(3, 1);
    let open = |damage: &dyn Fn(&mut Vec<u8>)| {
        Member::open(member.damaged(damage), 2).ok().map(|opened| opened.log)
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
    let member = Member::with_records(3, 1);
    let files = member.damaged(|bytes| bytes.copy_within(3 * BLOCK..4 * BLOCK, 2 * BLOCK));
    assert_refused(files, "has a bad checksum in sector 16");
}

#[test]
fn lost_write_before_a_later_record() {
    let unused = Member::with_records(0, 1).journal().bytes();
    let files = Member::with_records(3, 1)
        .damaged(|bytes| bytes[BLOCK..][..SECTOR].copy_from_slice(&unused[BLOCK..][..SECTOR]));
    assert_refused(files, "lacks the record at sector 8");
}

#[test]
fn file_size_limit_inside_a_sector() {
    for limit in [1, 10, 100, SECTOR + 100, BLOCK - 2] {
        let mut member = Member::with_records(1, 1);
        let before = member.log.clone();
        member.journal().set_fault(Some(Fault::SizeLimit(BLOCK + limit)));
        member.append(100).unwrap_err();
        assert_eq!(Member::open(member.crashed(), 2).unwrap().log, before, "limit {limit}");
    }
}

#[test]
fn failed_fsync_is_not_retried() {
    let mut member = Member::with_records(1, 1);
    let files = [STORE, JOURNAL].map(|path| member.files.get(path).unwrap());
    member.journal().set_fault(Some(Fault::FailedFsync));
    assert_eq!(member.append(100).unwrap_err().remedy(), Remedy::Restart);
    member.journal().set_fault(None);
    let operations = files.each_ref().map(Disk::operations);
    assert!(member.append(100).is_err());
    member.store.close().unwrap();
    assert_eq!(files.each_ref().map(Disk::operations), operations);
}

#[test]
fn crashed_store_without_access_to_its_journal() {
    let leases = Member::with_records(1, 1).crashed().open_store(STORE.as_ref(), 0).unwrap();
    let opened = Store::open(leases.database(), MemberId(1), None, 2);
    assert!(matches!(opened, Err(RaftError::JournalNotRead)));
}
