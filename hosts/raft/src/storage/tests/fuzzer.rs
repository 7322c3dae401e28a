//! A member's store and journal, and the offline procedures, with a crash at any write and any subset of sectors.
//!
//! A store opens with all of every acknowledged batch, and at most the one in flight. Only a bar, or damage that may
//! have hit a record of the journal, keeps it from opening. [`procedures`](super::procedures) has further rules.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use lessor::backend::{Backend, RedbBackend, Stored};
use lessor::driver::{LogError, LogEvent};
use lessor::{LogIndex, StateAt};
use raft::eraftpb::Entry;
use test_support::disk::Fault;
use test_support::fuzz::{Case, Fuzzer, Offers, when};

use super::batches::{self, grants};
use super::expected::Expected;
use super::files::{BLOCK_BYTES, Files, JOURNAL, STORE};
use super::procedures::RESTORED;
use super::step::Step;
use super::{first_batch, open_log};
use crate::codec::decode_entry;
use crate::storage::disk::Batch;
use crate::storage::files::FileSystem;
use crate::storage::model::Model;
use crate::storage::store::Store;
use crate::{RaftError, Remedy, recovery};

const FUZZER: Fuzzer = Fuzzer {
    seeds: 380,
    steps: 16,
    situations: &[
        "a batch in flight survives",
        "a batch in flight is lost",
        "damage is harmless",
        "damage is refused",
        "damage is salvaged",
        "failed disk",
        "interrupted procedure",
        "left",
        "restored",
        "resumed",
    ],
};

#[test]
fn fuzzer() {
    FUZZER.run(|case| {
        let mut machine = Machine::new(case);
        while let Some(step) = case.next(|offers| machine.offer(offers)) {
            machine.take(case, step);
        }
        if !machine.has_left {
            machine.crash(case, true);
            machine.take(case, Step::Start);
        }
    });
}

pub(super) struct Machine {
    pub(super) files: Arc<Files>,
    process: Option<Process>,
    /// The log as the process knows it.
    log: Model,
    pub(super) expected: Expected,
    /// The grants that the lease store has ever applied, by index.
    applied_grants: BTreeMap<u64, i64>,
    /// The applied index of the process, the one that is durable, and the highest one ever.
    applied: u64,
    durable: u64,
    committed: u64,
    /// Numbers the leases, the terms and the starts.
    counter: u64,
    pub(super) has_left: bool,
}

struct Process {
    leases: RedbBackend,
    store: Store,
    /// Whether a batch of this start was saved.
    has_saved: bool,
}

impl Machine {
    fn new(case: &Case<Step>) -> Self {
        lessor::internal::knobs::set(lessor::internal::knobs::draw(crate::knobs::ALL, || {
            case.bits()
        }));
        let blocks = case.pick(&[1, 2, 3, 6]);
        case.say(|| format!("a member with a journal of {blocks} blocks saves its first batch"));
        let mut machine = Self {
            files: Files::new(blocks),
            process: None,
            log: Model::default(),
            expected: Expected::new(),
            applied_grants: BTreeMap::new(),
            applied: 0,
            durable: 0,
            committed: 0,
            counter: 0,
            has_left: false,
        };
        machine.start(case).unwrap();
        machine.save(case, first_batch()).unwrap();
        machine
    }

    fn offer(&self, offers: &mut Offers<Step>) {
        if self.has_left {
            return;
        }
        offers.add(8, Step::FailPower);
        if let Some(Process { has_saved, .. }) = self.process {
            offers.add(40, Step::Append);
            offers.add(when(has_saved && self.applied < self.log.last(), 8), Step::Apply);
            offers.optional(16, Step::Change);
            offers.optional(2, Step::FailDisk);
            offers.optional(when(self.applied > self.log.base.0, 12), Step::Compact);
            offers.optional(when(has_saved, 2), Step::InstallSnapshot);
            offers.optional(2, Step::Idle);
            offers.optional(when(has_saved, 2), Step::LoseJournal);
            offers.optional(1, Step::Bar);
            offers.optional(2, Step::Stop);
            offers.optional(3, Step::Crash);
        } else {
            offers.add(when(!self.expected.is_damaged(), 15) + 5, Step::Start);
            offers.add(when(self.expected.may_be_barred(), 20) + 1, Step::Resume);
            offers.optional(when(self.files.get(JOURNAL).is_ok(), 10), Step::DamageJournal);
            offers.optional(5, Step::Leave);
            offers.optional(when(self.expected.is_damaged(), 20) + 2, Step::Salvage);
            offers.optional(when(self.files.get(RESTORED).is_err(), 4), Step::Restore);
            offers.optional(1, Step::CompactFile);
        }
    }

