//! A member's store and journal, and the offline procedures, with a crash at any write and any subset of sectors.
//!
//! A store opens with every acknowledged batch, and at most the one in flight. Only a damaged journal or a bar may keep
//! it from opening. A procedure happens whole or not at all, and loses no lease unless it says so.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use lessor::backend::{Backend, RedbBackend};
use lessor::driver::{LogError, LogEvent};
use lessor::{Checkpoint, Command, LeaseId, LogIndex, Proposal, StateAt, Term, Ttl};
use raft::eraftpb::{Entry, HardState, SnapshotMetadata};
use test_support::fuzz::{Case, Fuzzer, Offers, when};

use super::files::{Files, JOURNAL, STORE};
use super::{first_batch, open_log};
use crate::codec::{decode_entry, to_postcard};
use crate::recovery::{self, Recovery};
use crate::storage::disk::{self, Batch};
use crate::storage::files::FileSystem;
use crate::storage::model::Model;
use crate::storage::store::Store;
use crate::{RaftError, Remedy};

const FUZZER: Fuzzer = Fuzzer {
    seeds: 400,
    steps: 16,
    situations: &[
        "a batch in flight survives",
        "a batch in flight is lost",
        "damage is refused",
        "damage is salvaged",
        "interrupted procedure",
        "left",
        "restored",
        "resumed",
    ],
};
const RESTORED: &str = "/restored";
const MIN_INDEX: LogIndex = LogIndex(1_000);

