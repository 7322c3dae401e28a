//! What the process of a member tells of itself: its store, its log, its end.

use std::time::Duration;

use lessor::backend::Stored;
use lessor::driver::{LogEvent, Missed};
use lessor::{
    Confirmation, Entry, ExpiredBatch, LeaseId, LogIndex, MemberId, Proposal, StateAt, Term,
};
use rand_chacha::rand_core::Rng;

use super::inject::HasEffect;
use super::machine::{Medium, Process};
use super::recorded::bridge;
use super::report::Unseen;
use super::{HostAction, World};
use crate::env::disk::{Counters, DiskFailures};
use crate::env::packet::Content;
use crate::env::raft::Note;
use crate::judge::health::Part;
use crate::judge::{Broken, Kind, Property};
use crate::model::{HostData, Metrics, State};
use crate::scenario::{CrashWhen, Fault, FaultKind, Unsynced};

impl World {
    /// How long a member's disk takes for what it is asked.
    pub(crate) fn disk_latency(&mut self, member: MemberId) -> Duration {
        let mut slower = self.injected.lasting.slower_disk(member) + self.write_time(member);
        // Only the Raft host has several operations in flight. They queue behind one that hangs.
        if self.scenario.runs_raft_host() {
            slower = slower.max(self.machines.of(member).hung_until.saturating_sub(self.now));
        }
        if !slower.is_zero() {
            if slower >= super::health::HANG {
                self.machines.of_mut(member).hung_until = self.now + slower;
            }
            self.impair(Part::Disk(member), slower);
            self.emit(Some(member), Kind::SlowDisk(slower));
            self.injected.meets_member(FaultKind::SlowDisk, member);
        }
        self.scenario.disks.latency + slower
    }

    /// How long a member's engine waits for a processor, now that it is woken.
    pub(crate) fn processor_wait(&mut self, member: MemberId) -> Duration {
        let wait = self.injected.lasting.starved(member);
        if !wait.is_zero() {
            self.machines.of_mut(member).starved_until = self.now + wait;
            self.vitals.record.impair(Part::Process(member), self.now + wait);
            self.injected.meets_member(FaultKind::Starve, member);
        }
        wait
    }

    /// How long until a member's engine runs, if it is woken now. A wait in progress outlasts its fault.
    pub(crate) fn time_to_run(&mut self, member: MemberId) -> Duration {
        let in_progress = self.machines.of(member).starved_until.saturating_sub(self.now);
        in_progress.max(self.processor_wait(member))
    }

    /// It has one.
    pub(crate) fn scheduled(&mut self, member: MemberId) {
        self.emit(Some(member), Kind::Scheduled);
    }

    /// A member has read its store; `data` is what its host keeps there, if it has commands.
    pub(crate) fn loaded(&mut self, member: MemberId, stored: &Stored, data: Option<&HostData>) {
        self.show_disk(member);
        if std::mem::take(&mut self.restores) {
            self.begin_log_anew(stored, data);
        }
        let machine = self.machines.of_mut(member);
        let (exchanged, rotten) = (machine.exchanged.take(), machine.is_rotten());
        let is_edited = machine.medium == Medium::Edited;
        self.emit(Some(member), Kind::Opened { stored, exchanged, rotten });
        if is_edited {
            let what =
                format!("expected member {member} to reject its edited store, but it opened");
            self.report_violation(Broken::new(Property::S4d, what));
        }
        if let Some(data) = data {
            self.host_has(member, data);
        }
    }

    /// The host of a member keeps this, now that its store was opened or got a snapshot.
    pub(crate) fn host_has(&mut self, member: MemberId, data: &HostData) {
        if self.machines.of(member).is_rotten() || self.power_is_off(member) {
            return;
        }
        let state = self.watch.oracle.durable(member);
        let differs = state.is_some_and(|state| state.host != *data);
        self.emit(Some(member), Kind::DataCompared { differs });
    }

