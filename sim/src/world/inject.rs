//! What a fault does to the world.

use std::sync::Arc;
use std::time::Duration;

use lessor::MemberId;
use rand_chacha::rand_core::Rng;

use super::agenda::Due;
use super::machine::{Crashing, Machine, Medium, Process};
use super::{HostAction, World};
use crate::env::creation::create_at_once;
use crate::env::journal::last_record_offset;
use crate::env::raft::Raft;
use crate::judge::health::Part;
use crate::judge::{Doing, Exchange, Kind, OverBy, Situation};
use crate::model::text;
use crate::scenario::{
    Crash, CrashWhen, Fault, FaultKind, Loss, PartName, Signed, Span, Then, Unsynced,
};

/// When a fault has an effect.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum HasEffect {
    Now,
    /// It waits for something, and counts when that comes.
    Later,
    Never,
}

impl World {
    /// A fault that a step orders.
    pub(super) fn fault(&mut self, step: usize, fault: &Fault) {
        self.injected.ordered(fault.kind(), fault.times());
        self.emit(None, Kind::Ordered { step, fault });
        let members = &self.struck_by(fault);
        let effect = match fault {
            Fault::Elect { member } => self.elect(*member),
            Fault::Depose {} => self.depose(),
            Fault::Crash(crash) => self.crash(step, fault, *crash),
            Fault::Kill { member } => self.kill(fault, *member),
            Fault::Restart { member } => self.restart_if_down(*member),
            Fault::Stop { member } => self.stop(fault, *member),
            Fault::Pause { member, span } => self.pause(fault, *member, span.0),
            Fault::Starve { member, by, .. } => {
                let by = text::span(by.0);
                let words = format!("CPU starvation delays each wake-up by {by}");
                self.begin(step, Some(*member), fault, &words)
            }
            Fault::Isolate { member, .. } => {
                self.disturb_links(step, fault, &format!("member {member} is cut off"))
            }
            Fault::Partition { side, .. } => {
                let side = text::list(side, "none");
                let words = format!("members {side} are cut off from the others");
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
                let (lost, doubled) = (percent(*loss_ppm), percent(*duplicate_ppm));
                let words = format!("{lost} of all messages are lost, {doubled} duplicated");
                self.disturb_links(step, fault, &words)
            }
            Fault::Heal { member } => self.heal(fault, *member),
            Fault::SlowDisk { member, by, .. } => self.slow_disk(step, fault, *member, by.0),
            Fault::FullDisk { member, .. } => {
                self.begin(step, Some(*member), fault, "its disk is full")
            }
            Fault::FailSync { member, count, unsynced } => {
                self.fail_syncs(fault, *member, *count, *unsynced)
            }
            Fault::Rot { member, pages } => self.rot(fault, *member, *pages),
            Fault::ReplaceDisk { member } => self.replace_disk(*member),
            Fault::CopyDisk { member } => self.copy_disk(fault, *member),
            Fault::PutBack { member } => self.put_back(*member),
            Fault::Restore { member } => self.restore(fault, *member),
            Fault::Abort { member, by_handle } => self.abort(fault, *member, *by_handle),
            Fault::OpenAgain { member } => self.open_again(*member),
            Fault::FailLog { member } => self.fail_log(fault, *member),
            Fault::CreateAtOnce { engines, count, power_fails } => {
                self.create_at_once(fault, *engines, *count, *power_fails)
            }
            Fault::Subscribe { member, then, .. } => self.subscribe(step, fault, *member, *then),
            Fault::HoldStore { member, .. } => self.hold_store(step, fault, *member),
            Fault::RefuseDeletion { .. } if self.scenario.store != PartName::REDB_KEYS => {
                HasEffect::Never
            }
            Fault::RefuseDeletion { member, .. } => {
                self.begin(step, Some(*member), fault, "its host does not delete keys")
            }
            Fault::LoseRequests { member, .. } => {
                self.begin(step, Some(*member), fault, "client requests to it are dropped")
            }
            Fault::LoseAnswers { member, .. } => {
                self.begin(step, Some(*member), fault, "its responses to clients are dropped")
            }
            Fault::Jump { member, by } => self.jump(fault, *member, *by),
            Fault::Drift { member, ppm, .. } => self.drift(step, fault, *member, *ppm),
            Fault::Repeat { member, count } => {
                let words = format!("appends and responses to duplicate: {count}");
                self.tell(Some(*member), fault, &words);
                self.order(|raft, _| raft.repeat(*member, u64::from(*count)));
                HasEffect::Later
            }
            Fault::Lose { member, loss, count } => self.lose(fault, *member, *loss, *count),
            Fault::Join { member } => {
                self.change_group(fault, *member, true, Duration::ZERO, "is to join the group")
            }
            Fault::Leave { member, loses_disk, gets_copy } => {
                self.leave(fault, *member, *loses_disk, *gets_copy)
            }
        };
        if effect != HasEffect::Never {
            self.emit(None, Kind::Struck { fault, members });
        }
        match effect {
            HasEffect::Now => self.injected.has_effect(fault.kind()),
            HasEffect::Later => {}
            HasEffect::Never => {
                self.findings.without_effect.push(self.no_effect(step));
                if fault.span().is_some() {
                    self.emit(None, Kind::Over { step, fault, why: OverBy::Nothing });
                }
            }
        }
        if let Some(Span(span)) = fault.span() {
            self.agenda.plan(self.now + span, Due::Over(step));
        }
    }

