//! The machines that members run on.

use std::collections::BTreeSet;
use std::time::Duration;

use lessor::{Instant, MemberId};

use crate::env::disk::{FaultyDisk, Fuse, FuseAt};
use crate::env::packet::Packet;
use crate::judge::Exchange;
use crate::model::clock::Clock;
use crate::scenario::{Crash, CrashWhen, Script, Unsynced};

/// The machines of all members.
pub(super) struct Machines(Vec<Machine>);

/// A member's computer.
pub(super) struct Machine {
    pub(super) disk: FaultyDisk,
    /// Where a custom log keeps itself. It loses its power with the machine, and nothing else.
    pub(super) log_disk: FaultyDisk,
    /// Whether both are one, to which a commit writes nothing: the log does, with what it saves next.
    pub(super) synced_by_log: bool,
    pub(super) clock: Clock,
    pub(super) medium: Medium,
    /// How its disk was exchanged, if its store was not opened since.
    pub(super) exchanged: Option<Exchange>,
    /// What was copied of its disk, and what that is worth.
    pub(super) copy: Option<(Vec<u8>, Medium)>,
    /// How many processes it had begun then.
    pub(super) copied_at: u64,
    /// Who has had a message of its process.
    pub(super) heard_by: BTreeSet<MemberId>,
    /// Whether its log went with its disk, so that it must not go on.
    pub(super) has_lost_its_log: bool,
    /// Whether its log has failed, and its engine is about to end.
    pub(super) log_fails: bool,
    /// How many of its commits are in flight.
    pub(super) committing: u32,
    /// How many of them an aborted engine left to the current one.
    pub(super) inherited: u32,
    /// Whether one of them has failed, of which its engine does not know yet.
    pub(super) write_failed: bool,
    pub(super) process: Process,
    /// Whether its process is paused.
    pub(super) paused: bool,
    /// Messages that arrived during the pause.
    pub(super) inbox: Vec<Packet>,
    /// Whether its process has told the log to give up leading, and not to lead since.
    pub(super) resigned: bool,
    /// How many processes it had.
    pub(super) processes: u64,
    /// When its process last began to start or to stop.
    pub(super) since: Duration,
    /// A power cut that waits.
    pub(super) crashing: Option<Crashing>,
    /// Of how many ended leases its host still has keys.
    pub(super) undeleted_leases: usize,
    /// How often its address has changed.
    pub(super) moves: u32,
    /// Connections older than this break at their next write.
    pub(super) reset_at: Duration,
    /// When its engine's last wait for a processor ends.
    pub(super) starved_until: Duration,
    /// When its disk operation that counts as a hang ends.
    pub(super) hung_until: Duration,
    /// The bytes whose writing was already timed.
    pub(super) bytes_timed: u64,
    /// The most that its clock showed to this process before a step.
    pub(super) highest_reading: Instant,
    /// Whether a write has failed, or its log, so that its process is about to end.
    pub(super) is_failing: bool,
}

/// How far a member's process is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Process {
    Down,
    /// There is none, and will be none: the member has left the group.
    Gone,
    /// It has started, and takes no requests yet.
    Opening,
    /// It takes requests.
    Up,
    /// The same, and it was asked to stop.
    Stopping,
}

/// What the bits of a disk are worth.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Medium {
    Sound,
    /// Some have flipped.
    Rotten,
    /// Its rows were edited, so that it must be rejected.
    Edited,
    /// One of the two, and the store was refused for that.
    Refused,
}

/// A power cut that waits for the next commit or proposal.
#[derive(Clone, Copy, Debug)]
pub(super) struct Crashing {
    pub(super) step: usize,
    pub(super) crash: Crash,
    pub(super) seed: u64,
}

impl Machines {
    pub(super) fn new(scenario: &Script) -> Self {
        let members = (1..=scenario.members.into()).map(MemberId);
        Self(members.map(|member| Machine::new(scenario, member)).collect())
    }

    /// How many have not left the group.
    pub(super) fn len(&self) -> usize {
        self.members().count()
    }