    /// A member's store has this in it, after a commit.
    pub(crate) fn read_back(&mut self, member: MemberId, state: &StateAt) {
        let is_sound = !self.machines.of(member).is_rotten() && !self.is_dead(member);
        if is_sound && !self.findings.unseen.contains(&Unseen::Inside) {
            self.emit(Some(member), Kind::ReadBack(state));
        }
    }

    #[must_use]
    pub(crate) fn host_has_storage(&self) -> bool {
        self.scenario.opens_custom_storage()
    }

    /// Whether the host of the members has commands of its own.
    #[must_use]
    pub(crate) fn host_has_commands(&self) -> bool {
        self.scenario.has_host_commands()
    }

    /// All members were restored from this state: what came later in the log is gone.
    pub(super) fn begin_log_anew(&mut self, stored: &Stored, data: Option<&HostData>) {
        let Stored { applied, snapshot, .. } = stored;
        let mut term = Term(0);
        self.order(|raft, _| term = raft.begin_anew(*applied));
        self.agenda.forget_messages();
        self.elections.all_were_up = false;
        self.vitals.record.disturb(self.now);
        let entries = &bridge(&State::default(), term, *applied, snapshot, data);
        let config = &self.scenario.config.clone();
        self.emit(None, Kind::BeganAnew { config, entries });
        self.restart_clients();
    }

    /// A member could not read its store.
    pub(crate) fn unreadable(&mut self, member: MemberId) {
        self.show_disk(member);
        self.emit(Some(member), Kind::Unreadable);
    }

    /// A member's driver takes its place in the log.
    pub(crate) fn log_started(&mut self, member: MemberId, applied: LogIndex) {
        self.findings.unseen.remove(&Unseen::Log);
        self.log.stands(member, applied);
        self.order(|raft, now| raft.start(now, member, applied));
        self.settle();
    }

    /// A member takes requests.
    pub(crate) fn booted(&mut self, member: MemberId) {
        self.machines.of_mut(member).process = Process::Up;
        if !self.elections.all_were_up && self.machines.iter().all(|(_, machine)| machine.is_up()) {
            self.elections.all_were_up = true;
            self.order(|raft, now| raft.elect(now, MemberId(1)));
        }
        self.settle();
    }

    /// The engine of this process of a member has ended by itself. One that was aborted may do so when the next
    /// process runs.
    pub(crate) fn process_ended(
        &mut self,
        member: MemberId,
        process: u64,
        outcome: Result<(), String>,
        shown: Option<&Metrics>,
    ) {
        // When a run is over, its log is too, and its members end with it.
        if self.is_dead(member) || self.has_ended() || self.process_number(member) != process {
            return;
        }
        if self.power_is_off(member) {
            // It went while the store was opened.
            return self.power_lost(member);
        }
        self.shows(member, shown, true);
        self.show_disk(member);
        let machine = self.machines.of(member);
        // One that never opened may have met what an aborted engine has left at work.
        if machine.is_up() && machine.committing > machine.inherited {
            self.emit(Some(member), Kind::EndsWrongly("its store is at work"));
        }
        let log_fails = std::mem::take(&mut self.machines.of_mut(member).log_fails);
        if log_fails {
            self.injected.has_effect(FaultKind::FailLog);
        }
        let machine = self.machines.of(member);
        let has_reason = machine.process == Process::Stopping
            || machine.is_failing
            || machine.is_rotten()
            || self.deployment.leaving.contains(&member);
        match outcome {
            Ok(()) if !has_reason => {
                self.emit(Some(member), Kind::EndsWrongly("it ended without being asked to"));
            }
            Ok(()) => self.emit(Some(member), Kind::Stopped),
            // The others have told it not to go on.
            Err(_) if log_fails || self.machines.of(member).has_lost_its_log => {}
            Err(error) => self.failed(member, &error),
        }
        self.machines.of_mut(member).kill_process();
        self.down(member);
        self.settle();
    }

