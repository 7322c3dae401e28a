//! How a run went: what its judges found, what was not as the scenario expects, and what was not checkable.

use std::collections::BTreeSet;
use std::time::Duration;

use strum::VariantArray as _;

use super::World;
use crate::compat;
use crate::judge::obligation::WAKE_UP;
use crate::judge::{Property, Violation};
use crate::record::coverage::MARKS;
use crate::record::report::{Panic, Report, Unmet};
use crate::scenario::{self, FaultKind, PartName};

/// What a report says besides what judges found and marks count.
pub(super) struct Findings {
    pub(super) acknowledged: u64,
    pub(super) unmet: Vec<Unmet>,
    pub(super) without_effect: Vec<String>,
    pub(super) panic: Option<Panic>,
    /// When the audit ended.
    pub(super) audited_until: Option<Duration>,
    /// What the hosts of the members do not show.
    pub(super) unseen: BTreeSet<Unseen>,
}

/// What a host need not show.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Unseen {
    /// What goes in and out of its member.
    Inside,
    /// What its log says: it takes none.
    Log,
    /// A handle of the product.
    Handle,
}

impl Default for Findings {
    fn default() -> Self {
        Self {
            acknowledged: 0,
            unmet: Vec::new(),
            without_effect: Vec::new(),
            panic: None,
            audited_until: None,
            // Until a host shows it.
            unseen: BTreeSet::from([Unseen::Inside, Unseen::Log]),
        }
    }
}

impl World {
    /// How it went.
    #[must_use]
    pub(crate) fn report(&self) -> Report {
        let violations = self.watch.oracle.violations();
        let first = violations.iter().map(|violation| violation.at).min();
        Report {
            name: self.scenario.name.clone(),
            seed: self.scenario.seed,
            may_miss: self.scenario.may_miss,
            stopped_at: self.until.filter(|_| violations.is_empty()),
            virtual_time: first
                .or(self.until)
                .or(self.findings.audited_until)
                .unwrap_or(self.scenario.duration),
            violations: violations.iter().map(|violation| self.with_lessee(violation)).collect(),
            deviation: self.watch.oracle.deviation().map(|deviation| self.with_lessee(&deviation)),
            unmet: self.findings.unmet.clone(),
            without_effect: self.findings.without_effect.clone(),
            faults: self.injected.counts(),
            acknowledged: self.findings.acknowledged,
            marks: self.watch.coverage.counts(),
            reach: self.watch.coverage.reach().clone(),
            hidden: self.hidden(),
            panic: self.findings.panic.clone(),
            judged: self.watch.oracle.judged().clone(),
            trace: self.watch.recorder.trace().clone(),
            events: None,
        }
    }

    /// The events as data, if they were wanted, of a run that went so.
    pub(crate) fn take_events(&mut self, report: &Report) -> Option<String> {
        let events = self.watch.events.take()?;
        let mut scenario = (*self.scenario).clone();
        scenario.steps.truncate(self.original_steps());
        Some(events.finish(&(&scenario).into(), report))
    }