    pub(super) fn no_effect(&self, step: usize) -> String {
        let step = &self.scenario.steps[step];
        format!("{}: {} had no effect", step.location(), step.action_in_words())
    }

    /// What the members are doing that a fault is about to strike.
    fn struck_by(&self, fault: &Fault) -> Vec<Situation> {
        let deposed = self.log.leader().filter(|_| matches!(fault, Fault::Depose {}));
        let members = fault.members().into_iter().chain(deposed);
        members.map(|member| self.situation(member)).collect()
    }

    fn situation(&self, member: MemberId) -> Situation {
        let machine = self.machines.of(member);
        let doing = match machine.process {
            Process::Down | Process::Gone => return Situation::Down,
            Process::Opening => return Situation::Opening,
            Process::Up | Process::Stopping if machine.paused => Doing::Paused,
            Process::Stopping => Doing::Stopping,
            Process::Up if machine.committing > 0 => Doing::Committing,
            Process::Up if self.watch.oracle.unanswered(member) > 0 => Doing::Asked,
            Process::Up => Doing::Idle,
        };
        Situation::Running(self.role(member), doing)
    }

    /// A fault that lasts has lasted long enough.
    pub(super) fn over(&mut self, step: usize) {
        if let Some(fault) = self.injected.lasting.end(step) {
            self.emit(None, Kind::Over { step, fault: &fault, why: OverBy::Time });
            self.faults_changed();
        }
    }

    /// Faults that lasted are over.
    pub(super) fn are_over(&mut self, faults: &[(usize, Fault)], why: OverBy) {
        for (step, fault) in faults {
            self.emit(None, Kind::Over { step: *step, fault, why });
        }
    }

    /// Resumes a paused process.
    pub(super) fn resume(&mut self, member: MemberId, process: u64) {
        let machine = self.machines.of_mut(member);
        if machine.processes == process && machine.is_up() && machine.paused {
            machine.paused = false;
            // The engine runs before the news of the pause reaches it.
            let delay = Duration::from_micros(100);
            for packet in machine.inbox.drain(..) {
                self.agenda.plan(self.now + delay, Due::Arrive(packet, process));
            }
            self.emit(Some(member), Kind::Resumed);
            self.actions.push_back(HostAction::Resume(member));
            self.order(|raft, now| raft.pause(now, member, false));
            self.update_health();
        }
    }