    fn failed(&mut self, member: MemberId, error: &str) {
        let machine = self.machines.of_mut(member);
        let met = machine.disk.take_met();
        let (rotten, opening) = (machine.is_rotten(), !machine.is_up());
        if rotten {
            machine.medium = if opening { Medium::Refused } else { Medium::Rotten };
        }
        self.emit(Some(member), Kind::Failed { error, met, rotten, opening });
        let DiskFailures { refused, failed_syncs } = met;
        for _ in 0..failed_syncs {
            self.injected.has_effect(FaultKind::FailSync);
        }
        if refused > 0 {
            self.injected.meets_member(FaultKind::FullDisk, member);
        }
    }

    /// A member proposes.
    pub(crate) fn proposed(&mut self, member: MemberId, proposal: Proposal) {
        if self.is_dead(member) {
            return;
        }
        if self.machines.of_mut(member).cut_if(CrashWhen::BeforePropose) {
            return self.power_lost(member);
        }
        self.emit(Some(member), Kind::Proposed(&proposal));
        self.order(|raft, now| raft.propose(now, member, proposal));
        self.settle();
    }

    /// A member tells its log that everything up to here is durable.
    pub(crate) fn log_may_drop(&mut self, member: MemberId, applied: LogIndex) {
        if !self.is_dead(member) && !self.findings.unseen.contains(&Unseen::Inside) {
            self.emit(Some(member), Kind::MayDrop(applied));
        }
    }

    /// A member asks whether it leads.
    pub(crate) fn confirm_asked(&mut self, member: MemberId, confirmation: Confirmation) {
        if self.is_dead(member) {
            return;
        }
        self.emit(Some(member), Kind::Confirm(confirmation));
        self.order(|raft, now| raft.confirm(now, member, confirmation));
        self.settle();
    }

    /// A custom log hands something to its member.
    pub(crate) fn handed(&mut self, member: MemberId, event: &LogEvent) {
        if self.is_dead(member) {
            return;
        }
        match event {
            LogEvent::Committed(entries) => {
                for entry in entries {
                    self.handed_entry(member, entry);
                }
            }
            LogEvent::Role(role) => self.log.role(member, role),
            LogEvent::Installed(state) => {
                self.log.stands(member, state.applied);
                self.note(&Note::Installed { member, index: state.applied });
            }
            LogEvent::Confirmed { .. } | LogEvent::StateWanted => {}
        }
        self.settle();
    }

    fn handed_entry(&mut self, member: MemberId, entry: &Entry) {
        let gap = self.log.hands(member, entry.index);
        if !gap && entry.index == self.watch.oracle.last_committed().next() {
            self.count_committed(entry);
            self.emit(None, Kind::Committed(entry));
        } else {
            self.emit(Some(member), Kind::Handed { entry, gap });
        }
    }

    /// A custom log sends something to that of another member.
    pub(crate) fn sends(&mut self, from: MemberId, to: MemberId, bytes: Vec<u8>) {
        if !self.is_dead(from) {
            self.post(Content::Bytes { from, to, bytes });
        }
    }

    /// The next random number for a custom log.
    pub(crate) fn draw_for_log(&mut self) -> u64 {
        self.logs.next_u64()
    }

    /// The same for a new store.
    pub(crate) fn draw_for_store(&mut self) -> u64 {
        self.stores.next_u64()
    }

    /// A member wants to lead.
    pub(crate) fn campaigned(&mut self, member: MemberId) {
        if !self.is_dead(member) {
            self.machines.of_mut(member).resigned = false;
            self.order(|raft, now| raft.campaign(now, member));
            self.settle();
        }
    }

    /// A member gives up leading.
    pub(crate) fn resigned(&mut self, member: MemberId) {
        if !self.is_dead(member) {
            self.machines.of_mut(member).resigned = true;
            self.order(|raft, now| raft.resign(now, member));
            self.settle();
        }
    }

    /// A member is about to commit to its disk, and its power may go right now or on the way.
    pub(crate) fn before_commit(&mut self, member: MemberId) {
        self.machines.of_mut(member).begins_commit();
    }

