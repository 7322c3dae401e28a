//! Injects the primitive faults.

use std::time::Duration;

use lessor::MemberId;

use super::parts::agenda::Due;
use super::parts::process::ProcessState;
use super::parts::storage::Medium;
use super::{HostAction, World};
use crate::env::creation::create_at_once;
use crate::env::raft::Raft;
use crate::judge::health::Part;
use crate::judge::{Doing, Exchange, Kind, OverBy, Situation};
use crate::model::text;
use crate::scenario::{Crash, CrashWhen, Fault, FaultKind, LONGEST, PartName, Signed, Span, Then};

/// When a fault has an effect.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum HasEffect {
    Now,
    /// The fault counts when an operation hits it.
    Later,
    Never,
}

/// Why a fault of a disk has no effect. A renew alone writes nothing.
pub(super) const IDLE_DISK: &str =
    "nothing wrote to the disk; add a herd with `renew_every` and `writes`";

const MEMBER_DOWN: &str =
    "its member was down already; give the fault that took it down a `for`, or add a `restart`";

#[expect(clippy::wildcard_enum_match_arm, reason = "few kinds matter here")]
impl World {
    /// Injects the built-in fault of a step.
    pub(super) fn inject_fault(&mut self, step: usize, fault: &Fault) {
        self.faults.outcomes.begin(self.run.now(), step, Some(fault.kind().name()), fault.times());
        self.emit(None, Kind::Ordered { step, fault });
        let members = &self.target_states(fault);
        let effect = if self.is_applicable(fault) {
            self.steps.arm_downtime(step);
            fault.members().first().inspect(|member| self.faults.outcomes.arm(step, **member));
            self.apply(step, fault)
        } else {
            HasEffect::Never
        };
        if effect != HasEffect::Never {
            self.emit(None, Kind::Struck { fault, members });
        }
        match effect {
            HasEffect::Now => self.faults.outcomes.record_effect(step),
            HasEffect::Later => {}
            HasEffect::Never => {
                let line = self.steps.no_effect(step);
                if members.contains(&Situation::Down) && fault.takes_member_down() {
                    self.faults.outcomes.require_because(step, &line, MEMBER_DOWN);
                } else {
                    self.faults.outcomes.require(step, line);
                }
                if fault.span().is_some() {
                    self.emit(None, Kind::Over { step, fault, why: OverBy::Nothing });
                }
            }
        }
        if let Some(Span(span)) = fault.span() {
            self.agenda.plan(self.now() + span, Due::FaultEnds(step));
        }
    }

    /// Whether the fault's target is in a state in which it can be hit.
    fn is_applicable(&self, fault: &Fault) -> bool {
        let machines = &self.machines;
        let parts = self.parts();
        // Until a member serves, its host may yet take the testbed's log and store.
        let has_served = machines.has_served();
        match *fault {
            // Only the testbed's log can refill a store, and a host's own store need not be on that disk.
            Fault::Rot { .. }
            | Fault::ReplaceDisk { .. }
            | Fault::PutBack { .. }
            | Fault::Restore { .. }
                if !parts.can_refill_disk() =>
            {
                false
            }
            Fault::FailLog { .. } | Fault::Depose {} if !parts.uses_log() => false,
            Fault::Elect { .. } | Fault::Lose { .. } | Fault::Repeat { .. }
                if has_served && !parts.uses_log() =>
            {
                false
            }
            Fault::CreateAtOnce { .. } if has_served && !parts.uses_store() => false,
            Fault::OpenAgain { .. } if !parts.uses_store() => false,
            Fault::Depose {} => self.log.leader().is_some(),
            Fault::Crash(Crash { member, .. }) | Fault::Kill { member } => {
                machines.is_started(member)
            }
            Fault::Restart { member } => machines.process(member).state() == ProcessState::Down,
            Fault::Stop { member }
            | Fault::Pause { member, .. }
            | Fault::OpenAgain { member }
            | Fault::Subscribe { member, .. }
            | Fault::HoldStore { member, .. } => machines.is_up(member),
            Fault::Abort { member, .. } | Fault::FailLog { member } => {
                machines.process(member).is_responsive()
            }
            Fault::Rot { member, .. } | Fault::ReplaceDisk { member } => {
                machines.disk_is_free(member)
            }
            Fault::PutBack { member } => {
                machines.disk_is_free(member) && machines.storage(member).backup().is_some()
            }
            Fault::RefuseDeletion { .. } => self.scenario.store == PartName::REDB_KEYS,
            _ => true,
        }
    }