    fn take(&mut self, case: &Case<Step>, step: Step) {
        case.say(|| step.words().to_owned());
        let result = self.perform(case, step);
        if self.files.power.has_failed() {
            let outcome = if result.is_ok() { "succeeds" } else { "fails" };
            case.say(|| format!("    the power fails, and the call {outcome}"));
            result.unwrap_or_else(|error| assert_is_transient(&error));
            self.crash(case, !case.one_in(3));
        } else if let Err(error) = result {
            panic!("expected success when {}, but got: {error}", step.words());
        }
    }

    fn perform(&mut self, case: &Case<Step>, step: Step) -> Result<(), LogError> {
        let mut batch = Batch::default();
        self.counter += 1;
        match step {
            Step::Append => batch.append(self.draw_entries(case)),
            Step::Change => self.draw_changes(case, case.pick(&[1, 1, 3]), &mut batch),
            Step::Compact => {
                let index = self.applied - case.below(self.applied - self.log.base.0);
                case.say(|| format!("    up to entry {index}"));
                batch.base = Some((index, self.counter));
                self.draw_changes(case, case.below(2), &mut batch);
            }
            Step::InstallSnapshot => {
                let index = self.committed.max(self.log.last()) + 1 + case.below(2);
                case.say(|| format!("    at index {index}"));
                self.apply(self.committed.max(self.applied))?;
                let leases = &mut self.process.as_mut().unwrap().leases;
                let stored = leases.load()?;
                recovery::advance(leases, &stored, LogIndex(index))?;
                self.applied = index;
                batch.restore(&batches::snapshot(index, self.counter));
                if case.one_in(2) {
                    self.log.apply(&batch);
                    batch.append(self.draw_entries(case));
                }
            }
            Step::Idle => {
                batch.is_optional = true;
                if case.one_in(2) {
                    case.say(|| "    on a full disk".to_owned());
                    self.files.is_full.store(true, Ordering::Relaxed);
                    let operations = self.files.get(STORE)?.operations();
                    self.process.as_ref().unwrap().store.save(batch)?;
                    assert!(
                        self.files.get(STORE)?.operations() == operations,
                        "expected no optional checkpoint on a full disk, but the store is written"
                    );
                    self.files.is_full.store(false, Ordering::Relaxed);
                    return Ok(());
                }
            }
            Step::LoseJournal => {
                // The member notices the loss at its next save, and a crash before that one is a damaged journal.
                self.files.power.fail_after(None);
                if case.one_in(2) {
                    case.say(|| "    after its file is deleted".to_owned());
                    let _ = self.files.remove(JOURNAL.as_ref());
                } else if let Ok(journal) = self.files.get(JOURNAL) {
                    case.say(|| "    after its file is overwritten".to_owned());
                    journal.damage(|bytes| bytes.fill(0));
                }
                batch.append(self.draw_entries(case));
            }
            Step::Apply => {
                let index = self.log.last() - case.below(self.log.last() - self.applied);
                case.say(|| format!("    up to entry {index}"));
                return self.apply(index);
            }
            Step::Bar | Step::Stop => {
                let process = self.process.take().unwrap();
                if step == Step::Bar {
                    let result =
                        process.store.bar(&RaftError::Superseded(lessor::MemberId(2)).to_bar());
                    self.expected.handle_bar(result.is_ok());
                    result?;
                }
                process.store.close()?;
                self.expected.handle_complete();
                drop(process);
                if step == Step::Stop && !self.files.power.has_failed() {
                    // A stopped member's store is complete without its journal.
                    self.files = self.files.after_power_loss(&mut || case.one_in(2));
                    let _ = self.files.remove(JOURNAL.as_ref());
                }
                return Ok(());
            }
            Step::Crash => {
                self.crash(case, case.one_in(2));
                return Ok(());
            }
            Step::Start => return self.start(case),
            Step::DamageJournal => {
                self.damage_journal(case);
                return Ok(());
            }
            Step::Leave | Step::Salvage | Step::Restore => {
                self.recover(case, step);
                return Ok(());
            }
            Step::Resume => {
                let result = self.recovery(0).resume(STORE.as_ref(), true);
                self.expected.handle_resume(result.as_ref().ok().copied());
                case.reach("resumed", result?);
                return Ok(());
            }
            Step::CompactFile => return Ok(self.recovery(0).compact(STORE.as_ref())?),
            Step::FailPower => {
                let operations = case.below(case.pick(&[4, 12, 40]));
                case.say(|| format!("    after {operations} writes and fsyncs"));
                self.files.power.fail_after(Some(operations));
                return Ok(());
            }
            Step::FailDisk => return self.fail_disk(case),
        }
        self.save(case, batch)
    }