    /// Those that have not left the group.
    pub(super) fn members(&self) -> impl Iterator<Item = MemberId> {
        let stays = |(_, machine): &(MemberId, &Machine)| machine.process != Process::Gone;
        self.iter().filter(stays).map(|(member, _)| member)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (MemberId, &Machine)> {
        (1..).map(MemberId).zip(&self.0)
    }

    pub(super) fn of(&self, member: MemberId) -> &Machine {
        &self.0[position(member)]
    }

    pub(super) fn of_mut(&mut self, member: MemberId) -> &mut Machine {
        self.0.get_mut(position(member)).expect("a scenario names only its own members")
    }

    /// Whether this member takes requests.
    pub(super) fn is_up(&self, member: MemberId) -> bool {
        self.0.get(position(member)).is_some_and(Machine::is_up)
    }

    /// Whether there is such a member, and a process of it.
    pub(super) fn is_started(&self, member: MemberId) -> bool {
        self.0.get(position(member)).is_some_and(Machine::is_started)
    }

    /// The first member that takes requests.
    pub(super) fn first_up(&self) -> Option<MemberId> {
        self.iter().find(|(_, machine)| machine.is_up()).map(|(member, _)| member)
    }

    /// The first member after this one that takes requests; itself if no other does.
    pub(super) fn next_up(&self, member: MemberId) -> Option<MemberId> {
        self.iter()
            .skip(position(member) + 1)
            .find(|(_, it)| it.is_up())
            .map(|(id, _)| id)
            .or(self.first_up())
    }
}

impl Machine {
    fn new(scenario: &Script, member: MemberId) -> Self {
        let (clocks, disk) = (&scenario.clocks, FaultyDisk::default());
        let synced_by_log = scenario.log_is_in_store();
        Self {
            log_disk: if synced_by_log { disk.clone() } else { FaultyDisk::default() },
            disk,
            synced_by_log,
            clock: Clock::new(clocks.offset(member), clocks.drift_ppm(member)),
            medium: Medium::Sound,
            exchanged: None,
            copy: None,
            copied_at: 0,
            heard_by: BTreeSet::new(),
            committing: 0,
            inherited: 0,
            write_failed: false,
            process: Process::Down,
            paused: false,
            inbox: Vec::new(),
            resigned: false,
            processes: 0,
            since: Duration::ZERO,
            crashing: None,
            undeleted_leases: 0,
            has_lost_its_log: false,
            log_fails: false,
            moves: 0,
            reset_at: Duration::ZERO,
            starved_until: Duration::ZERO,
            hung_until: Duration::ZERO,
            bytes_timed: 0,
            highest_reading: Instant::ZERO,
            is_failing: false,
        }
    }

    /// Whether it has a process.
    pub(super) fn is_started(&self) -> bool {
        !matches!(self.process, Process::Down | Process::Gone)
    }

    /// Whether its process takes requests.
    pub(super) fn is_up(&self) -> bool {
        matches!(self.process, Process::Up | Process::Stopping)
    }

    /// For how long its process's time will stand still, because its clock has stepped back.
    pub(super) fn clock_deficit(&self, now: Duration) -> Duration {
        self.highest_reading.saturating_since(self.clock.read(now))
    }

    /// Whether bits have flipped on its disk.
    pub(super) fn is_rotten(&self) -> bool {
        self.medium != Medium::Sound
    }

    /// Whether its disk is unused: it has no engine, nor a commit that one has left behind.
    pub(super) fn disk_is_free(&self) -> bool {
        !self.is_started() && self.committing == 0
    }

    /// Its process has no more access to its disks.
    pub(super) fn kill_process(&mut self) {
        self.disk.kill_process();
        self.log_disk.kill_process();
    }

    /// Its power goes.
    pub(super) fn cut_power(&mut self, unsynced: Unsynced, seed: u64) {
        self.disk.cut_power(unsynced, seed);
        self.log_disk.cut_power(unsynced, !seed);
    }

    /// Its power comes back.
    pub(super) fn power_on(&mut self) {
        self.disk.power_on();
        self.log_disk.power_on();
    }

    /// Its process ends at once, and what that had begun does not go on.
    pub(super) fn loses_its_process(&mut self) {
        self.committing = 0;
        self.hung_until = Duration::ZERO;
        self.starved_until = Duration::ZERO;
        self.write_failed = false;
    }

    /// A commit is about to begin: a power cut that waited for it comes now, or on the way.
    pub(super) fn begins_commit(&mut self) {
        let Some(Crashing { crash, seed, .. }) = self.crashing else { return };
        let unsynced = crash.unsynced;
        match crash.when {
            CrashWhen::BeforeCommit => {
                self.cut_power(unsynced, seed);
            }
            CrashWhen::DuringCommit => {
                let at = FuseAt::Operation(crash.disk_operation);
                self.disk.set_fuse(Fuse { at, unsynced, seed });
            }
            CrashWhen::AfterCommit | CrashWhen::BeforePropose | CrashWhen::Now => {}
        }
    }

    /// A commit is done or has failed, not yet reported.
    pub(super) fn ends_commit(&mut self, worked: bool) {
        if !worked && !self.disk.power_is_off() {
            self.write_failed = true;
        }
        self.cut_if(CrashWhen::AfterCommit);
        if !self.synced_by_log {
            self.disk.remove_fuse();
        }
    }

    /// Its power goes if a power cut waited for this moment. Says whether it has gone.
    pub(super) fn cut_if(&mut self, moment: CrashWhen) -> bool {
        let Some(Crashing { crash, seed, .. }) = self.crashing else { return false };
        if crash.when == moment {
            self.cut_power(crash.unsynced, seed);
        }
        crash.when == moment
    }
}

fn position(member: MemberId) -> usize {
    usize::try_from(member.0.wrapping_sub(1)).unwrap_or(usize::MAX)
}