    /// A member's commit is done or has failed, and its power may go before that is reported.
    pub(crate) fn after_commit(&mut self, member: MemberId, worked: bool) {
        self.show_disk(member);
        self.machines.of_mut(member).ends_commit(worked);
    }

    /// Whether a commit has to wait for a transaction of the member's host. It cannot begin meanwhile: what
    /// redb's own lock does when a host has [`database`](lessor::backend::RedbBackend::database) and writes.
    pub(crate) fn store_is_held(&mut self, member: MemberId) -> bool {
        let held = self.injected.lasting.has(FaultKind::HoldStore, member);
        if held {
            self.emit(Some(member), Kind::StoreHeld);
            self.injected.meets_member(FaultKind::HoldStore, member);
        }
        held
    }

    /// Work that blocks has begun on a member's machine, or has ended: it goes on without its engine.
    pub(crate) fn blocked(&mut self, member: MemberId, process: u64, begins: bool) {
        if begins && self.is_dead(member) {
            // An engine that is about to be killed with its process, and does not know it yet.
            return;
        }
        let machine = self.machines.of_mut(member);
        if begins {
            machine.committing += 1;
        } else {
            machine.committing = machine.committing.saturating_sub(1);
            machine.inherited =
                machine.inherited.saturating_sub(u32::from(process != machine.processes));
        }
    }

    /// Whether the work that just ran has failed to write. The engine hears of that only when the work ends.
    pub(crate) fn take_write_failure(&mut self, member: MemberId) -> bool {
        std::mem::take(&mut self.machines.of_mut(member).write_failed)
    }

    /// A write to a member's store or log has failed, and the member may not go on.
    pub(crate) fn write_failed(&mut self, member: MemberId) {
        self.machines.of_mut(member).is_failing = true;
        self.emit(Some(member), Kind::WriteFailed);
        self.update_health();
    }

    /// The log of a member fails, which may not go on without it.
    pub(super) fn fail_log(&mut self, fault: &Fault, member: MemberId) -> HasEffect {
        let machine = self.machines.of_mut(member);
        if !machine.is_up() || machine.paused {
            return HasEffect::Never;
        }
        (machine.log_fails, machine.is_failing) = (true, true);
        self.tell(Some(member), fault, "its log fails");
        self.actions.push_back(HostAction::EndLog(member));
        HasEffect::Later
    }

    /// A member's store could not be opened, and must be as it was.
    pub(crate) fn store_is_refused(&mut self, member: MemberId, before: Counters) {
        let after = self.machines.of(member).disk.counters();
        if (after.writes, after.set_lens) != (before.writes, before.set_lens) {
            self.emit(Some(member), Kind::RefusedAndChanged);
        }
    }

    /// A member that starts finds its store open: the engine before it was aborted, and its commit is on its
    /// way. Its host tries again.
    pub(crate) fn locked_out(&mut self, member: MemberId) {
        self.emit(Some(member), Kind::LockedOut);
    }

    /// A member's store was opened a second time, successfully or not.
    pub(crate) fn opened_again(&mut self, member: MemberId, refusal: Option<&str>) {
        self.emit(Some(member), Kind::OpenedAgain(refusal));
        if refusal.is_some() {
            self.injected.has_effect(FaultKind::OpenAgain);
        }
    }

    /// A member's engine has not ended although its host has aborted it.
    pub(crate) fn ignores_abort(&mut self, member: MemberId) {
        self.emit(Some(member), Kind::EndsWrongly("it was aborted, and goes on"));
    }

    /// Whether the host of a member refuses to delete the keys of a lease that ends.
    pub(crate) fn refuses_deletion(&mut self, member: MemberId, lease: LeaseId) -> bool {
        let refuses = self.injected.lasting.has(FaultKind::RefuseDeletion, member);
        if refuses {
            self.emit(Some(member), Kind::DeletionRefused(lease));
            self.injected.meets_member(FaultKind::RefuseDeletion, member);
        }
        refuses
    }