    fn draw_entries(&self, case: &Case<Step>) -> Vec<Entry> {
        batches::draw_entries(case, &self.log, self.committed.max(self.applied), self.counter)
    }

    fn draw_changes(&self, case: &Case<Step>, count: u64, batch: &mut Batch) {
        (0..count).for_each(|_| batches::draw_metadata(case, &self.log, self.counter, batch));
        if !case.one_in(3) {
            batch.append(self.draw_entries(case));
        }
    }

    fn save(&mut self, case: &Case<Step>, batch: Batch) -> Result<(), LogError> {
        let process = self.process.as_mut().unwrap();
        let must_checkpoint = batch.record().is_none() || !process.has_saved;
        let operations = self.files.get(STORE)?.operations();
        let journal = || self.files.get(JOURNAL).map(|it| it.bytes()).unwrap_or_default();
        let before = journal();
        self.log.apply(&batch);
        self.expected.begin_save(&self.log);
        process.store.save(batch)?;
        process.has_saved = true;
        if must_checkpoint || self.files.get(STORE)?.operations() > operations {
            case.say(|| "    the batch is acknowledged as a checkpoint".to_owned());
            self.expected.finish_save(0);
            self.durable = self.applied;
        } else {
            let after = journal();
            let mut blocks = before.chunks(BLOCK_BYTES).zip(after.chunks(BLOCK_BYTES));
            let last = blocks.rposition(|(old, new)| old != new).expect("expected an acknowledged batch in the store or the journal, but neither has changed");
            let end = (last + 1) * BLOCK_BYTES;
            case.say(|| format!("    the batch is acknowledged; its record ends at byte {end}"));
            self.expected.finish_save(end);
        }
        Ok(())
    }

    /// After a failed write the log takes no batch, because a second fsync may succeed without the data.
    fn fail_disk(&mut self, case: &Case<Step>) -> Result<(), LogError> {
        let path = if case.one_in(2) && self.files.get(JOURNAL).is_ok() { JOURNAL } else { STORE };
        let (fault, what) = case.pick(&[(Fault::Full, "writes"), (Fault::FailedFsync, "fsyncs")]);
        case.say(|| format!("    while the {what} of {path} fail"));
        let mut batch = Batch::default();
        self.draw_changes(case, case.below(2), &mut batch);
        let disk = self.files.get(path)?;
        disk.set_fault(Some(fault));
        let result = self.save(case, batch);
        disk.set_fault(None);
        let Err(error) = result else { return Ok(()) };
        case.reach("failed disk", true);
        case.say(|| "    the save fails; the disk recovers, and the member stops".to_owned());
        assert_is_transient(&error);
        let process = self.process.take().unwrap();
        let next = process.store.save(Batch::default());
        assert!(next.is_err(), "expected no save after a failed one, but the next is acknowledged");
        Ok(process.store.close()?)
    }

    /// The leases of a store that has applied up to this index.
    pub(super) fn leases_at(&self, applied: u64) -> Vec<i64> {
        self.applied_grants.range(..=applied).map(|(_, id)| *id).collect()
    }