    fn apply(&mut self, step: usize, fault: &Fault) -> HasEffect {
        match *fault {
            Fault::Crash(crash) => self.crash(step, fault, crash),
            Fault::Kill { member } => {
                self.emit_fault(Some(member), fault, "process killed");
                self.end_process(member);
                HasEffect::Now
            }
            Fault::Restart { member } => {
                self.restart(member);
                HasEffect::Now
            }
            Fault::Stop { member } => {
                self.emit_fault(Some(member), fault, "graceful stop");
                self.agenda.push_action(HostAction::Stop(member));
                self.machines.process_mut(member).stop(self.run.now());
                self.health.record_mut().impair(Part::Process(member), self.run.now());
                HasEffect::Now
            }
            Fault::Pause { member, span } => self.pause(fault, member, span.0),
            Fault::Starve { member, by, .. } => {
                let by = text::span(by.0);
                let words = format!("CPU starvation delays each wake-up by {by}");
                self.activate_now(step, Some(member), fault, &words)
            }
            Fault::Abort { member, by_handle } => {
                self.emit_fault(Some(member), fault, "its engine is aborted");
                self.agenda.push_action(HostAction::Abort { member, by_handle });
                self.process_exited(member);
                HasEffect::Now
            }
            Fault::Subscribe { member, then, .. } => {
                self.activate(step, Some(member), fault, "a subscriber to expired leases stalls");
                let leaves = then == Then::Leave;
                self.agenda.push_action(HostAction::Subscribe { member, step, leaves });
                HasEffect::Later
            }
            Fault::RefuseDeletion { member, .. } => {
                self.activate_now(step, Some(member), fault, "its host does not delete keys")
            }
            Fault::Jump { member, by } => self.jump(fault, member, by),
            Fault::Drift { member, ppm, .. } => {
                self.activate_now(
                    step,
                    Some(member),
                    fault,
                    &format!("its clock runs {ppm} ppm faster"),
                );
                if self.machines.is_up(member) {
                    self.faults.count_hit(|begun| begun == fault);
                }
                HasEffect::Later
            }
            _ => self.apply_to_network(step, fault),
        }
    }

    fn apply_to_network(&mut self, step: usize, fault: &Fault) -> HasEffect {
        match *fault {
            Fault::Isolate { member, .. } => {
                self.disturb_links(step, fault, &format!("member {member} is cut off"))
            }
            Fault::Partition { ref side, .. } => {
                let who = match &side[..] {
                    [member] => format!("member {member} is"),
                    _ => format!("members {} are", text::list(side, "none")),
                };
                let words = format!("{who} cut off from the others");
                self.disturb_links(step, fault, &words)
            }
            Fault::Block { from, to, .. } => {
                let words = format!("messages from member {from} to {to} are dropped");
                self.disturb_links(step, fault, &words)
            }
            Fault::Delay { from, to, by, .. } => {
                let by = text::span(by.0);
                let words = format!("messages from member {from} to {to} take {by} longer");
                self.disturb_links(step, fault, &words)
            }
            Fault::Noise { loss_ppm, duplicate_ppm, .. } => {
                let lost = percent(loss_ppm);
                let doubled = percent(duplicate_ppm);
                let words = format!("{lost} of all messages are lost, {doubled} duplicated");
                self.disturb_links(step, fault, &words)
            }
            Fault::Heal { member } => self.heal(fault, member),
            Fault::LoseRequests { member, .. } => {
                self.activate_now(step, Some(member), fault, "client requests to it are dropped")
            }
            Fault::LoseAnswers { member, .. } => {
                self.activate_now(step, Some(member), fault, "its responses to clients are dropped")
            }
            _ => self.apply_to_storage(step, fault),
        }
    }

