//! How the members are deployed: addresses, limits, membership, and what operators change of them.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use lessor::backend::Stored;
use lessor::{LogIndex, MemberId};
use rand_chacha::rand_core::Rng;

use super::machine::Medium;
use super::{HostAction, Phase, World, stream};
use crate::env::store_edit::{Edit, is_editable};
use crate::fault::{Condition, Operation, Tuning};
use crate::judge::{ClusterEvent, Exchange};
use crate::model::HostData;
use crate::scenario::{PartName, Script};

pub(super) struct Deployment {
    tuning: Tuning,
    pub(super) founders: Vec<MemberId>,
    /// Those known to vote: founders and added members whose removal was not requested.
    pub(super) voters: BTreeSet<MemberId>,
    /// Those whose addition or removal is in progress.
    pub(super) changing: Vec<MemberId>,
    /// Those whose removal was requested.
    pub(super) leaving: BTreeSet<MemberId>,
    /// Each with its end.
    pub(super) conditions: Vec<(MemberId, Condition, Duration)>,
    /// Whether an address may be unreplicated, because the cluster has not been healthy for long since it changed.
    pub(super) has_new_address: bool,
}

/// A store from which a cluster can be bootstrapped.
pub(crate) struct Restored {
    pub(crate) file: Vec<u8>,
    pub(crate) stored: Stored,
    pub(crate) data: Option<HostData>,
    /// `None` after `leave_group`.
    pub(crate) backup_index: Option<LogIndex>,
    /// The source's applied index when the copy was requested.
    pub(crate) persisted: LogIndex,
}

impl Deployment {
    pub(super) fn new(scenario: &Script) -> Self {
        let mut random = stream(scenario.seed, super::TUNING);
        // So low that small runs split messages, fill windows and need snapshots.
        let (keep, max_log_bytes) =
            (20 + random.next_u64() % 200, (256 << 10) << (random.next_u64() % 8));
        Self {
            tuning: Tuning { max_log_bytes, keep, datagrams: false, legacy: None, linger: false },
            founders: scenario.founders().collect(),
            voters: scenario.founders().collect(),
            changing: Vec::new(),
            leaving: BTreeSet::new(),
            conditions: Vec::new(),
            has_new_address: true,
        }
    }
}

impl World {
    pub(crate) fn tuning(&self) -> Tuning {
        self.deployment.tuning
    }

    /// Whether members run the transport and RPC of `lessor-raft`. Otherwise their logs exchange datagrams.
    pub(crate) fn has_streams(&self) -> bool {
        self.scenario.runs_raft_host() && !self.tuning().datagrams && self.tuning().legacy.is_none()
    }

    /// Whether a member that was just removed may stay up for a moment, without changing what the cluster owes.
    pub(crate) fn lets_removed_member_linger(&self) -> bool {
        self.tuning().linger && self.vitals.is_unimpaired() && self.phase == Phase::Faulty
    }

    /// Whether the operator registers a new member's address before adding it, as `etcdctl member add` does.
    pub(crate) fn registers_members(&self) -> bool {
        self.scenario.seed.is_multiple_of(2)
    }

    pub(crate) fn is_running(&self, member: MemberId, process: u64) -> bool {
        !self.is_dead(member) && self.process_number(member) == process && !self.has_ended()
    }

    pub(crate) fn address(&self, member: MemberId) -> String {
        address(member, self.machines.of(member).moves)
    }

    /// An operator lists current addresses until the cluster has had time to replicate them. After that a voter lists
    /// only the founders, at their first addresses, and depends on the log.
    pub(crate) fn configured_members(&self, member: MemberId) -> Vec<(MemberId, String)> {
        let Deployment { founders, voters, has_new_address, .. } = &self.deployment;
        let is_current = *has_new_address || !voters.contains(&member);
        // A founder's list defines the cluster.
        let lists_all = is_current && !founders.contains(&member);
        let all = self
            .machines
            .iter()
            .filter(|(id, _)| lists_all || *id == member || founders.contains(id));
        all.map(|(id, machine)| {
            (id, address(id, if is_current || id == member { machine.moves } else { 0 }))
        })
        .collect()
    }