    /// What cannot be judged, because the host of the members or their log does not show it.
    fn hidden(&self) -> BTreeSet<&'static str> {
        let shown = !self.findings.unseen.contains(&Unseen::Inside)
            && !self.findings.unseen.contains(&Unseen::Log);
        let unseen = self.unobserved().filter(|_| !shown);
        let no_handle = self.findings.unseen.contains(&Unseen::Handle);
        let other_log = self.scenario.log_name != PartName::MODELLED;
        let same_disk = self.scenario.log_name.is_beside_the_leases();
        unseen
            .chain(self.watch.oracle.inapplicable())
            .chain(NEEDS_HANDLE.into_iter().filter(|_| no_handle))
            .chain(NEEDS_COMMANDS.into_iter().filter(|_| !self.scenario.carries_out_commands()))
            .chain(NEEDS_MODELLED_LOG.into_iter().filter(|_| other_log))
            .chain(NEEDS_ANOTHER_DISK.into_iter().filter(|_| same_disk))
            .chain(NEEDS_A_GROUP.into_iter().filter(|_| self.scenario.log_name == PartName::LOCAL))
            .chain(NEEDS_KEYS.into_iter().filter(|_| self.scenario.store != PartName::REDB_KEYS))
            .filter(|name| *name != Property::S20.id() || !self.scenario.has_host_commands())
            .chain(["commit-gone"].into_iter().filter(|_| !self.scenario.log_is_in_store()))
            .chain(["blocked", "doubled", "lost"].into_iter().filter(|_| self.has_streams()))
            .chain(NEEDS_RAFT.into_iter().filter(|_| self.scenario.log_name != PartName::RAFT))
            .chain([WAKE_UP.id].into_iter().filter(|_| !self.scenario.has_recipes()))
            .chain(NEEDS_OTHERS.into_iter().filter(|_| self.machines.len() == 1))
            .collect()
    }

    /// The properties never judged, the marks never reached, and the faults never seen to have an effect.
    fn unobserved(&self) -> impl Iterator<Item = &'static str> {
        let properties = self.watch.oracle.judged().by_id();
        let marks = MARKS.iter().map(|(_, name, _)| *name).zip(self.watch.coverage.counts());
        let faults =
            FaultKind::VARIANTS.iter().map(|kind| (kind.name(), self.injected.effective(*kind)));
        let registered = self.injected.counts().into_iter().map(|(name, it)| (name, it.effective));
        properties
            .chain(marks)
            .chain(faults)
            .chain(registered)
            .filter(|(name, count)| *count == 0 && compat::successor(name).is_none())
            .map(|(name, _)| name)
    }

    /// A violation, with the name of the client whose lease it is about, unless several use that lease.
    fn with_lessee(&self, violation: &Violation) -> Violation {
        let of_herd =
            |herd: &scenario::Herd, id| herd.has(id).then(|| format!("{}/{id}", herd.name));
        let of_step = |step: &scenario::ScriptStep, id| match &step.action {
            scenario::Instruction::Request { request, client: Some(lessee), .. } => {
                (request.lease() == Some(id)).then(|| lessee.clone())
            }
            scenario::Instruction::Request { client: None, .. }
            | scenario::Instruction::Fault(_)
            | scenario::Instruction::Inject(_) => None,
        };
        let lessee = violation.lease.and_then(|id| {
            let herds = self.scenario.herds.iter().find_map(|herd| of_herd(herd, id));
            let names: BTreeSet<_> =
                self.scenario.steps.iter().filter_map(|step| of_step(step, id)).collect();
            herds.or_else(|| names.first().filter(|_| names.len() == 1).cloned())
        });
        Violation { lessee, ..violation.clone() }
    }
}

/// What only the modelled log does, or shows of itself.
const NEEDS_MODELLED_LOG: [&str; 7] = [
    "demoted-in-doubt",
    "entry-again",
    "fenced-revoke",
    "not-elected",
    "overwritten",
    "restored",
    "survived",
];

/// What only a group does to which members can be added.
const NEEDS_RAFT: [&str; 2] = ["group-grew", "group-shrank"];

/// What is only there if a member may get a disk without its leases ([`Scenario::on_log`](scenario::Scenario::on_log)).
const NEEDS_ANOTHER_DISK: [&str; 3] = ["S4d", "rot-harmless", "rot-refused"];

/// What does not happen to a member that is alone, and would have lost all.
const NEEDS_A_GROUP: [&str; 2] = ["empty-disk", "old-disk"];

/// Marks of host commands, which only the built-in host and stores execute.
const NEEDS_COMMANDS: [&str; 2] = ["host-command", "host-command-refused"];

/// What is judged of hosts with keys.
const NEEDS_KEYS: [&str; 5] = ["S20", "L11", "refuse-deletion", "keys-kept", "keys-deleted-later"];

/// What takes more than one member.
const NEEDS_OTHERS: [&str; 14] = [
    "S22",
    "all-down",
    "blocked",
    "core-ending",
    "doubled",
    "forwarded",
    "installed",
    "installed-in-part",
    "installed-with-leases",
    "lost",
    "slowed",
    "took-over",
    "two-leaders",
    "waited-for-barrier",
];

/// What is judged of guards, of subscribers, of requests that are taken to the leader, and of metrics: all that
/// only the driver of the product has.
pub(super) const NEEDS_HANDLE: [&str; 11] = [
    "S18",
    "S18a",
    "S19",
    "S22",
    "S23",
    "forwarded",
    "guard-lost",
    "guard-outlived",
    "held-by-subscriber",
    "missed",
    "subscribe",
];