    fn apply_to_storage(&mut self, step: usize, fault: &Fault) -> HasEffect {
        match *fault {
            Fault::SlowDisk { member, by, .. } => {
                let words = format!("its disk takes {} longer", text::span(by.0));
                self.faults.outcomes.explain(step, IDLE_DISK);
                self.activate(step, Some(member), fault, &words)
            }
            Fault::FullDisk { member, .. } => {
                self.activate_now(step, Some(member), fault, "its disk is full")
            }
            Fault::FailSync { member, count, unsynced } => {
                self.emit_fault(Some(member), fault, &format!("fsyncs to fail: {count}"));
                self.faults.outcomes.explain(step, IDLE_DISK);
                let seed = self.machines.draw_for_disk();
                self.machines.storage(member).disk().fail_syncs(count, unsynced, seed);
                HasEffect::Later
            }
            Fault::Rot { member, pages } => self.corrupt_disk(fault, member, pages),
            Fault::ReplaceDisk { member } => {
                self.exchange_disk(member, Exchange::Empty);
                HasEffect::Now
            }
            Fault::CopyDisk { member } => {
                self.emit_fault(Some(member), fault, "its disk is backed up");
                self.machines.storage_mut(member).back_up();
                HasEffect::Now
            }
            Fault::PutBack { member } => {
                self.exchange_disk(member, Exchange::Older);
                HasEffect::Now
            }
            Fault::Restore { member } => self.restore(fault, member),
            Fault::OpenAgain { member } => {
                self.agenda.push_action(HostAction::OpenAgain(member, self.process_number(member)));
                HasEffect::Later
            }
            Fault::CreateAtOnce { engines, count, power_fails } => {
                self.create_at_once(step, fault, engines, count, power_fails)
            }
            Fault::HoldStore { member, .. } => {
                self.activate(step, Some(member), fault, "a host transaction blocks commits")
            }
            _ => self.apply_to_log(step, fault),
        }
    }

    fn apply_to_log(&mut self, step: usize, fault: &Fault) -> HasEffect {
        match *fault {
            Fault::Elect { member } => {
                self.health.record_mut().disturb(self.run.now());
                self.faults.campaigns(member, Some(step));
                self.with_modelled_log(|raft, now| raft.elect(now, member));
                HasEffect::Later
            }
            Fault::Depose {} => {
                self.health.record_mut().disturb(self.run.now());
                self.with_modelled_log(Raft::depose);
                HasEffect::Now
            }
            Fault::FailLog { member } => {
                self.machines.process_mut(member).fail_log();
                self.emit_fault(Some(member), fault, "its log fails");
                self.agenda.push_action(HostAction::EndLog(member));
                HasEffect::Later
            }
            Fault::Repeat { member, count } => {
                let words = format!("appends and responses to duplicate: {count}");
                self.emit_fault(Some(member), fault, &words);
                self.with_modelled_log(|raft, _| raft.repeat(member, u64::from(count)));
                HasEffect::Later
            }
            Fault::Lose { member, loss, count } => {
                self.emit_fault(
                    Some(member),
                    fault,
                    &format!("{} to be lost: {count}", loss.words()),
                );
                self.with_modelled_log(|raft, _| raft.lose(member, loss, u64::from(count)));
                HasEffect::Later
            }
            Fault::Join { member } => {
                self.change_group(fault, member, true, Duration::ZERO, "its addition is requested")
            }
            Fault::Leave { member, loses_disk, gets_copy } => {
                self.leave(fault, member, loses_disk, gets_copy)
            }
            _ => unreachable!("the callers apply the other faults"),
        }
    }

    /// The states of the members that a fault is about to hit.
    fn target_states(&self, fault: &Fault) -> Vec<Situation> {
        let deposed = self.log.leader().filter(|_| matches!(fault, Fault::Depose {}));
        let members = fault.members().into_iter().chain(deposed);
        members.map(|member| self.situation(member)).collect()
    }

