//! Connects the members to their log, and holds the elections of the modelled one.

use std::time::Duration;

use lessor::backend::Stored;
use lessor::driver::LogEvent;
use lessor::{Confirmation, Entry, LogIndex, MemberId, Proposal};

use super::parts::agenda::Due;
use super::recorded::bridge;
use super::{HostAction, World};
use crate::env::consensus::Consensus;
use crate::env::packet::Content;
use crate::env::raft::{Note, Raft};
use crate::judge::Kind;
use crate::model::{HostData, State};
use crate::record::evidence::conditions::Leaderless;
use crate::scenario::{CrashWhen, FaultKind};

impl World {
    /// Drains the log's notes, committed entries, events and messages.
    pub(super) fn drain_log(&mut self) {
        for note in self.log.consensus_mut().take_notes() {
            self.handle_log_note(&note);
        }
        let seen = self.observers.oracle().last_committed();
        let entries: Vec<Entry> = self.log.consensus().committed_after(seen).cloned().collect();
        for entry in &entries {
            self.emit(None, Kind::Committed(entry));
        }
        while let Some((member, event)) = self.log.consensus_mut().poll_event() {
            self.agenda.push_action(HostAction::Deliver(member, event));
        }
        while let Some(envelope) = self.log.consensus_mut().poll_message() {
            self.send_datagram(Content::Raft(envelope));
        }
        self.watch_leader();
        if self.observers.logs_events() {
            self.observers.set_leaderless(self.now(), self.leaderless());
        }
    }

    /// Why the log cannot commit; `None` if it has a leader with a quorum, or if the host does not use it.
    fn leaderless(&self) -> Option<Leaderless> {
        if self.is_led() || !self.parts().is_log_running() {
            return None;
        }
        let cut_off = self.log.leader().filter(|leader| self.machines.is_up(*leader));
        Some(Leaderless { cut_off, elects: self.elects() })
    }

    /// Whether the log elects a leader without a step.
    pub(super) fn elects(&self) -> bool {
        !self.log.is_modelled()
            || self.scenario.upkeep.election_timeout.is_some()
            || !self.allows_faults()
    }

    /// Calls `call` with the modelled log, if the scenario uses it.
    pub(super) fn with_modelled_log(&mut self, call: impl FnOnce(&mut Raft, Duration)) {
        if let Some(raft) = self.log.modelled() {
            call(raft, self.run.now());
        }
    }

    pub(super) fn handle_log_note(&mut self, note: &Note) {
        let member = match note {
            Note::Elected { leader, .. } => {
                self.faults.election_ends(*leader, true);
                self.deployment.recovery_wait = None;
                None
            }
            Note::Deposed { .. } => None,
            Note::Lost { member, .. } => {
                self.faults.fire(self.run.now(), FaultKind::Lose.name(), *member);
                self.health.record_mut().disturb(self.run.now());
                Some(*member)
            }
            Note::Repeated => {
                if let Some(member) = self.log.modelled().and_then(Raft::poll_repeater) {
                    self.faults.fire(self.run.now(), FaultKind::Repeat.name(), member);
                }
                None
            }
            Note::NotElected { candidate, .. } => {
                self.faults.election_ends(*candidate, false);
                None
            }
            Note::Overwritten { member, .. }
            | Note::Installed { member, .. }
            | Note::Fenced { member, .. } => Some(*member),
        };
        self.emit(member, Kind::Log(note));
        if let Note::Elected { leader, .. } = note {
            self.check_election(*leader);
        }
        if let Note::Elected { .. } | Note::Deposed { .. } = note {
            self.update_health();
        }
    }

    /// Declares that only the host knows what its entries mean.
    pub(crate) fn set_log_opaque(&mut self) {
        self.observers.oracle_mut().knows_no_log();
        self.with_modelled_log(|raft, _| raft.set_opaque());
    }

    /// A member's driver starts its log.
    pub(crate) fn log_started(&mut self, member: MemberId, applied: LogIndex) {
        let clock = self.clock(member).read(self.now());
        self.observers.oracle_mut().log_started(self.run.now(), member, clock, applied);
        self.log.consensus_mut().stands(member, applied);
        self.with_modelled_log(|raft, now| raft.start(now, member, applied));
        self.bootstrap_log();
        self.drain_log();
    }

    /// Holds the first election, once all members serve requests on the testbed's log.
    pub(super) fn bootstrap_log(&mut self) {
        if self.parts().uses_log() && self.machines.ids().all(|member| self.machines.is_up(member))
        {
            self.log.bootstrap(self.now());
        }
    }

    pub(crate) fn proposed(&mut self, member: MemberId, proposal: Proposal) {
        if self.is_dead(member) {
            return;
        }
        if self.machines.storage_mut(member).crash_at(CrashWhen::BeforePropose) {
            return self.power_lost(member);
        }
        self.emit(Some(member), Kind::Proposed(&proposal));
        self.with_modelled_log(|raft, now| raft.propose(now, member, proposal));
        self.drain_log();
    }

    /// A member reports that the entries up to `applied` are durable.
    pub(crate) fn log_may_compact(&mut self, member: MemberId, applied: LogIndex) {
        if !self.is_dead(member) && self.parts().shows_state() {
            self.emit(Some(member), Kind::MayDrop(applied));
        }
    }

