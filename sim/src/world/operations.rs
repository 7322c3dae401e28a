//! What operators do to a cluster: configuration, resource limits, membership changes and restores.

use std::sync::Arc;
use std::time::Duration;

use lessor::backend::Stored;
use lessor::{LogIndex, MemberId};

use super::inject::HasEffect;
use super::parts::process::ProcessState;
use super::{HostAction, World};
use crate::judge::{Exchange, Kind};
use crate::model::HostData;
use crate::model::recovery::retired;
use crate::scenario::{Fault, FaultKind, Need, PartName};

/// A store from which a cluster can be bootstrapped.
pub(crate) struct Restored {
    pub(crate) file: Vec<u8>,
    pub(crate) stored: Stored,
    pub(crate) data: Option<HostData>,
    /// The index of the backup; `None` if the store comes from `leave_group`.
    pub(crate) backup_index: Option<LogIndex>,
    /// The source's applied index when the copy was requested.
    pub(crate) persisted: LogIndex,
}

impl World {
    /// The members that bootstrap the group.
    pub(crate) fn founders(&self) -> Vec<MemberId> {
        self.deployment.founders().to_vec()
    }

    /// Whether members run the transport and RPC of `lessor-raft`. Otherwise their logs exchange datagrams.
    pub(crate) fn has_streams(&self) -> bool {
        self.scenario.offers(&[Need::Streams])
    }

    /// Whether a member that was just removed may stay up for a moment, without changing what the cluster owes.
    pub(crate) fn lets_removed_member_linger(&self) -> bool {
        let is_unimpaired = self.health.last_sample().unimpaired_since.is_some();
        self.scenario.deployment.linger && is_unimpaired && self.allows_faults()
    }

    /// Begins an operator's call, and returns its start time. The call is pending until the returned `Arc` is dropped.
    pub(crate) fn operator_calls(&mut self) -> Arc<Duration> {
        self.deployment.begin_call(self.run.now())
    }

    pub(crate) fn is_unimpaired_since(&self, at: Duration) -> bool {
        let since = self.health.last_sample().unimpaired_since;
        !self.has_ended() && since.is_some_and(|since| since <= at)
    }

    pub(crate) fn address(&self, member: MemberId) -> String {
        self.deployment.address(member)
    }

    pub(crate) fn configured_members(&self, member: MemberId) -> Vec<(MemberId, String)> {
        self.deployment.configured_members(member, self.machines.ids())
    }

    /// The lasting faults of a member, besides the primitive ones.
    pub(crate) fn conditions(&self, member: MemberId) -> impl Iterator<Item = &Fault> {
        self.deployment.conditions(self.now(), member).map(|(_, condition)| condition)
    }

    /// An operation hits the member's conditions that `select` returns a value for, and so gives them an effect.
    pub(crate) fn meet_conditions<T>(
        &mut self,
        member: MemberId,
        select: impl Fn(&Fault) -> Option<T>,
    ) -> std::vec::IntoIter<T> {
        let conditions = self.deployment.conditions(self.run.now(), member);
        let met = conditions.filter_map(|(step, condition)| {
            select(condition).inspect(|_| self.faults.outcomes.record_effect(step))
        });
        Vec::from_iter(met).into_iter()
    }

    /// As `meet_conditions`, for one without parameters. Returns whether the member has it.
    pub(super) fn meets(&mut self, member: MemberId, kind: FaultKind) -> bool {
        self.meet_conditions(member, |it| (it.kind() == kind).then_some(())).next().is_some()
    }

    pub(crate) fn refuses_connections(&mut self, member: MemberId) -> bool {
        self.meets(member, FaultKind::Refuse)
    }

    pub(crate) fn cannot_spool(&mut self, member: MemberId) -> bool {
        self.meets(member, FaultKind::FullSpool)
    }

    /// Whether a member lacks the descriptors to have this many connections open.
    pub(crate) fn lacks_descriptors(&mut self, member: MemberId, wanted: usize) -> bool {
        let is_exceeded =
            |it: &_| matches!(it, Fault::Descriptors { limit, .. } if wanted > *limit);
        self.meet_conditions(member, |it| is_exceeded(it).then_some(())).next().is_some()
    }

    /// A member's bandwidth, in bytes per second for each connection.
    pub(super) fn bandwidth(&mut self, member: MemberId) -> u32 {
        let limit = |it: &Fault| {
            let Fault::Throttle { bytes_per_second, .. } = it else { return None };
            Some(bytes_per_second.get())
        };
        self.meet_conditions(member, limit).min().unwrap_or(100 << 20)
    }

    // Membership.

    /// Removes a member from the group. Before that it may restart with an empty disk, or with its backup.
    pub(super) fn leave(
        &mut self,
        fault: &Fault,
        member: MemberId,
        loses_disk: bool,
        gets_copy: bool,
    ) -> HasEffect {
        let mut after = Duration::ZERO;
        let mut words = "its removal is requested";
        // docs/operate/cluster.md says when peers can detect an empty or outdated store.
        if gets_copy && !self.machines.peers_detect_rollback(member)
            || loses_disk
                && !self.machines.peers_detect_empty_store(member, self.deployment.voters())
        {
            return HasEffect::Never;
        }
        if loses_disk && self.machines.process(member).state() != ProcessState::Gone {
            self.end_process(member);
            self.exchange_disk(member, if gets_copy { Exchange::Older } else { Exchange::Empty });
            self.machines.storage_mut(member).lose_log();
            self.restart(member);
            after = UNTIL_REPLACED;
            words = "has lost its disk; its removal is requested";
        }
        let has_lost_log = |member| self.machines.storage(member).has_lost_log();
        if self.deployment.voters().contains(&member)
            && !has_lost_log(member)
            && self.members().any(has_lost_log)
        {
            self.deployment.count_leaving_after_loss();
        }
        self.change_group(fault, member, false, after, words)
    }