    pub(super) fn situation(&self, member: MemberId) -> Situation {
        let process = self.machines.process(member);
        let doing = match process.state() {
            ProcessState::Down | ProcessState::Gone => return Situation::Down,
            ProcessState::Opening => return Situation::Opening,
            ProcessState::Up | ProcessState::Stopping if process.is_paused() => Doing::Paused,
            ProcessState::Stopping => Doing::Stopping,
            ProcessState::Up if self.machines.storage(member).is_committing() => Doing::Committing,
            ProcessState::Up if self.observers.oracle().unanswered(member) > 0 => Doing::Asked,
            ProcessState::Up => Doing::Idle,
        };
        Situation::Running(self.role(member), doing)
    }

    /// Ends a fault whose duration has elapsed.
    pub(super) fn expire_fault(&mut self, step: usize) {
        if let Some(fault) =
            self.faults.active_mut().end(step).or_else(|| self.deployment.end(step))
        {
            self.emit(None, Kind::Over { step, fault: &fault, why: OverBy::Time });
            self.faults_changed();
        }
    }

    pub(super) fn emit_faults_ended(&mut self, faults: &[(usize, Fault)], why: OverBy) {
        for (step, fault) in faults {
            self.emit(None, Kind::Over { step: *step, fault, why });
        }
    }

    /// Applies the lasting faults to links, disks and clocks.
    pub(super) fn faults_changed(&mut self) {
        self.with_modelled_log(Raft::reconnected);
        for member in self.members() {
            let full = self.faults.active().has(FaultKind::FullDisk, member);
            let ppm = self.scenario.clocks.drift_ppm(member);
            let ppm = ppm.saturating_add(self.faults.active().drift_ppm(member));
            self.machines.storage(member).disk().set_full(full);
            if self.machines.set_clock_rate(self.now(), member, ppm) {
                self.agenda.push_action(HostAction::RearmTimers);
                self.emit(Some(member), Kind::ClockSet { ppm, step: None });
            }
            let bound = i64::from(self.scenario.clocks.bound_ppm);
            if i64::from(ppm).abs() > bound {
                let ahead = i64::from(ppm) > bound;
                self.emit(Some(member), Kind::ClockUnsteady { ahead });
            }
        }
        self.update_health();
    }

    pub(super) fn emit_fault(&mut self, member: Option<MemberId>, fault: &Fault, words: &str) {
        self.emit(member, Kind::Fault { fault, words });
    }

    /// Starts a lasting fault, which has an effect when an operation meets it.
    fn activate(
        &mut self,
        step: usize,
        member: Option<MemberId>,
        fault: &Fault,
        words: &str,
    ) -> HasEffect {
        self.emit_fault(member, fault, words);
        self.faults.active_mut().begin(step, fault.clone());
        HasEffect::Later
    }

    /// As `activate`, for a fault that must be applied to links, disks or clocks at once.
    fn activate_now(
        &mut self,
        step: usize,
        member: Option<MemberId>,
        fault: &Fault,
        words: &str,
    ) -> HasEffect {
        self.activate(step, member, fault, words);
        self.faults_changed();
        HasEffect::Later
    }

    fn crash(&mut self, step: usize, fault: &Fault, crash: Crash) -> HasEffect {
        let Crash { member, when, disk_operation: _, unsynced } = crash;
        let seed = self.machines.draw_for_disk();
        if when == CrashWhen::Now {
            self.machines.storage(member).cut_power(unsynced, seed);
            self.power_lost(member);
        } else {
            let words = format!("will lose power {}", when_in_words(crash));
            self.emit_fault(Some(member), fault, &words);
            self.machines.storage_mut(member).arm_crash(step, crash, seed);
        }
        HasEffect::Later
    }

    fn pause(&mut self, fault: &Fault, member: MemberId, span: Duration) -> HasEffect {
        let length = if span < LONGEST {
            text::span(span).to_string()
        } else {
            "the rest of the run".to_owned()
        };
        self.emit_fault(Some(member), fault, &format!("is paused for {length}"));
        self.machines.process_mut(member).pause();
        self.with_modelled_log(|raft, now| raft.pause(now, member, true));
        self.agenda.push_action(HostAction::Pause(member));
        let process = self.machines.process(member).number();
        self.agenda.plan(self.now() + span, Due::Resume(member, process));
        HasEffect::Now
    }