    /// A member sends a ReadIndex request.
    pub(crate) fn read_index_sent(&mut self, member: MemberId, confirmation: Confirmation) {
        if self.is_dead(member) {
            return;
        }
        self.emit(Some(member), Kind::Confirm(confirmation));
        self.with_modelled_log(|raft, now| raft.confirm(now, member, confirmation));
        self.drain_log();
    }

    pub(crate) fn campaigned(&mut self, member: MemberId) {
        if !self.is_dead(member) {
            self.machines.process_mut(member).set_resigned(false);
            self.with_modelled_log(|raft, now| raft.campaign(now, member));
            self.drain_log();
        }
    }

    pub(crate) fn resigned(&mut self, member: MemberId) {
        if !self.is_dead(member) {
            self.machines.process_mut(member).set_resigned(true);
            self.with_modelled_log(|raft, now| raft.resign(now, member));
            self.drain_log();
        }
    }

    /// A custom log delivers an event to its member.
    pub(crate) fn log_delivered(&mut self, member: MemberId, event: &LogEvent) {
        if self.is_dead(member) {
            return;
        }
        match event {
            LogEvent::Committed(entries) => {
                for entry in entries {
                    self.entry_delivered(member, entry);
                }
            }
            LogEvent::Role(role) => self.log.consensus_mut().role(member, role),
            LogEvent::Installed(state) => {
                self.log.consensus_mut().stands(member, state.applied);
                self.handle_log_note(&Note::Installed { member, index: state.applied });
            }
            LogEvent::Confirmed { .. } | LogEvent::StateWanted => {}
        }
        self.drain_log();
    }

    pub(super) fn entry_delivered(&mut self, member: MemberId, entry: &Entry) {
        let gap = self.log.consensus_mut().hands(member, entry.index);
        if !gap && entry.index == self.observers.oracle().last_committed().next() {
            self.count_committed(entry);
            self.emit(None, Kind::Committed(entry));
        } else {
            self.emit(Some(member), Kind::Handed { entry, gap });
        }
    }

    /// The next random number for a custom log.
    pub(crate) fn draw_for_log(&mut self) -> u64 {
        self.log.draw_for_custom_log()
    }

    /// All members were restored from this state, so later entries of the log are discarded.
    pub(super) fn restore_log(&mut self, stored: &Stored, data: Option<&HostData>) {
        let Stored { applied, snapshot, .. } = stored;
        let term = self.log.restore(*applied);
        self.agenda.forget_messages();
        self.health.record_mut().disturb(self.run.now());
        let entries = &bridge(&State::default(), term, *applied, snapshot, data);
        let config = &self.scenario.config.clone();
        self.emit(None, Kind::BeganAnew { config, entries });
    }

    /// The leader of the newest term, once it is promoted.
    pub(super) fn primary(&self) -> Option<MemberId> {
        self.log.leader().filter(|leader| self.observers.oracle().is_primary(*leader))
    }

    /// Whether there is a leader that reaches a majority, and that no connected peer would depose.
    fn is_led(&self) -> bool {
        self.log.leader().is_some_and(|leader| self.can_lead(leader) && !self.is_outdated(leader))
    }

    /// Whether a heartbeat would tell a leader of a later term. The modelled log sends none, so an idle leader never learns.
    fn is_outdated(&self, leader: MemberId) -> bool {
        let Consensus::Modelled(raft) = self.log.consensus() else { return false };
        let is_ahead = |peer| raft.term_of(peer) > raft.term_of(leader);
        self.machines.members().any(|peer| is_ahead(peer) && self.are_connected(leader, peer))
    }

    /// Whether a member runs and reaches a majority of the group.
    pub(super) fn can_lead(&self, member: MemberId) -> bool {
        let heard = || self.machines.members().filter(|other| self.are_connected(member, *other));
        self.are_connected(member, member) && 2 * heard().count() > self.machines.len()
    }

    /// Whether two members run, and messages go both ways between them.
    pub(super) fn are_connected(&self, one: MemberId, other: MemberId) -> bool {
        let runs = |member| self.machines.process(member).is_responsive();
        runs(one) && runs(other) && (one == other || self.faults.active().connects(one, other))
    }

    /// Elects a member that can lead in place of a leader that cannot.
    pub(super) fn hold_election(&mut self, at: Duration) {
        if !self.log.take_election(at) || self.is_led() {
            return;
        }
        if self.log.leader().is_some_and(|leader| self.is_outdated(leader)) {
            self.with_modelled_log(Raft::depose);
        }
        let able = self.members().filter(|member| self.can_lead(*member)).collect();
        if let Some(candidate) = self.log.draw_candidate(able, !self.allows_faults()) {
            self.faults.campaigns(candidate, None);
            self.with_modelled_log(|raft, now| raft.elect(now, candidate));
        }
    }

    /// Schedules an election if there is no leader and the scenario has an election timeout. Every ending has one,
    /// because a peer that was cut off may have a later term and depose the leader.
    fn watch_leader(&mut self) {
        if !self.parts().uses_log() {
            return;
        }
        let is_healed = !self.allows_faults();
        let timeout = self.scenario.upkeep.election_timeout.filter(|_| self.log.is_modelled());
        let Some(timeout) = timeout.or(is_healed.then_some(ELECTION_TIMEOUT)) else { return };
        if self.is_led() {
            self.log.clear_election();
        } else if let Some(at) = self.log.schedule_election(self.run.now(), timeout, is_healed) {
            self.agenda.plan(at, Due::Elect(at));
        }
    }
}

/// In the ending, a member is elected after this long without a leader, or up to twice as long.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(2);
