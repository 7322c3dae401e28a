//! What a member does with its disk and its store.

use std::time::Duration;

use lessor::backend::Stored;
use lessor::{LeaseId, MemberId, StateAt};

use super::parts::process::Start;
use super::parts::storage::Medium;
use super::{HostAction, World};
use crate::env::disk::{Counters, FaultyDisk};
use crate::judge::health::Part;
use crate::judge::parts::StorePart;
use crate::judge::{Exchange, Finding, Kind, PropertyDef};
use crate::model::HostData;
use crate::scenario::Fault;
use crate::scenario::FaultKind;

impl World {
    pub(crate) fn disk(&self, member: MemberId) -> FaultyDisk {
        self.machines.storage(member).disk().clone()
    }

    /// The disk on which a member opens the scenario's store.
    pub(crate) fn store_disk(&mut self, member: MemberId) -> FaultyDisk {
        self.parts_mut().store = StorePart::Testbed;
        self.disk(member)
    }

    /// Whether the host does not use the scenario's store, so that anything on its disk is in files of its own.
    pub(crate) fn has_own_files(&self) -> bool {
        !self.parts().uses_store()
    }

    /// The disk of a member's custom log.
    pub(crate) fn log_disk(&self, member: MemberId) -> FaultyDisk {
        self.machines.storage(member).log_disk().clone()
    }

    /// A further file of a member's custom host or log.
    pub(crate) fn file(&mut self, member: MemberId, name: &str) -> FaultyDisk {
        self.machines.storage_mut(member).file(name)
    }

    /// The next random number for a new store.
    pub(crate) fn draw_for_store(&mut self) -> u64 {
        self.machines.draw_for_store()
    }

    /// The latency of a member's next disk operation.
    pub(crate) fn disk_latency(&mut self, member: MemberId) -> Duration {
        let mut slower = self.faults.active().slower_disk(member) + self.write_time(member);
        // Only the Raft host has several operations in flight. They queue behind one that hangs.
        if self.scenario.runs_raft_host() {
            slower = slower.max(self.disk_hang(member));
        }
        let hangs_until = (slower >= HANG).then(|| self.now() + slower);
        self.machines.storage_mut(member).handle_operation(hangs_until);
        if !slower.is_zero() {
            self.impair(Part::Disk(member), slower);
            self.emit(Some(member), Kind::SlowDisk(slower));
            self.faults.count_hit_at(FaultKind::SlowDisk, member);
        }
        self.scenario.disks.latency + slower
    }

    /// Marks the member's current disk operation as a flush of deferred commits.
    pub(crate) fn begin_flush(&mut self, member: MemberId) {
        let role = self.with_role(member);
        let is_awaited = self.machines.storage(member).pending_crash().is_some();
        self.observers.recorder_mut().flush(self.run.now(), role, is_awaited);
        self.machines.storage_mut(member).handle_flush();
    }

    /// How much longer an operation on the member's disk hangs.
    pub(crate) fn disk_hang(&self, member: MemberId) -> Duration {
        self.machines.storage(member).hung_until().saturating_sub(self.now())
    }

    /// How long a throttled disk takes for the bytes written since the last call.
    fn write_time(&mut self, member: MemberId) -> Duration {
        let limit = |it: &Fault| {
            let Fault::ThrottleDisk { bytes_per_second, .. } = it else { return None };
            Some(*bytes_per_second)
        };
        let Some(rate) = self.meet_conditions(member, limit).min() else {
            return Duration::ZERO;
        };
        Duration::from_secs(self.machines.storage_mut(member).take_written()) / rate.get()
    }

    /// A member has read its store; `data` is what its host keeps there, if it has commands.
    pub(crate) fn loaded(&mut self, member: MemberId, stored: &Stored, data: Option<&HostData>) {
        self.emit_disk_operations(member);
        let process = self.machines.process_mut(member);
        if let Start::Tapped = process.start() {
            // The member already runs, and its host reads the store for another purpose, such as a snapshot.
            return;
        }
        let Stored { applied, digest, id_salt, .. } = *stored;
        process.replace_start(Start::Loaded { applied, digest, id_salt });
        if self.deployment.complete_restore() {
            self.restore_log(stored, data);
            // No recovery is announced, so only this ends the locks that the backup lacks.
            self.restart_clients();
        }
        let is_edited = self.machines.storage(member).medium() == Medium::Edited;
        self.starts_from(member, stored);
        if is_edited {
            let what =
                format!("expected member {member} to reject its edited store, but it opened");
            self.report_violation(Finding::new(PropertyDef::S4d, what));
        }
        if let Some(data) = data {
            self.check_host_data(member, data);
        }
    }

    /// Checks the host's data, after its store was opened or has installed a snapshot.
    pub(crate) fn check_host_data(&mut self, member: MemberId, data: &HostData) {
        if self.machines.storage(member).is_corrupt() || self.power_is_off(member) {
            return;
        }
        let state = self.observers.oracle().durable(member);
        let differs = state.is_some_and(|state| state.host != *data);
        self.emit(Some(member), Kind::DataCompared { differs });
    }