    fn create_at_once(
        &mut self,
        step: usize,
        fault: &Fault,
        engines: u8,
        count: u32,
        power_fails: bool,
    ) -> HasEffect {
        let words = format!("{engines} engines create a store concurrently, {count} times");
        self.emit_fault(None, fault, &words);
        for _ in 0..count {
            let creation = create_at_once(engines, power_fails, self.machines.draw_for_disk());
            self.emit(None, Kind::CreatedAtOnce(&creation));
            self.faults.outcomes.record_effect(step);
        }
        HasEffect::Later
    }

    fn disturb_links(&mut self, step: usize, fault: &Fault, words: &str) -> HasEffect {
        match fault.span() {
            Some(Span(span)) => {
                let words = format!("{words} for {}", text::span(span));
                self.activate_now(step, None, fault, &words)
            }
            None => self.activate_now(step, None, fault, words),
        }
    }

    fn heal(&mut self, fault: &Fault, member: Option<MemberId>) -> HasEffect {
        let healed = self.faults.active_mut().heal(member);
        self.emit_faults_ended(&healed, OverBy::Heal);
        let words = member.map_or("all links work".to_owned(), |member| {
            format!("the links of member {member} work")
        });
        self.emit_fault(None, fault, &words);
        self.faults_changed();
        HasEffect::Now
    }

    fn corrupt_disk(&mut self, fault: &Fault, member: MemberId, pages: u32) -> HasEffect {
        let seed = self.machines.draw_for_disk();
        let is_journal = self.scenario.store == PartName::JOURNAL;
        let flipped = self.machines.storage(member).flip_bits(pages, is_journal, seed);
        self.emit_fault(Some(member), fault, &format!("disk corruption: {flipped} bits flipped"));
        if flipped == 0 {
            return HasEffect::Never;
        }
        self.machines.storage_mut(member).mark_corrupt();
        HasEffect::Now
    }

    fn restore(&mut self, fault: &Fault, member: MemberId) -> HasEffect {
        let Some((copy, Medium::Sound)) = self.machines.storage(member).backup().cloned() else {
            return HasEffect::Never;
        };
        self.emit_fault(Some(member), fault, "all members are restored from its backup");
        for member in self.members() {
            self.end_process(member);
            self.machines.storage_mut(member).import_backup(copy.clone());
            self.exchange_disk(member, Exchange::Older);
        }
        // IDs that were generated since the backup must not be reused.
        self.scenario.config.salt_ids(self.machines.draw_for_disk());
        self.deployment.begin_restore();
        for member in self.members() {
            self.restart(member);
        }
        HasEffect::Now
    }

    fn jump(&mut self, fault: &Fault, member: MemberId, by: Signed) -> HasEffect {
        let step = Some(by);
        let Signed { span: Span(by), back } = by;
        let way = if back { "back" } else { "ahead" };
        let span = text::span(by);
        self.emit_fault(Some(member), fault, &format!("its clock steps {way} by {span}"));
        self.impair(Part::Process(member), Duration::ZERO);
        self.machines.step_clock(self.now(), member, by, back);
        // After a backward step, a timer wakes early and rearms itself.
        if !back {
            self.agenda.push_action(HostAction::RearmTimers);
        }
        let ppm = self.clock(member).ppm();
        self.emit(Some(member), Kind::ClockSet { ppm, step });
        self.emit(Some(member), Kind::ClockUnsteady { ahead: !back });
        if self.machines.is_up(member) { HasEffect::Now } else { HasEffect::Never }
    }
}

fn when_in_words(crash: Crash) -> String {
    match crash.when {
        CrashWhen::Now => "now".to_owned(),
        CrashWhen::BeforePropose => "before its next proposal".to_owned(),
        CrashWhen::BeforeCommit => "before its next commit".to_owned(),
        CrashWhen::DuringCommit => {
            format!("at operation {} of the disk in its next commit", crash.disk_operation)
        }
        CrashWhen::AfterCommit => "right after its next commit".to_owned(),
    }
}

fn percent(ppm: u32) -> String {
    format!("{}.{:02} %", ppm / 10_000, ppm % 10_000 / 100)
}