    /// The host of a member has looked through its keys: those of so many leases are to be deleted later.
    pub(crate) fn keys_are_left(&mut self, member: MemberId, leases: usize) {
        let before = std::mem::replace(&mut self.machines.of_mut(member).undeleted_leases, leases);
        self.emit(Some(member), Kind::KeysLeft { leases, before, overdue: false });
    }

    /// The host of a member has other keys than it should have.
    pub(crate) fn keys_are_wrong(&mut self, member: MemberId, what: &str, lease: Option<LeaseId>) {
        self.emit(Some(member), Kind::KeysWrong { what, lease });
    }

    /// Whether a subscriber that takes nothing goes on doing so.
    #[must_use]
    pub(crate) fn subscriber_sleeps(&self, step: usize) -> bool {
        self.injected.lasting.lasts(step) && !self.has_ended()
    }

    /// A subscriber has taken a batch, or is told that it missed some.
    pub(crate) fn batch_taken(
        &mut self,
        member: MemberId,
        process: u64,
        step: usize,
        batch: &Result<ExpiredBatch, Missed>,
    ) {
        // An engine finishes its current poll after a power cut, unseen by the oracle.
        if self.power_is_off(member) {
            return;
        }
        let subscriber = (self.process_number(member) == process).then_some(step);
        let others_sleep = self.injected.lasting.has(FaultKind::Subscribe, member);
        self.emit(Some(member), Kind::BatchTaken { subscriber, batch, others_sleep });
    }

    /// The number of this process of a member.
    pub(crate) fn process_number(&self, member: MemberId) -> u64 {
        self.machines.of(member).processes
    }

    /// The stream of a subscriber ended a moment ago, which watched this process.
    pub(crate) fn stream_ended(&mut self, member: MemberId, process: u64) {
        let machine = self.machines.of(member);
        if machine.process == Process::Up && machine.processes == process {
            self.emit(Some(member), Kind::StreamEnded);
        }
    }

    /// A member's host serves without a handle of the product.
    pub(crate) fn has_no_handle(&mut self) {
        self.findings.unseen.insert(Unseen::Handle);
        self.watch.oracle.has_own_hosts();
    }

    /// Whether members take requests to the one that leads.
    #[must_use]
    pub(crate) fn forwards(&self) -> bool {
        self.scenario.forwards
    }

    /// Whether each commit is to be handed to the stores twice.
    #[must_use]
    pub(crate) fn repeats_commits(&self) -> bool {
        self.scenario.commits_twice
    }

    /// A member's store was handed its last transaction once more.
    pub(crate) fn repeated(&mut self, member: MemberId, refused: bool) {
        self.emit(Some(member), Kind::CommittedAgain { refused });
    }

    /// A member's machine has lost its power.
    pub(crate) fn power_lost(&mut self, member: MemberId) {
        if self.is_dead(member) {
            // It also ends a commit that an aborted engine left behind.
            return self.machines.of_mut(member).loses_its_process();
        }
        self.show_disk(member);
        self.injected.has_effect(FaultKind::Crash);
        let machine = self.machines.of_mut(member);
        let crashing = machine.crashing.take();
        let waited = crashing.map(|it| it.crash.when);
        let (unsynced, seed) =
            crashing.map_or((Unsynced::Drop, 0), |it| (it.crash.unsynced, it.seed));
        machine.log_disk.cut_power(unsynced, !seed);
        let cut = machine.disk.last_cut();
        machine.loses_its_process();
        self.emit(Some(member), Kind::PowerLost { waited, cut });
        self.actions.push_back(HostAction::Kill(member));
        self.down(member);
        self.settle();
    }

    /// Shows what a member's disk was asked since it was last looked at.
    fn show_disk(&mut self, member: MemberId) {
        for operation in self.machines.of(member).disk.take_operations() {
            self.emit(Some(member), Kind::Disk(operation));
        }
    }
}
