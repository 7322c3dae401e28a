//! The fuzzer's rules for the procedures that take a store out of its group. Each happens whole or not at all, and
//! loses no lease unless it says so.

use std::path::Path;

use lessor::backend::Backend as _;
use lessor::{LeaseRecord, LogIndex};
use test_support::fuzz::Case;

use super::batches::grants;
use super::files::{JOURNAL, STORE};
use super::fuzzer::{Machine, lease_ids};
use super::step::Step;
use crate::lineage::Lineage;
use crate::recovery::{Recovery, Salvaged};
use crate::storage::disk;
use crate::storage::files::FileSystem as _;
use crate::storage::model::Model;
use crate::{OpenError, RaftError};

pub(super) const RESTORED: &str = "/restored";
/// A minute in microseconds, which a recovery adds if the store has reached its `min_index`.
const SKEW: u64 = 60_000_000;

impl Machine {
    pub(super) fn recovery(&self, min_index: u64) -> Recovery {
        Recovery { files: self.files.clone(), min_index: LogIndex(min_index), salvages: false }
    }

    /// Runs a procedure, and checks what a power loss leaves of its result.
    pub(super) fn recover(&mut self, case: &Case<Step>, step: Step) {
        let may_lose = step == Step::Salvage && self.expected.is_damaged();
        // The lease store may have applied entries that the journal has lost.
        let applied = if may_lose { self.stored_index() } else { 0 };
        let min_index = case.pick(&[1_000, 2]);
        let recovery = Recovery { salvages: step == Step::Salvage, ..self.recovery(min_index) };
        let result = if step == Step::Restore {
            self.restore(&recovery).map(|()| None)
        } else {
            self.leave(&recovery, may_lose).map(Some)
        };
        case.say(|| match &result {
            Ok(Some(report)) => format!("    it reports: {report}"),
            Ok(None) => "    it succeeds".to_owned(),
            Err(error) => format!("    it fails: {error}"),
        });
        let is_interrupted = self.files.power.has_failed();
        case.reach("interrupted procedure", is_interrupted);
        if let Err(error) = &result {
            let is_refused = self.expected.is_damaged() && !may_lose && blames_journal(error);
            assert!(
                is_interrupted || is_refused,
                "expected the procedure to succeed, but it fails: {error}"
            );
        }
        self.crash(case, true);
        let path = Path::new(if step == Step::Restore { RESTORED } else { STORE });
        let left = self.files.get(path).is_ok().then(|| self.files.open_store(path, 0).unwrap());
        let Some(mut left) =
            left.filter(|it| disk::saved_stores(&it.database()).unwrap().is_none())
        else {
            assert!(
                result.is_err(),
                "expected a store without a group, but a power loss has undone the procedure"
            );
            assert!(
                step != Step::Restore || self.files.get(path).is_err(),
                "expected a failed restore to create nothing, but it leaves a store with a log"
            );
            return;
        };
        self.has_left = step != Step::Restore;
        case.reach(if self.has_left { "left" } else { "restored" }, true);
        let stored = left.load().unwrap();
        assert!(
            stored.snapshot.leases.iter().any(LeaseRecord::is_announcement),
            "expected the store to announce its recovery, but it has no such row"
        );

        let report = result.ok().flatten();
        let may_lose = may_lose && report.as_ref().is_none_or(|it| it.damage.is_some());
        case.reach("damage is salvaged", may_lose);
        let mut logs =
            if may_lose { self.expected.salvageable_logs() } else { self.expected.logs() };
        let first = logs[0];
        let found = lease_ids(&stored);
        logs.retain(|log| self.leases_after(log, applied) == found);
        assert!(
            !logs.is_empty(),
            "expected the leases {:?} of the intact log up to entry {}, but the procedure has kept {found:?}",
            self.leases_after(first, applied),
            first.last()
        );
        if let Some(Salvaged { kept, .. }) = report {
            let ends = Vec::from_iter(logs.iter().map(|log| log.last().max(applied)));
            assert!(
                ends.contains(&kept.0),
                "expected the intact log up to entry {}, but the procedure reports {kept}",
                ends[0]
            );
        }
        let index = stored.applied.0;
        let indexes = Vec::from_iter(
            logs.iter()
                .map(|log| min_index + if log.last().max(applied) < min_index { 0 } else { SKEW }),
        );
        assert!(
            indexes.contains(&index),
            "expected index {}, but the store has {index}",
            indexes[0]
        );
        let found = Lineage::load(&left.database()).unwrap();
        assert!(
            logs.iter().any(|log| lineage_after(log, index) == found),
            "expected {:?}, but the procedure leaves {found:?}",
            lineage_after(logs[0], index)
        );
    }

    fn restore(&self, recovery: &Recovery) -> Result<(), OpenError> {
        let operations =
            || [STORE, JOURNAL].map(|path| Some(self.files.get(path).ok()?.operations()));
        let before = operations();
        let result = recovery.restore(STORE.as_ref(), RESTORED.as_ref(), |it| it);
        assert!(operations() == before, "expected a restore to read its source, but it changes it");
        result.map(drop)
    }

    fn leave(&self, recovery: &Recovery, may_lose: bool) -> Result<Salvaged, OpenError> {
        let has_journal = self.files.get(JOURNAL).is_ok();
        let report = recovery.leave(STORE.as_ref(), |it| it)?;
        if let Some(damage) = &report.damage {
            assert!(may_lose, "expected no loss, but the procedure reports that {damage}");
            let is_set_aside = self.files.get(format!("{JOURNAL}.damaged")).is_ok();
            assert!(
                is_set_aside == has_journal || self.files.power.has_failed(),
                "expected the journal at {JOURNAL}.damaged, but there is no such file"
            );
        }
        Ok(report)
    }

    /// The applied index of the lease store. It is read from a copy, because opening a store writes to it.
    fn stored_index(&self) -> u64 {
        let copy = self.files.after_power_loss(&mut || true);
        let store = copy.open_store(STORE.as_ref(), 0).unwrap();
        store.synced_by_host().load().unwrap().applied.0
    }

    /// The leases of a store at `applied`, once it has applied the rest of this log.
    fn leases_after(&self, log: &Model, applied: u64) -> Vec<i64> {
        let mut leases = self.leases_at(applied.max(log.base.0));
        leases.extend(grants(log).filter(|(index, _)| *index > applied).map(|(_, id)| id));
        leases.sort_unstable();
        leases
    }
}

/// A store that leaves adds its group's stores to its ancestors.
fn lineage_after(log: &Model, index: u64) -> Lineage {
    let mut lineage = Lineage::recovered_from(log.stores.as_ref().unwrap());
    lineage.merge(&log.lineage);
    lineage.founded_at = index;
    lineage
}

fn blames_journal(error: &OpenError) -> bool {
    let OpenError::Log { error, .. } = error else { return false };
    matches!(error.downcast_ref(), Some(RaftError::Journal { .. }))
}