#[test]
fn fuzzer() {
    FUZZER.run(|case| {
        let mut machine = Machine::new(case);
        while let Some(step) = case.next(|offers| machine.offer(offers)) {
            machine.take(case, step);
        }
        if !machine.has_left {
            machine.crash(case, true);
            let _ = machine.start(case);
        }
    });
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Step {
    Append,
    Vote,
    Compact,
    InstallSnapshot,
    /// The lease store applies entries, without an fsync.
    Apply,
    /// An optional checkpoint, perhaps on a full disk.
    Idle,
    LoseJournal,
    Bar,
    Stop,
    Crash,
    /// The power fails within the next step.
    FailPower,
    Start,
    DamageJournal,
    Leave,
    Salvage,
    Restore,
    Resume,
    CompactFile,
}

struct Machine {
    files: Arc<Files>,
    process: Option<Process>,
    /// The log as the process knows it.
    log: Model,
    /// The logs that a restart may find: the acknowledged one, and those of failed saves since.
    possible: Vec<Model>,
    /// The logs since the last certain checkpoint, one of which a salvage keeps.
    salvageable: Vec<Model>,
    /// The grants that the lease store has ever applied, by index.
    applied_grants: BTreeMap<u64, LeaseId>,
    /// The applied index of the process, the one that is durable, and the highest one ever.
    applied: u64,
    durable: u64,
    committed: u64,
    /// Numbers the leases, the terms and the starts.
    counter: u64,
    is_damaged: bool,
    may_be_barred: bool,
    has_left: bool,
}

struct Process {
    leases: RedbBackend,
    store: Store,
    /// Whether a batch of this start was saved.
    has_saved: bool,
}

impl Machine {
    fn new(case: &Case<Step>) -> Self {
        lessor::knobs::set(lessor::knobs::draw(crate::knobs::ALL, || case.bits()));
        let blocks = case.pick(&[1, 2, 3, 6]);
        case.say(|| format!("a journal of {blocks} blocks"));
        let mut machine = Self {
            files: Files::new(blocks),
            process: None,
            log: Model::default(),
            possible: vec![Model::default()],
            salvageable: Vec::new(),
            applied_grants: BTreeMap::new(),
            applied: 0,
            durable: 0,
            committed: 0,
            counter: 0,
            is_damaged: false,
            may_be_barred: false,
            has_left: false,
        };
        machine.start(case).unwrap();
        machine.save(first_batch()).unwrap();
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
            offers.optional(3, Step::Vote);
            offers.optional(when(self.applied > self.log.base.0, 12), Step::Compact);
            offers.optional(when(has_saved, 2), Step::InstallSnapshot);
            offers.optional(2, Step::Idle);
            offers.optional(when(has_saved, 2), Step::LoseJournal);
            offers.optional(1, Step::Bar);
            offers.optional(2, Step::Stop);
            offers.optional(3, Step::Crash);
        } else {
            offers.add(when(!self.is_damaged, 15) + 5, Step::Start);
            offers.add(when(self.may_be_barred, 20), Step::Resume);
            offers.optional(when(self.files.get(JOURNAL).is_ok(), 10), Step::DamageJournal);
            offers.optional(5, Step::Leave);
            offers.optional(when(self.is_damaged, 20) + 2, Step::Salvage);
            offers.optional(when(self.files.get(RESTORED).is_err(), 4), Step::Restore);
            offers.optional(1, Step::CompactFile);
        }
    }

    fn take(&mut self, case: &Case<Step>, step: Step) {
        if step == Step::FailPower {
            let operations = case.below(case.pick(&[4, 12, 40]));
            case.say(|| format!("the power will fail after {operations} writes and fsyncs"));
            return self.files.power.fail_after(Some(operations));
        }
        case.say(|| format!("{step:?}"));
        let result = self.perform(case, step);
        if self.files.power.has_failed() {
            case.say(|| format!("    the power has failed; the result is {result:?}"));
            self.crash(case, !case.one_in(3));
        } else if let Err(error) = result {
            panic!("{step:?} has failed without a fault: {error}");
        }
    }

    fn perform(&mut self, case: &Case<Step>, step: Step) -> Result<(), LogError> {
        let mut batch = Batch::default();
        self.counter += 1;
        match step {
            Step::Append => batch.append(self.draw_entries(case)),
            Step::Vote => {
                batch.hard_state = Some(HardState { term: self.counter, ..HardState::default() });
                batch.append(self.draw_entries(case));
            }
            Step::Compact => {
                batch.base = Some((self.applied - case.below(self.applied - self.log.base.0), 1));
            }
            Step::InstallSnapshot => {
                let index = self.committed.max(self.log.last()) + 1 + case.below(2);
                self.apply(self.committed.max(self.applied))?;
                let leases = &mut self.process.as_mut().unwrap().leases;
                let stored = leases.load()?;
                recovery::advance(leases, &stored, LogIndex(index))?;
                self.applied = index;
                batch.restore(&SnapshotMetadata { index, term: 1, ..SnapshotMetadata::default() });
            }
            Step::Idle => {
                batch.is_optional = true;
                if case.one_in(2) {
                    self.files.is_full.store(true, Ordering::Relaxed);
                    let operations = self.files.get(STORE)?.operations();
                    self.process.as_ref().unwrap().store.save(batch)?;
                    assert_eq!(self.files.get(STORE)?.operations(), operations, "the disk is full");
                    self.files.is_full.store(false, Ordering::Relaxed);
                    return Ok(());
                }
            }
            Step::LoseJournal => {
                // The member notices the loss at its next save, and a crash before that one is a damaged journal.
                self.files.power.fail_after(None);
                if case.one_in(2) {
                    let _ = self.files.remove(JOURNAL.as_ref());
                } else if let Ok(journal) = self.files.get(JOURNAL) {
                    journal.damage(|bytes| bytes.fill(0));
                }
                batch.append(self.draw_entries(case));
            }
            Step::Apply => {
                return self.apply(self.log.last() - case.below(self.log.last() - self.applied));
            }
            Step::Bar | Step::Stop => {
                let process = self.process.take().unwrap();
                if step == Step::Bar {
                    self.may_be_barred = true;
                    process.store.bar("it was told so")?;
                }
                process.store.close()?;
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
            Step::Leave | Step::Salvage | Step::Restore => return self.recover(case, step),
            Step::Resume => {
                case.reach("resumed", self.recovery(false).resume(STORE.as_ref())?);
                self.may_be_barred = false;
                return Ok(());
            }
            Step::CompactFile => return Ok(self.recovery(false).compact(STORE.as_ref())?),
            Step::FailPower => unreachable!("`take` has handled it"),
        }
        self.save(batch)
    }

    /// Up to three entries, which may replace uncommitted ones and span blocks.
    fn draw_entries(&mut self, case: &Case<Step>) -> Vec<Entry> {
        let uncommitted = self.log.last().saturating_sub(self.committed.max(self.applied));
        let first = self.log.last() + 1 - case.below(uncommitted + 1) / 2;
        let entries = (first..=first + case.below(3)).map(|index| {
            self.counter += 1;
            let id = LeaseId::new(self.counter.try_into().unwrap()).unwrap();
            let command = if case.one_in(3) {
                let padding = Checkpoint { id: LeaseId::new(-1).unwrap(), remaining: None };
                Command::Checkpoint { checkpoints: vec![padding; case.pick(&[1, 300, 1_500])] }
            } else {
                Command::Grant { id, ttl: Ttl::from_secs(9) }
            };
            let proposal = Proposal { term: Term(1), sequence: self.counter, command };
            let data = if case.one_in(30) { Vec::new() } else { to_postcard(&proposal) };
            case.say(|| format!("    entry {index} of {} bytes", data.len()));
            Entry { index, term: 1, data: data.into(), ..Entry::default() }
        });
        entries.collect()
    }

    fn save(&mut self, batch: Batch) -> Result<(), LogError> {
        let process = self.process.as_mut().unwrap();
        let is_checkpoint = batch.record().is_none() || !process.has_saved;
        self.log.apply(&batch);
        self.possible.push(self.log.clone());
        self.salvageable.push(self.log.clone());
        process.store.save(batch)?;
        process.has_saved = true;
        self.possible = vec![self.log.clone()];
        if is_checkpoint {
            self.salvageable = vec![self.log.clone()];
            self.durable = self.applied;
            self.is_damaged = false;
        }
        Ok(())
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
    fn crash(&mut self, case: &Case<Step>, loses_power: bool) {
        case.say(|| format!("    the process is killed; power loss: {loses_power}"));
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
            Err(error @ RaftError::Journal { .. }) if self.is_damaged => {
                case.reach("damage is refused", error.remedy() == Remedy::Replace);
                return Ok(());
            }
            Err(RaftError::Barred { .. }) if self.may_be_barred => return Ok(()),
            opened => opened?,
        };
        let is_found = |it: &Model| {
            (it.base, &it.entries, &it.hard_state) == (log.base, &log.entries, &log.hard_state)
        };
        let Some(position) = self.possible.iter().rposition(is_found) else {
            panic!(
                "the log has entries {} to {}, which no save has left",
                log.base.0 + 1,
                log.last()
            );
        };
        if self.possible.len() > 1 {
            case.reach("a batch in flight is lost", position == 0);
            case.reach("a batch in flight survives", position > 0);
        }
        let stored = leases.load()?;
        let applied = stored.applied.0;
        assert!(applied >= self.durable, "a checkpoint had made index {} durable", self.durable);
        assert!((log.base.0..=log.last()).contains(&applied), "the log lacks index {applied}");
        self.applied = applied;
        self.log = log;
        self.process = Some(Process { leases, store, has_saved: false });
        Ok(())
    }

    fn damage_journal(&mut self, case: &Case<Step>) {
        self.is_damaged = true;
        self.files.get(JOURNAL).unwrap().damage(|bytes| {
            let at = case.index(bytes.len().max(1));
            case.say(|| format!("    at byte {at}"));
            match bytes.get_mut(at) {
                Some(byte) if case.one_in(2) => *byte ^= 1 << case.below(8),
                _ => bytes.truncate(at),
            }
        });
    }

    fn recovery(&self, salvages: bool) -> Recovery {
        Recovery { files: self.files.clone(), min_index: MIN_INDEX, salvages }
    }

    /// Runs a procedure that takes a store out of its group, and checks what a power loss leaves of its result.
    fn recover(&mut self, case: &Case<Step>, step: Step) -> Result<(), LogError> {
        let recovery = self.recovery(step == Step::Salvage);
        let path = Path::new(if step == Step::Restore { RESTORED } else { STORE });
        let result = if step == Step::Restore {
            recovery.restore(STORE.as_ref(), path, |it| it).map(|_| None)
        } else {
            recovery.leave(path, |it| it).map(|left| left.damage)
        };
        case.say(|| format!("    {result:?}"));
        let is_interrupted = self.files.power.has_failed();
        case.reach("interrupted procedure", is_interrupted);
        let is_refused = self.is_damaged && step != Step::Salvage;
        assert!(result.is_ok() || is_interrupted || is_refused, "{step:?} gives {result:?}");
        self.crash(case, true);
        let left = self.files.get(path).is_ok().then(|| self.files.open_store(path, 0).unwrap());
        let Some(mut left) =
            left.filter(|it| disk::saved_stores(&it.database()).unwrap().is_none())
        else {
            assert!(result.is_err(), "the result of {step:?} is not durable");
            assert!(
                step != Step::Restore || self.files.get(path).is_err(),
                "a half-restored store"
            );
            return Ok(());
        };
        self.has_left = step != Step::Restore;
        case.reach(if self.has_left { "left" } else { "restored" }, true);
        let stored = left.load().unwrap();
        assert_eq!(stored.applied, MIN_INDEX);
        let may_lose = step == Step::Salvage && self.is_damaged && !matches!(result, Ok(None));
        case.reach("damage is salvaged", may_lose);
        let found = BTreeSet::from_iter(stored.snapshot.leases.iter().map(|lease| lease.id));
        let is_found = |log: &Model| {
            let compacted = self.applied_grants.range(..=log.base.0).map(|(_, id)| *id);
            found == compacted.chain(grants(log).map(|(_, id)| id)).collect()
        };
        let logs = if may_lose { &self.salvageable } else { &self.possible };
        assert!(logs.iter().any(is_found), "{step:?} has kept the leases {found:?}");
        Ok(())
    }
}

fn grants(log: &Model) -> impl Iterator<Item = (u64, LeaseId)> {
    log.entries.iter().filter_map(|entry| {
        let Command::Grant { id, .. } = decode_entry(entry).unwrap().proposal?.command else {
            return None;
        };
        Some((entry.index, id))
    })
}