    /// Applies the lasting faults to links, disks and clocks.
    pub(super) fn faults_changed(&mut self) {
        self.order(Raft::reconnected);
        for member in self.members() {
            let full = self.injected.lasting.has(FaultKind::FullDisk, member);
            let ppm = self.scenario.clocks.drift_ppm(member);
            let ppm = ppm.saturating_add(self.injected.lasting.drift_ppm(member));
            let machine = self.machines.of_mut(member);
            machine.disk.set_full(full);
            if machine.clock.set_rate(self.now, ppm) {
                self.actions.push_back(HostAction::RearmTimers);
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

    pub(super) fn restart(&mut self, member: MemberId) {
        self.emit(Some(member), Kind::Restarted);
        self.machines.of_mut(member).power_on();
        self.boot(member);
        self.update_health();
    }

    /// A member's machine gets another disk: an empty one, or one with what was copied of its own.
    pub(super) fn exchange_disk(&mut self, member: MemberId, exchange: Exchange) {
        let machine = self.machines.of_mut(member);
        machine.exchanged = Some(exchange);
        match exchange {
            Exchange::Empty => {
                machine.disk.replace();
                machine.medium = Medium::Sound;
            }
            Exchange::Older => {
                let (copy, medium) = machine.copy.as_ref().expect("something was copied");
                machine.disk.put_back(copy);
                machine.medium = *medium;
            }
        }
        self.emit(Some(member), Kind::Exchanged(exchange));
    }

    /// Tells of a fault, in words.
    pub(super) fn tell(&mut self, member: Option<MemberId>, fault: &Fault, words: &str) {
        self.emit(member, Kind::Fault { fault, words });
    }

    /// Tells of a fault that lasts and begins, of links, disks or clocks.
    fn begin(
        &mut self,
        step: usize,
        member: Option<MemberId>,
        fault: &Fault,
        words: &str,
    ) -> HasEffect {
        self.tell(member, fault, words);
        self.injected.lasting.begin(step, fault.clone());
        self.faults_changed();
        HasEffect::Later
    }

    // The log.

    fn elect(&mut self, member: MemberId) -> HasEffect {
        self.vitals.record.disturb(self.now);
        self.injected.campaigns(member, true);
        self.order(|raft, now| raft.elect(now, member));
        HasEffect::Later
    }

    fn depose(&mut self) -> HasEffect {
        if self.log.leader().is_none() {
            return HasEffect::Never;
        }
        self.vitals.record.disturb(self.now);
        self.order(Raft::depose);
        HasEffect::Now
    }

    fn lose(&mut self, fault: &Fault, member: MemberId, loss: Loss, count: u32) -> HasEffect {
        self.tell(Some(member), fault, &format!("{} to be lost: {count}", loss.words()));
        self.order(|raft, _| raft.lose(member, loss, u64::from(count)));
        HasEffect::Later
    }

    // Processes.

    fn crash(&mut self, step: usize, fault: &Fault, crash: Crash) -> HasEffect {
        let Crash { member, when, disk_operation: _, unsynced } = crash;
        if !self.machines.of(member).is_started() {
            return HasEffect::Never;
        }
        let seed = self.random.next_u64();
        if when == CrashWhen::Now {
            self.machines.of_mut(member).cut_power(unsynced, seed);
            self.power_lost(member);
        } else {
            let words = format!("will lose power {}", when_in_words(crash));
            self.tell(Some(member), fault, &words);
            let crashing = Crashing { step, crash, seed };
            self.machines.of_mut(member).crashing = Some(crashing);
        }
        HasEffect::Later
    }

    fn kill(&mut self, fault: &Fault, member: MemberId) -> HasEffect {
        if !self.machines.of(member).is_started() {
            return HasEffect::Never;
        }
        self.tell(Some(member), fault, "process killed");
        self.end_process(member);
        HasEffect::Now
    }

    /// A member's process ends at once, and so does a commit that an aborted engine has left behind.
    pub(super) fn end_process(&mut self, member: MemberId) {
        let machine = self.machines.of_mut(member);
        machine.kill_process();
        machine.loses_its_process();
        let had_one = machine.is_started();
        self.actions.push_back(HostAction::Kill(member));
        if had_one {
            self.down(member);
        }
    }

    fn restart_if_down(&mut self, member: MemberId) -> HasEffect {
        if self.machines.of(member).process != Process::Down {
            return HasEffect::Never;
        }
        self.restart(member);
        HasEffect::Now
    }

    fn stop(&mut self, fault: &Fault, member: MemberId) -> HasEffect {
        if !self.machines.is_up(member) {
            return HasEffect::Never;
        }
        self.tell(Some(member), fault, "asked to stop");
        self.actions.push_back(HostAction::Stop(member));
        let machine = self.machines.of_mut(member);
        machine.since = self.now;
        machine.process = Process::Stopping;
        self.vitals.record.impair(Part::Process(member), self.now);
        HasEffect::Now
    }

    fn pause(&mut self, fault: &Fault, member: MemberId, span: Duration) -> HasEffect {
        if !self.machines.is_up(member) {
            return HasEffect::Never;
        }
        self.tell(Some(member), fault, &format!("is paused for {}", text::span(span)));
        self.machines.of_mut(member).paused = true;
        self.order(|raft, now| raft.pause(now, member, true));
        self.actions.push_back(HostAction::Pause(member));
        let process = self.machines.of(member).processes;
        self.agenda.plan(self.now + span, Due::Resume(member, process));
        HasEffect::Now
    }

    // What a host does to its own engine.

    fn abort(&mut self, fault: &Fault, member: MemberId, by_handle: bool) -> HasEffect {
        let machine = self.machines.of(member);
        if !machine.is_up() || machine.paused {
            return HasEffect::Never;
        }
        self.tell(Some(member), fault, "its engine is aborted");
        self.actions.push_back(HostAction::Abort { member, by_handle });
        self.down(member);
        HasEffect::Now
    }

    fn open_again(&mut self, member: MemberId) -> HasEffect {
        if !self.machines.is_up(member) {
            return HasEffect::Never;
        }
        self.actions.push_back(HostAction::OpenAgain(member, self.process_number(member)));
        HasEffect::Later
    }

    fn create_at_once(
        &mut self,
        fault: &Fault,
        engines: u8,
        count: u32,
        power_fails: bool,
    ) -> HasEffect {
        self.tell(
            None,
            fault,
            &format!("{engines} engines create a store concurrently, {count} times"),
        );
        for _ in 0..count {
            let creation = create_at_once(engines, power_fails, self.random.next_u64());
            self.emit(None, Kind::CreatedAtOnce(&creation));
            self.injected.has_effect(fault.kind());
        }
        HasEffect::Later
    }

    fn subscribe(&mut self, step: usize, fault: &Fault, member: MemberId, then: Then) -> HasEffect {
        if !self.machines.is_up(member) {
            return HasEffect::Never;
        }
        let words = "a subscriber to expired leases stalls";
        self.tell(Some(member), fault, words);
        self.injected.lasting.begin(step, fault.clone());
        self.actions.push_back(HostAction::Subscribe { member, step, leaves: then == Then::Leave });
        HasEffect::Later
    }

    fn hold_store(&mut self, step: usize, fault: &Fault, member: MemberId) -> HasEffect {
        if !self.machines.is_up(member) {
            return HasEffect::Never;
        }
        self.tell(Some(member), fault, "a host transaction blocks commits");
        self.injected.lasting.begin(step, fault.clone());
        HasEffect::Later
    }

    // Links.

    fn disturb_links(&mut self, step: usize, fault: &Fault, words: &str) -> HasEffect {
        match fault.span() {
            Some(Span(span)) => {
                let words = format!("{words} for {}", text::span(span));
                self.begin(step, None, fault, &words)
            }
            None => self.begin(step, None, fault, words),
        }
    }

    fn heal(&mut self, fault: &Fault, member: Option<MemberId>) -> HasEffect {
        let healed = self.injected.lasting.heal(member);
        self.are_over(&healed, OverBy::Heal);
        let words = member.map_or("all links work".to_owned(), |member| {
            format!("the links of member {member} work")
        });
        self.tell(None, fault, &words);
        self.faults_changed();
        HasEffect::Now
    }

    // Disks.

    fn slow_disk(
        &mut self,
        step: usize,
        fault: &Fault,
        member: MemberId,
        by: Duration,
    ) -> HasEffect {
        let words = format!("its disk takes {} longer", text::span(by));
        self.tell(Some(member), fault, &words);
        self.injected.lasting.begin(step, fault.clone());
        HasEffect::Later
    }

    fn fail_syncs(
        &mut self,
        fault: &Fault,
        member: MemberId,
        count: u32,
        unsynced: Unsynced,
    ) -> HasEffect {
        self.tell(Some(member), fault, &format!("fsyncs to fail: {count}"));
        let seed = self.random.next_u64();
        self.machines.of_mut(member).disk.fail_syncs(count, unsynced, seed);
        HasEffect::Later
    }

    fn rot(&mut self, fault: &Fault, member: MemberId, pages: u32) -> HasEffect {
        if !self.machines.of(member).disk_is_free() {
            return HasEffect::Never;
        }
        let seed = self.random.next_u64();
        let disk = &self.machines.of(member).disk;
        // After a restore or a failed fsync, the last record need not be in the pages of the last fsync.
        let is_journal = self.scenario.store == PartName::JOURNAL;
        let end = if is_journal { last_record_offset(&disk.copy()) } else { usize::MAX };
        let flipped = disk.rot_before(end, pages, seed);
        self.tell(Some(member), fault, &format!("disk corruption: {flipped} bits flipped"));
        if flipped == 0 {
            return HasEffect::Never;
        }
        let machine = self.machines.of_mut(member);
        if machine.medium == Medium::Sound {
            machine.medium = Medium::Rotten;
        }
        HasEffect::Now
    }

    fn replace_disk(&mut self, member: MemberId) -> HasEffect {
        if !self.machines.of(member).disk_is_free() {
            return HasEffect::Never;
        }
        self.exchange_disk(member, Exchange::Empty);
        HasEffect::Now
    }

    fn copy_disk(&mut self, fault: &Fault, member: MemberId) -> HasEffect {
        self.tell(Some(member), fault, "its disk is backed up");
        let machine = self.machines.of_mut(member);
        machine.copy = Some((machine.disk.copy(), machine.medium));
        machine.copied_at = machine.processes;
        HasEffect::Now
    }

    fn put_back(&mut self, member: MemberId) -> HasEffect {
        let machine = self.machines.of(member);
        if !machine.disk_is_free() || machine.copy.is_none() {
            return HasEffect::Never;
        }
        self.exchange_disk(member, Exchange::Older);
        HasEffect::Now
    }

    fn restore(&mut self, fault: &Fault, member: MemberId) -> HasEffect {
        let Some((copy, Medium::Sound)) = self.machines.of(member).copy.clone() else {
            return HasEffect::Never;
        };
        self.tell(Some(member), fault, "all members are restored from its backup");
        for member in self.members() {
            self.end_process(member);
            self.machines.of_mut(member).copy = Some((copy.clone(), Medium::Sound));
            self.exchange_disk(member, Exchange::Older);
        }
        // Ids that were picked since the copy was made must not come again.
        let salt = self.random.next_u64();
        Arc::make_mut(&mut self.scenario).config.salt_ids(salt);
        self.restores = true;
        for member in self.members() {
            self.restart(member);
        }
        HasEffect::Now
    }

    // Clocks.

    fn jump(&mut self, fault: &Fault, member: MemberId, by: Signed) -> HasEffect {
        let (step, Signed { span: Span(by), back }) = (Some(by), by);
        let (way, span) = (if back { "back" } else { "ahead" }, text::span(by));
        self.tell(Some(member), fault, &format!("its clock steps {way} by {span}"));
        self.impair(Part::Process(member), Duration::ZERO);
        let Machine { clock, highest_reading, .. } = self.machines.of_mut(member);
        *highest_reading = clock.read(self.now).max(*highest_reading);
        clock.step(self.now, by, back);
        let ppm = clock.ppm();
        self.emit(Some(member), Kind::ClockSet { ppm, step });
        self.emit(Some(member), Kind::ClockUnsteady { ahead: !back });
        if self.machines.is_up(member) { HasEffect::Now } else { HasEffect::Never }
    }

    fn drift(&mut self, step: usize, fault: &Fault, member: MemberId, ppm: i32) -> HasEffect {
        let words = format!("its clock runs {ppm} ppm faster");
        let effect = self.begin(step, Some(member), fault, &words);
        if self.machines.is_up(member) {
            self.injected.meets(|begun| begun == fault);
        }
        effect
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
