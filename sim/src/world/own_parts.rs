//! What the user's host or store has of its own: real directories, a role, and the evidence that faults have reached it.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use lessor::{MemberId, Request, RequestError, Response};
use lessor_test::{Directory, Guarantees, RequestKind};

use super::World;
use super::parts::process::ProcessState;
pub(crate) use super::parts::storage::Sharing;
use crate::judge::{Finding, PropertyDef};
use crate::record::own_use::{OwnUse, UNWRITTEN};
use crate::scenario::{PartName, Unsynced};

const INVARIANT: PropertyDef = PropertyDef::safety("H7", "invariant");

pub(super) struct OwnParts {
    pub(super) guarantees: Guarantees,
    /// Begins the names of this run's directories. No other run has it, so no name is drawn twice.
    prefix: String,
    directories: Vec<Directory>,
    has_lost_write: bool,
    /// How many requests of each kind a running host has served, and how many it has left unknown.
    responses: BTreeMap<RequestKind, (u64, u64)>,
}

impl OwnParts {
    #[expect(clippy::disallowed_methods, reason = "no trace has the path of a directory")]
    pub(super) fn new() -> Self {
        static RUNS: AtomicU64 = AtomicU64::new(0);
        let prefix = format!(
            "lessor-sim-{:08}-{:08}-",
            std::process::id(),
            RUNS.fetch_add(1, Ordering::Relaxed)
        );
        let guarantees = Guarantees::default();
        Self {
            guarantees,
            prefix,
            directories: Vec::new(),
            has_lost_write: false,
            responses: BTreeMap::new(),
        }
    }
}

impl World {
    pub(crate) fn set_guarantees(&mut self, guarantees: Guarantees) {
        self.own.guarantees = guarantees;
        self.parts_mut().promises_replication = guarantees.replicates();
        if !guarantees.is_durable() {
            self.observers.oracle_mut().host_is_volatile();
        }
    }

    // Directories.

    pub(crate) fn new_directory(&mut self) -> Directory {
        let directory =
            Directory::with_prefix(&self.own.prefix).expect("a temporary directory can be created");
        self.own.directories.push(directory.clone());
        directory
    }

    /// Returns a member's directory, which `prepare` gets first if it is new.
    pub(crate) fn directory(
        &mut self,
        member: MemberId,
        sharing: Sharing,
        prepare: impl FnOnce(&Directory),
    ) -> Directory {
        let mut users =
            self.machines.ids().filter(|it| *it == member || sharing == Sharing::Shared);
        let known = users.find_map(|it| self.machines.storage(it).directory(sharing).cloned());
        let directory = known.unwrap_or_else(|| {
            let new = self.new_directory();
            prepare(&new);
            new
        });
        self.machines.storage_mut(member).add_directory(sharing, directory.clone());
        directory
    }

    pub(crate) fn has_directory(&self, member: MemberId) -> bool {
        self.machines.storage(member).has_directory()
    }

    /// Notes that the scenario's store is not on the disk, which faults would corrupt or replace in vain.
    pub(crate) fn store_is_in_directory(&mut self) {
        self.parts_mut().is_store_in_directory = true;
    }

    /// Replaces the paths of the directories, which differ between runs.
    pub(crate) fn without_paths(&self, text: &str) -> String {
        self.own.directories.iter().fold(text.to_owned(), |text, directory| directory.stable(&text))
    }

    /// The other members that share a directory, and so the power, with this one.
    fn partners(&self, member: MemberId) -> Vec<MemberId> {
        let shares = |it: MemberId| self.machines.storage(it).directory(Sharing::Shared).is_some();
        self.members()
            .filter(|other| *other != member && shares(member) && shares(*other))
            .collect()
    }

    pub(super) fn cut_power_of_partners(&mut self, member: MemberId) {
        for partner in self.partners(member) {
            if !self.power_is_off(partner) {
                self.machines.storage(partner).cut_power(Unsynced::Drop, 0);
                self.power_lost(partner);
            }
        }
    }

    pub(super) fn restart_partners(&mut self, member: MemberId) {
        for partner in self.partners(member) {
            if self.power_is_off(partner)
                && self.machines.process(partner).state() == ProcessState::Down
            {
                self.restart(partner);
            }
        }
    }

    // Power cuts outside `run_blocking`.