    /// Checks the contents of a member's store after a commit.
    pub(crate) fn read_back(&mut self, member: MemberId, state: &StateAt) {
        let is_sound = !self.machines.storage(member).is_corrupt() && !self.is_dead(member);
        if is_sound && self.parts().shows_state() {
            self.emit(Some(member), Kind::ReadBack(state));
        }
    }

    /// A member could not read its store.
    pub(crate) fn unreadable(&mut self, member: MemberId) {
        self.emit_disk_operations(member);
        self.emit(Some(member), Kind::Unreadable);
    }

    /// Checks that a store which failed to open was not modified.
    pub(crate) fn store_is_refused(&mut self, member: MemberId, before: Counters) {
        let after = self.machines.storage(member).disk().counters();
        if (after.writes, after.set_lens) != (before.writes, before.set_lens) {
            self.emit(Some(member), Kind::RefusedAndChanged);
        }
    }

    /// A member's store was opened a second time, successfully or not.
    pub(crate) fn opened_again(&mut self, member: MemberId, refusal: Option<&str>) {
        self.emit(Some(member), Kind::OpenedAgain(refusal));
        if refusal.is_some() {
            self.faults.complete(FaultKind::OpenAgain, member);
        }
    }

    /// A member is about to commit. It may lose power now or during the commit.
    pub(crate) fn before_commit(&mut self, member: MemberId) {
        self.machines.storage_mut(member).before_commit();
    }

    /// A member's commit has returned. It may lose power before the engine sees the result.
    pub(crate) fn after_commit(&mut self, member: MemberId, worked: bool) {
        self.emit_disk_operations(member);
        self.machines.storage_mut(member).after_commit(worked);
    }

    /// Whether a commit must wait for a host's transaction. This models redb's write lock, which a host takes through
    /// [`database`](lessor::backend::RedbBackend::database).
    pub(crate) fn store_is_held(&mut self, member: MemberId) -> bool {
        let held = self.faults.active().has(FaultKind::HoldStore, member);
        if held {
            self.emit(Some(member), Kind::StoreHeld);
            self.faults.count_hit_at(FaultKind::HoldStore, member);
        }
        held
    }

    /// Records that blocking work has begun or ended on a member's machine. Such work outlives an aborted engine.
    pub(crate) fn blocked(&mut self, member: MemberId, process: u64, begins: bool) {
        // A dead member's engine is about to be killed with its process, and does not know it yet.
        if begins && !self.is_dead(member) {
            self.machines.storage_mut(member).begin_work();
        } else if !begins {
            let is_inherited = process != self.process_number(member);
            self.machines.storage_mut(member).end_work(is_inherited);
            if self.disk(member).has_images() {
                self.agenda.push_action(HostAction::ReopenImages(member));
            }
        }
    }

    /// Whether the work that just ran has failed to write. The engine learns of that only when the work ends.
    pub(crate) fn take_write_failure(&mut self, member: MemberId) -> bool {
        self.machines.storage_mut(member).take_write_failure()
    }

    /// A write to a member's store or log has failed, so the member must exit.
    pub(crate) fn write_failed(&mut self, member: MemberId) {
        self.machines.process_mut(member).fail_write();
        self.emit(Some(member), Kind::WriteFailed);
        self.update_health();
    }

    /// Whether the host of a member refuses to delete the keys of a lease that ends.
    pub(crate) fn refuses_deletion(&mut self, member: MemberId, lease: LeaseId) -> bool {
        let refuses = self.faults.active().has(FaultKind::RefuseDeletion, member);
        if refuses {
            self.emit(Some(member), Kind::DeletionRefused(lease));
            self.faults.count_hit_at(FaultKind::RefuseDeletion, member);
        }
        refuses
    }

    /// A member's host has scanned its keys, and has yet to delete those of `leases` leases.
    pub(crate) fn keys_remaining(&mut self, member: MemberId, leases: usize) {
        let before = self.machines.storage_mut(member).set_undeleted_leases(leases);
        self.emit(Some(member), Kind::KeysLeft { leases, before });
    }

    /// A member's store reports how many leases have items that it could not delete.
    pub(crate) fn report_undeleted(&mut self, member: MemberId, leases: usize) {
        self.observers.oracle_mut().tells_undeleted(member, leases);
    }

    /// Gives a member an empty disk, or one with its backup.
    pub(super) fn exchange_disk(&mut self, member: MemberId, exchange: Exchange) {
        self.machines.storage_mut(member).exchange(exchange);
        self.emit(Some(member), Kind::Exchanged(exchange));
    }

    /// Emits the disk's operations since the last call.
    pub(crate) fn emit_disk_operations(&mut self, member: MemberId) {
        for (file, operation) in self.machines.storage(member).disk().take_file_operations() {
            self.observers.recorder_mut().file = file;
            self.emit(Some(member), Kind::Disk(operation));
        }
    }
}

/// A disk operation that takes this long counts as a hang, which the cluster must route around.
const HANG: Duration = Duration::from_secs(5);
