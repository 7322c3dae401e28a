//! The report of a run: violations, unmet expectations, and what could not be checked.

use std::collections::BTreeSet;

use lessor::LeaseId;
use strum::VariantArray as _;

use super::World;
use super::parts::observers::Unseen;
use crate::compat;
use crate::judge::obligation::WAKE_UP;
use crate::judge::{HISTORY_PROPERTIES, Property};
use crate::record::coverage::MARKS;
use crate::record::report::Report;
use crate::scenario::{FaultKind, PartName};

impl World {
    pub(crate) fn report(&self) -> Report {
        let violations = self.observers.oracle().violations();
        let first = violations.iter().map(|violation| violation.at).min();
        let virtual_time = first.or(self.run.ended_at()).unwrap_or(self.scenario.duration);
        let mut report = Report {
            stopped_at: self.run.until().filter(|_| violations.is_empty()),
            without_effect: self.faults.without_effect().to_vec(),
            faults: self.faults.counts().clone(),
            ..self.observers.report(&self.scenario, virtual_time)
        };
        report.hidden = self.hidden(&report);
        for violation in report.violations.iter_mut().chain(&mut report.deviation) {
            violation.lessee = violation.lease.and_then(|lease| self.client_of(lease));
        }
        report
    }

    /// The event log, if one was requested.
    pub(crate) fn take_events(&mut self, report: &Report) -> Option<String> {
        self.observers.take_events(&self.scenario, report)
    }

    /// The properties, marks and faults that this run's host, log or store cannot show.
    fn hidden(&self, report: &Report) -> BTreeSet<&'static str> {
        let unseen = self.unobserved(report).filter(|_| !self.shows_state());
        let no_handle = !self.observers.sees(Unseen::Handle);
        let other_log = self.scenario.log_name != PartName::MODELLED;
        let same_disk = self.scenario.log_name.is_beside_the_leases();
        unseen
            .chain(self.observers.oracle().inapplicable())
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
            .filter(|name| HISTORY_PROPERTIES.iter().all(|property| property.id != *name))
            .filter(|name| report.violations.iter().all(|violation| violation.id() != *name))
            .collect()
    }

    /// The properties never judged, the marks never reached, and the faults never seen to have an effect.
    fn unobserved(&self, report: &Report) -> impl Iterator<Item = &'static str> {
        let properties = self.observers.oracle().judged().by_id();
        let marks = MARKS.iter().map(|(_, name, _)| *name).zip(report.marks.iter().copied());
        let faults =
            FaultKind::VARIANTS.iter().map(|kind| (kind.name(), self.faults.effective(*kind)));
        let registered = self.faults.counts().iter().map(|(name, it)| (*name, it.effective));
        properties
            .chain(marks)
            .chain(faults)
            .chain(registered)
            .filter(|(name, count)| *count == 0 && compat::successor(name).is_none())
            .map(|(name, _)| name)
    }

    /// The name of the client that uses a lease, unless several do.
    fn client_of(&self, lease: LeaseId) -> Option<String> {
        let herd = self.scenario.herds.iter().find(|herd| herd.has(lease));
        herd.map(|herd| format!("{}/{lease}", herd.name)).or_else(|| self.steps.client_of(lease))
    }
}

/// Marks that only the modelled log reaches.
const NEEDS_MODELLED_LOG: [&str; 7] = [
    "demoted-in-doubt",
    "entry-again",
    "fenced-revoke",
    "not-elected",
    "overwritten",
    "restored",
    "survived",
];

/// Marks of membership changes.
const NEEDS_RAFT: [&str; 2] = ["group-grew", "group-shrank"];

/// These need a log that survives the loss of the store's disk.
const NEEDS_ANOTHER_DISK: [&str; 3] = ["S4d", "rot-harmless", "rot-refused"];

/// A standalone member never loses its disk, which has its only copy.
const NEEDS_A_GROUP: [&str; 2] = ["empty-disk", "old-disk"];

/// Marks of host commands, which only the built-in host and stores execute.
const NEEDS_COMMANDS: [&str; 2] = ["host-command", "host-command-refused"];

/// These need a host with keys of its own.
const NEEDS_KEYS: [&str; 5] = ["S20", "L11", "refuse-deletion", "keys-kept", "keys-deleted-later"];

/// These need more than one member.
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

/// These concern guards, subscribers, forwarding and metrics, which need the driver's handle.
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