    /// The round-trip time of a connection attempt, if it gets a response.
    pub(crate) fn send_syn(
        &mut self,
        from: MemberId,
        to: MemberId,
        address: &str,
    ) -> Option<Duration> {
        self.injected.meets(|fault| fault.blocks(from, to));
        let round_trip = self.passage(from, to)? + self.passage(to, from)?;
        (!self.power_is_off(to) && self.address(to) == address).then_some(round_trip)
    }

    pub(super) fn conditions(&self, member: MemberId) -> impl Iterator<Item = Condition> {
        let all = self.deployment.conditions.iter();
        all.filter(move |(of, _, until)| *of == member && self.now < *until)
            .map(|(_, condition, _)| *condition)
    }

    pub(crate) fn refuses_connections(&self, member: MemberId) -> bool {
        self.conditions(member).any(|condition| condition == Condition::Refusing)
    }

    pub(crate) fn cannot_spool(&self, member: MemberId) -> bool {
        self.conditions(member).any(|condition| condition == Condition::SpoolFull)
    }

    pub(crate) fn descriptor_limit(&self, member: MemberId) -> Option<usize> {
        let limit = |it| if let Condition::Descriptors(limit) = it { Some(limit) } else { None };
        self.conditions(member).filter_map(limit).min()
    }

    /// In bytes per second and connection.
    pub(super) fn bandwidth(&self, member: MemberId) -> u32 {
        let limit = |it| if let Condition::Bandwidth(rate) = it { Some(rate.get()) } else { None };
        self.conditions(member).filter_map(limit).min().unwrap_or(100 << 20)
    }

    /// How long a throttled disk takes for the bytes written since the last call.
    pub(super) fn write_time(&mut self, member: MemberId) -> Duration {
        let limit = |it| if let Condition::DiskThroughput(rate) = it { Some(rate) } else { None };
        let Some(rate) = self.conditions(member).filter_map(limit).min() else {
            return Duration::ZERO;
        };
        Duration::from_secs(self.take_written(member)) / rate.get()
    }

    fn take_written(&mut self, member: MemberId) -> u64 {
        let machine = self.machines.of_mut(member);
        let written = machine.disk.counters().bytes_written;
        written - std::mem::replace(&mut machine.bytes_timed, written)
    }

    /// Returns whether it applies to this run.
    pub(super) fn operate(
        &mut self,
        member: MemberId,
        operation: Operation,
        until: Duration,
    ) -> bool {
        match operation {
            Operation::DrawRecipes => return self.start_recipes(),
            Operation::Recipe(recipe) => return self.start_recipe(recipe),
            Operation::Client(fault) => return self.inject_at_clients(fault),
            // All members must agree, so only before the first one starts.
            Operation::Tune(tuning) if self.armed.is_zero() => self.deployment.tuning = tuning,
            Operation::Tune(_) => return false,
            Operation::Impose(condition)
                if self.has_streams()
                    || matches!(condition, Condition::DiskThroughput(_) | Condition::SpoolFull) =>
            {
                self.take_written(member);
                self.deployment.conditions.push((member, condition, until));
            }
            Operation::Impose(_) => return false,
            Operation::SendSnapshot(to) => {
                return self.log.modelled().map(|raft| raft.send_snapshot_next(to)).is_some();
            }
            Operation::EditStore(edit) => return self.edit_store(member, edit),
            _ if !self.has_streams() => return false,
            Operation::ResetConnections => self.machines.of_mut(member).reset_at = self.now,
            Operation::Move => {
                self.machines.of_mut(member).moves += 1;
                self.deployment.has_new_address = true;
            }
            Operation::Rebuild(how) => self.actions.push_back(HostAction::Rebuild { member, how }),
            Operation::MakeMistakes => self.actions.push_back(HostAction::MakeMistakes(member)),
            Operation::SendOversized => self.actions.push_back(HostAction::SendOversized(member)),
        }
        true
    }