    pub(super) fn change_group(
        &mut self,
        fault: &Fault,
        member: MemberId,
        joins: bool,
        after: Duration,
        words: &str,
    ) -> HasEffect {
        if self.machines.process(member).state() == ProcessState::Gone {
            return HasEffect::Never;
        }
        self.emit_fault(Some(member), fault, words);
        self.request_change(member, joins, after);
        HasEffect::Later
    }

    fn request_change(&mut self, member: MemberId, joins: bool, after: Duration) {
        self.deployment.begin_change(member, joins);
        self.health.reconfigure(self.now());
        self.agenda.push_action(HostAction::ChangeGroup { member, joins, after });
    }

    /// A membership change has completed. A removed member's machine is decommissioned.
    pub(crate) fn group_changed(&mut self, member: MemberId, joins: bool) {
        self.health.reconfigure(self.now());
        self.deployment.complete_change(member, joins);
        if joins {
            self.emit(Some(member), Kind::GroupChanged { joins });
            self.faults.complete(FaultKind::Join, member);
        } else if self.machines.process(member).state() != ProcessState::Gone {
            self.emit(Some(member), Kind::GroupChanged { joins });
            self.faults.complete(FaultKind::Leave, member);
            self.end_process(member);
            self.machines.process_mut(member).decommission();
        }
        self.update_health();
    }

    // Restores.

    /// When the cluster was last restored from a backup; zero if it never was.
    pub(crate) fn restored_at(&self) -> Duration {
        self.observers.oracle().restored_at()
    }

    /// Whether a member must wait before it opens its store. The first store to open after a restore defines the log,
    /// so an empty store waits while a restored one may still open.
    pub(crate) fn awaits_restore(&self, member: MemberId) -> bool {
        let has = |member, disk| self.machines.storage(member).exchanged() == Some(disk);
        let may_open = |other: &MemberId| self.allows_faults() || self.is_in_core(*other);
        self.deployment.is_restoring()
            && has(member, Exchange::Empty)
            && self.members().filter(may_open).any(|other| has(other, Exchange::Older))
    }

    pub(crate) fn persisted(&self, member: MemberId, is_backup: bool) -> LogIndex {
        let oracle = self.observers.oracle();
        if is_backup {
            oracle.persisted(member).unwrap_or_default()
        } else {
            oracle.recoverable(member)
        }
    }

    /// An index that the cluster has not reached.
    pub(crate) fn unused_index(&self) -> LogIndex {
        LogIndex(self.observers.oracle().last_committed().0 + 1_000)
    }

    /// How a store differs from the log, unless it has the log's state at some index from `least` up to its own. The
    /// entries beyond that may be no-ops that were never committed.
    pub(super) fn difference_from_log(
        &self,
        stored: &Stored,
        data: Option<&HostData>,
        least: LogIndex,
    ) -> Option<String> {
        let mut last = None;
        for index in least.0..=stored.applied.min(self.observers.oracle().last_committed()).0 {
            let state = self.observers.oracle().state_at(LogIndex(index));
            let of_host =
                data.filter(|data| **data != state.host).map(|_| "other host data".to_owned());
            last = Some(state.difference(&stored.snapshot).map(|it| it.to_string()).or(of_host)?);
        }
        last
    }

    /// How long a member would wait if the cluster were recovered from it now.
    pub(super) fn recovery_wait(&self, member: MemberId) -> Duration {
        self.observers.oracle().agreed_state().recovery_wait(self.config(member))
    }

    /// Checks the store. Unless this is a dry run, all members then end: `founder` bootstraps a new cluster from it, and
    /// the others join with empty disks.
    pub(crate) fn rebuild(
        &mut self,
        founder: MemberId,
        restored: Result<Restored, String>,
        dry_run: bool,
    ) {
        if !self.allows_faults()
            || self.scenario.store != PartName::REDB
            || !self.deployment.changing().is_empty()
        {
            return;
        }
        let Restored { file, stored, data, backup_index, persisted } = match restored {
            Ok(restored) => restored,
            Err(error) => {
                return self.check(Some(founder), Kind::RestoreFailed(&error));
            }
        };
        if let Some(backup_index) = backup_index {
            let expected = &self.observers.oracle().state_at(backup_index);
            let stored = &stored;
            self.check(Some(founder), Kind::Restored { stored, expected, persisted });
        } else {
            let difference = self.difference_from_log(&stored, data.as_ref(), persisted);
            let applied = stored.applied;
            let difference = difference.as_deref();
            let left = Kind::LeftGroup { applied, persisted, difference };
            self.check(Some(founder), left);
        }
        if dry_run {
            return;
        }
        self.machines.storage_mut(founder).import_backup(file);
        for member in self.members() {
            self.end_process(member);
            self.deployment.reset_address(member);
            let disk = if member == founder { Exchange::Older } else { Exchange::Empty };
            self.exchange_disk(member, disk);
        }
        self.deployment.bootstrap(founder);
        self.scenario.config.salt_ids(self.machines.draw_for_disk());
        self.drain_log();
        self.restore_log(&retired(stored), data.as_ref());
        self.deployment.recovery_wait = Some(self.recovery_wait(founder));
        self.update_health();
        for member in self.members() {
            self.restart(member);
            if member != founder {
                self.request_change(member, true, Duration::ZERO);
            }
        }
    }
}

/// How long the operator takes to replace a member that lost its disk.
const UNTIL_REPLACED: Duration = Duration::from_secs(6);