    fn apply(&mut self, up_to: u64) -> Result<(), LogError> {
        let leases = &mut self.process.as_mut().unwrap().leases;
        let new =
            self.log.entries.iter().filter(|it| (self.applied + 1..=up_to).contains(&it.index));
        let entries = Vec::from_iter(new.map(|entry| decode_entry(entry).unwrap()));
        self.applied_grants.extend(grants(&self.log).filter(|(index, _)| *index <= up_to));
        self.applied = up_to;
        self.committed = self.committed.max(up_to);
        let state = StateAt::from(leases.load()?);
        recovery::apply(leases, &state, vec![LogEvent::Committed(entries)], &mut false)
    }

    /// Kills the process. Without a power loss, the page cache keeps what it has written.
    pub(super) fn crash(&mut self, case: &Case<Step>, loses_power: bool) {
        let fate = if loses_power { "may be lost" } else { "stay in the page cache" };
        case.say(|| format!("the process ends; its writes without an fsync {fate}"));
        self.files.power.fail_after(Some(0));
        self.process = None;
        self.files.power.fail_after(None);
        if loses_power {
            let odds = case.pick(&[1, 2, 8]);
            self.files = self.files.after_power_loss(&mut || !case.one_in(odds));
        }
    }

    fn start(&mut self, case: &Case<Step>) -> Result<(), LogError> {
        let mut leases = self.files.open_store(STORE.as_ref(), 0)?.synced_by_host();
        let (store, log) = match open_log(&self.files, &leases, self.counter) {
            Err(error @ RaftError::Journal { .. }) if self.expected.is_damaged() => {
                case.say(|| "    it refuses the journal".to_owned());
                case.reach("damage is refused", error.remedy() == Remedy::Replace);
                return Ok(());
            }
            Err(RaftError::Barred { .. }) if self.expected.may_be_barred() => {
                case.say(|| "    it refuses the barred store".to_owned());
                return Ok(());
            }
            opened => opened?,
        };
        self.expected.check_opened(&log);
        if let [acknowledged, .., last] = self.expected.logs()[..]
            && acknowledged.entries != last.entries
        {
            case.reach("a batch in flight is lost", log == *acknowledged);
            case.reach("a batch in flight survives", log == *last);
        }
        let stored = leases.load()?;
        let applied = stored.applied.0;
        let least = self.durable.max(log.base.0);
        assert!(
            (least..=log.last()).contains(&applied),
            "expected an applied index from {least} (the last checkpoint) to {} (the log's end), but the store has {applied}",
            log.last()
        );
        let expected = self.leases_at(applied);
        let found = lease_ids(&stored);
        assert!(
            found == expected,
            "expected the leases {expected:?} at index {applied}, but the store has {found:?}"
        );
        self.applied = applied;
        self.log = log;
        self.process = Some(Process { leases, store, has_saved: false });
        Ok(())
    }

    fn damage_journal(&mut self, case: &Case<Step>) {
        let mut at = 0;
        if case.one_in(8) {
            case.say(|| "    its file is deleted".to_owned());
            self.files.power.fail_after(None);
            self.files.remove(JOURNAL.as_ref()).unwrap();
        } else {
            self.files.get(JOURNAL).unwrap().damage(|bytes| {
                at = case.index(bytes.len().max(1));
                if let Some(byte) = bytes.get_mut(at).filter(|_| case.one_in(2)) {
                    case.say(|| format!("    a bit flips in byte {at}"));
                    *byte ^= 1 << case.below(8);
                } else {
                    case.say(|| format!("    it is cut off at byte {at}"));
                    bytes.truncate(at);
                }
            });
        }
        if self.expected.handle_damage(at) {
            case.say(|| "    that is behind all records that the store needs".to_owned());
            case.reach("damage is harmless", true);
        }
    }
}

pub(super) fn lease_ids(stored: &Stored) -> Vec<i64> {
    let leases = stored.snapshot.leases.iter().filter(|row| !row.is_announcement());
    let mut ids = Vec::from_iter(leases.map(|lease| lease.id.get()));
    ids.sort_unstable();
    ids
}

/// An I/O error must not tell the operator to give the store up.
fn assert_is_transient(error: &LogError) {
    let remedy = error.downcast_ref().map_or(Remedy::Restart, RaftError::remedy);
    assert!(
        remedy == Remedy::Restart,
        "expected the remedy Restart after an I/O error, but got {remedy:?}: {error}"
    );
}