    fn edit_store(&mut self, member: MemberId, edit: Edit) -> bool {
        let machine = self.machines.of_mut(member);
        let is_edited = is_editable(&self.scenario)
            && machine.disk_is_free()
            && !machine.disk.power_is_off()
            && !machine.is_rotten()
            && edit.apply(&machine.disk);
        if is_edited {
            machine.medium = Medium::Edited;
        }
        is_edited
    }

    pub(crate) fn persisted(&self, member: MemberId, is_backup: bool) -> LogIndex {
        let oracle = &self.watch.oracle;
        if is_backup {
            oracle.persisted(member).unwrap_or_default()
        } else {
            oracle.recoverable(member)
        }
    }

    /// An index that the cluster has not reached.
    pub(crate) fn unused_index(&self) -> LogIndex {
        LogIndex(self.watch.oracle.last_committed().0 + 1_000)
    }

    /// How a store differs from the log, unless it has the log's state at some index from `least` up to its own. The
    /// entries beyond that may be no-ops that were never committed.
    fn difference_from_log(
        &self,
        stored: &Stored,
        data: Option<&HostData>,
        least: LogIndex,
    ) -> Option<String> {
        let mut last = None;
        for index in least.0..=stored.applied.min(self.watch.oracle.last_committed()).0 {
            let state = self.watch.oracle.state_at(LogIndex(index));
            let of_host =
                data.filter(|data| **data != state.host).map(|_| "other host data".to_owned());
            last = Some(state.difference(&stored.snapshot).map(|it| it.to_string()).or(of_host)?);
        }
        last
    }

    /// Checks the store. Unless this is a dry run, all members then end: `founder` bootstraps a new cluster from it, and
    /// the others join with empty disks.
    pub(crate) fn rebuild(
        &mut self,
        founder: MemberId,
        restored: Result<Restored, String>,
        dry_run: bool,
    ) {
        if self.phase != Phase::Faulty
            || self.scenario.store != PartName::REDB
            || !self.deployment.changing.is_empty()
        {
            return;
        }
        let Restored { file, stored, data, backup_index, persisted } = match restored {
            Ok(restored) => restored,
            Err(error) => {
                return self.observe_cluster(Some(founder), &ClusterEvent::RestoreFailed(&error));
            }
        };
        if let Some(backup_index) = backup_index {
            let (expected, stored) = (&self.watch.oracle.state_at(backup_index), &stored);
            self.observe_cluster(
                Some(founder),
                &ClusterEvent::Restored { stored, expected, persisted },
            );
        } else {
            let difference = self.difference_from_log(&stored, data.as_ref(), persisted);
            let (applied, difference) = (stored.applied, difference.as_deref());
            let left = ClusterEvent::LeftGroup { applied, persisted, difference };
            self.observe_cluster(Some(founder), &left);
        }
        if dry_run {
            return;
        }
        self.machines.of_mut(founder).copy = Some((file, Medium::Sound));
        for member in self.members() {
            self.end_process(member);
            self.machines.of_mut(member).moves = 0;
            self.exchange_disk(
                member,
                if member == founder { Exchange::Older } else { Exchange::Empty },
            );
        }
        (self.deployment.founders, self.deployment.voters) = (vec![founder], [founder].into());
        Arc::make_mut(&mut self.scenario).config.salt_ids(self.random.next_u64());
        self.settle();
        self.begin_log_anew(&stored, data.as_ref());
        for member in self.members() {
            self.restart(member);
            if member != founder {
                self.injected.ordered(crate::scenario::FaultKind::Join, 1);
                self.request_change(member, true, Duration::ZERO);
            }
        }
    }
}

fn address(member: MemberId, moves: u32) -> String {
    format!("10.0.{moves}.{member}:7400")
}