    /// A host's task is about to be polled, in which it may commit. Returns whether that can be so.
    pub(crate) fn before_poll(&mut self, member: MemberId) -> bool {
        let may_commit = self.has_own_files() && !self.power_is_off(member);
        if may_commit {
            self.machines.storage_mut(member).before_possible_commit();
        }
        may_commit
    }

    /// Returns whether the member has lost its power during the poll.
    pub(crate) fn after_poll(&mut self, member: MemberId) -> bool {
        self.emit_disk_operations(member);
        self.machines.storage_mut(member).after_possible_commit();
        let is_off = self.power_is_off(member);
        if is_off {
            self.power_lost(member);
        }
        is_off
    }

    // Roles and invariants.

    pub(crate) fn report_role(&mut self, member: MemberId, process: u64, is_primary: bool) {
        if !self.is_running(member, process) {
            return;
        }
        self.parts_mut().reports_roles = true;
        if self.machines.process_mut(member).set_primary(is_primary) != is_primary {
            let words =
                if is_primary { "serves as the primary" } else { "is no longer the primary" };
            let role = self.with_role(member);
            self.observers.recorder_mut().record(
                self.run.now(),
                Some(role),
                "role",
                words.to_owned(),
            );
        }
    }

    /// The first running member that has reported that it is the primary.
    pub(crate) fn reported_primary(&self) -> Option<MemberId> {
        self.machines
            .ids()
            .find(|it| self.machines.is_up(*it) && self.machines.process(*it).is_primary())
    }

    pub(crate) fn invariant_is_violated(&mut self, member: MemberId, process: u64, why: &str) {
        if self.is_running(member, process) && !self.power_is_off(member) {
            let message = format!(
                "expected the invariant of member {member} to hold, got \"{}\"",
                self.without_paths(why)
            );
            self.report_violation(Finding {
                member: Some(member),
                ..Finding::new(INVARIANT, message)
            });
        }
    }

    // Evidence.

    /// Whether a member's first disk holds files of the user's code.
    fn is_disk_own(&self) -> bool {
        if self.parts().uses_store() {
            !self.scenario.store.is_built_in_store()
        } else {
            !self.parts().uses_log()
        }
    }

    /// Returns what a member's power cut has lost of the user's files, in words.
    pub(super) fn take_own_losses(&mut self, member: MemberId) -> Vec<String> {
        let storage = self.machines.storage(member);
        let losses = storage.own_losses(self.is_disk_own());
        // A write that the cut has prevented is lost too. With `O_DSYNC` there is no other.
        self.own.has_lost_write |= !losses.is_empty() || storage.disk().has_blown();
        losses
    }

    /// Counts the response of a custom host that still runs.
    pub(super) fn count_response(
        &mut self,
        kind: RequestKind,
        response: &Result<Response, RequestError>,
    ) {
        if self.scenario.host != PartName::DRIVER {
            let (served, unknown) = self.own.responses.entry(kind).or_default();
            *served += u64::from(matches!(response, Ok(_) | Err(RequestError::Refused(_))));
            *unknown += u64::from(matches!(response, Err(RequestError::Unknown)));
        }
    }

    pub(super) fn serves(&self, request: &Request) -> bool {
        self.own.guarantees.serves(request)
    }

    pub(super) fn own_use(&self) -> OwnUse {
        let storages = || self.machines.ids().map(|member| self.machines.storage(member));
        let is_durable = self.own.guarantees.is_durable();
        let has_disk = self.is_disk_own();
        let is_of_user = has_disk || self.has_own_files();
        OwnUse {
            needs_storage: is_durable
                && has_disk
                && self.observers.oracle().history().most_leases() > 0,
            is_written: is_durable
                && is_of_user
                && storages().any(|it| it.is_own_written(has_disk)),
            has_lost_write: is_of_user && self.own.has_lost_write,
            most_disk_operations: storages()
                .map(super::parts::storage::Storage::most_operations)
                .max()
                .unwrap_or_default(),
            responses: self.own.responses.clone(),
        }
    }

    /// Why the run of a file proves nothing about the user's storage, if so.
    pub(super) fn why_storage_is_untested(&self, own: &OwnUse) -> Option<String> {
        (own.needs_storage && !own.is_written && !self.scenario.may_miss)
            .then(|| UNWRITTEN.to_owned())
    }
}
