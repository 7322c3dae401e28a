//! One client of an application: its clocks, its connection to a member, its storage and its faults.

use std::time::Duration;

use lessor::MemberId;

use super::storage::ClientStorage;
use crate::env::lessee::Whom;
use crate::env::rotation::Rotation;
use crate::generate::draw::Draw;
use crate::model::clock::Clock;
use crate::scenario::Script;
use crate::scenario::client_fault::{ClientAction, ClientFault, ClientWindow};
use crate::world::parts::machines::Machines;

pub(crate) struct Client {
    clock: Clock,
    /// The RNG streams for the application and for the client's links.
    random: (Draw, Draw),
    /// The member that the client is connected to.
    member: MemberId,
    rotation: Rotation,
    process: Process,
    /// How many times the client has started.
    starts: u64,
    /// The number of the last process in which the client's own code opened a connection.
    pub(crate) connected_in: Option<u64>,
    storage: ClientStorage,
    pub(crate) directory: Option<lessor_test::Directory>,
    /// The maximum latency of a healthy link.
    pub(super) max_hop_ms: u32,
    /// The wall clock's offset from the true time in nanoseconds, without the steps that faults inject.
    wall_clock_skew: i64,
    pub(super) faults: Effects,
}

/// What faults have done to a client.
#[derive(Default)]
pub(super) struct Effects {
    /// The steps of the wall clock in nanoseconds, each with the time at which it is undone.
    wall_clock_steps: Vec<(i64, Duration)>,
    paused_until: Duration,
    /// The member that the client is cut off from (`None` for all), and until when.
    cut_offs: Vec<(Option<MemberId>, Duration)>,
    /// Connections that were opened before this time are broken.
    pub(super) disconnected_at: Duration,
    /// Connections to other machines that were opened before this time are half-open.
    pub(super) silenced_at: Duration,
    disconnected_until: Duration,
    partitioned_until: Duration,
    over_quota_until: Duration,
    /// The next task that wakes is stalled until this time.
    stalled_until: Duration,
    /// The fault of the client's fallible calls, and when it ends.
    call_fault: Option<(CallFault, Duration)>,
    /// The delay of the client's next request, resource call or socket write.
    delay: Duration,
    /// The delay of the next response from a member.
    response_delay: Duration,
    /// How long the next resource call is held back, unless a call of the successor overtakes it first.
    hold: Duration,
    /// The client that has taken over a lock from this one since the `Overtake` fault.
    successor: Option<usize>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Process {
    /// The process has not started yet, or has exited.
    Down,
    /// The client's machine has crashed.
    Killed,
    Running,
    /// The process runs, and has a handler for a graceful stop.
    Stoppable,
    Stopping,
}

/// What happens to a fallible call of the resource.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum CallFault {
    FailsBefore,
    FailsAfter,
    Hangs,
}

impl Client {
    /// `links` is the client's stream for latencies.
    pub(super) fn new(scenario: &Script, name: &str, mut links: Draw, is_of_user: bool) -> Self {
        // std's `Instant` reads the true time, and a process must have one clock. The members drift instead.
        let bound_ppm = if is_of_user { 0 } else { scenario.clocks.bound_ppm };
        let stream = |purpose| Draw::stream(scenario.seed, &format!("{purpose}/{name}"));
        let skew_ms = i64::from(stream("wall-clock").below(2 * MAX_SKEW_MS + 1));
        Self {
            clock: Clock::new(links.span(0, 86_400), links.rate(bound_ppm)),
            member: links.member(scenario.members),
            random: (stream("client"), links),
            rotation: Rotation::default(),
            process: Process::Down,
            starts: 0,
            connected_in: None,
            storage: ClientStorage::default(),
            directory: None,
            max_hop_ms: 5,
            wall_clock_skew: (skew_ms - i64::from(MAX_SKEW_MS)) * 1_000_000,
            faults: Effects::default(),
        }
    }

    pub(crate) fn clock(&self) -> Clock {
        self.clock
    }

    /// How many nanoseconds the client's wall clock is ahead of the true time.
    pub(crate) fn wall_clock_offset(&self, now: Duration) -> i64 {
        let steps = self.faults.wall_clock_steps.iter().filter(|(_, until)| now < *until);
        steps.fold(self.wall_clock_skew, |sum, (step, _)| sum.saturating_add(*step))
    }

    pub(crate) fn member(&self) -> MemberId {
        self.member
    }

    pub(crate) fn draw(&mut self) -> u64 {
        self.random.0.bits()
    }

    pub(crate) fn storage_mut(&mut self) -> &mut ClientStorage {
        &mut self.storage
    }

    pub(crate) fn process(&self) -> Process {
        self.process
    }

    pub(crate) fn is_up(&self) -> bool {
        !matches!(self.process, Process::Down | Process::Killed)
    }

    pub(crate) fn starts(&self) -> u64 {
        self.starts
    }

    /// Starts a process, and returns how many unsynced writes a crash has lost. They are dropped only now, because a
    /// task that is killed within a poll runs on until it yields.
    pub(crate) fn start(&mut self) -> usize {
        let has_crashed = self.process == Process::Killed;
        self.process = Process::Running;
        self.starts += 1;
        if has_crashed { self.storage.crash(&mut self.random.1) } else { 0 }
    }

    /// Ends the process. Returns whether it was up.
    pub(crate) fn end(&mut self, is_crash: bool) -> bool {
        let was_up = self.is_up();
        if was_up {
            self.process = if is_crash { Process::Killed } else { Process::Down };
        }
        if let Some(directory) = self.directory.as_ref().filter(|_| was_up && is_crash) {
            let loses_all = self.random.1.chance(50);
            directory.cut_power(if loses_all { 0 } else { self.random.1.below(u32::MAX).into() });
        }
        was_up
    }

    /// Records that the process has a handler for a graceful stop.
    pub(crate) fn await_stop(&mut self) {
        if self.process == Process::Running {
            self.process = Process::Stoppable;
        }
    }

    pub(crate) fn pause_left(&self, now: Duration) -> Duration {
        self.faults.paused_until.saturating_sub(now)
    }

    /// Whether the client is paused, or has not run since its pause ended. Until it runs, it cannot notice what it
    /// missed.
    pub(crate) fn is_paused(&self, now: Duration) -> bool {
        self.is_up()
            && !self.faults.paused_until.is_zero()
            && now < self.faults.paused_until.saturating_add(RESUME_TIME)
    }

    pub(crate) fn cut_off_left(&self, now: Duration, member: MemberId) -> Duration {
        let cut_offs =
            self.faults.cut_offs.iter().filter(|(from, _)| from.is_none_or(|it| it == member));
        cut_offs.map(|(_, until)| until.saturating_sub(now)).max().unwrap_or_default()
    }

    pub(crate) fn disconnect_left(&self, now: Duration) -> Duration {
        self.faults.disconnected_until.saturating_sub(now)
    }

    pub(crate) fn partition_left(&self, now: Duration) -> Duration {
        self.faults.partitioned_until.saturating_sub(now)
    }

    pub(crate) fn is_over_quota(&self, now: Duration) -> bool {
        self.faults.over_quota_until > now
    }

    pub(super) fn is_stalled(&self, now: Duration) -> bool {
        self.faults.stalled_until > now
    }

    pub(crate) fn take_stall(&mut self) -> Duration {
        std::mem::take(&mut self.faults.stalled_until)
    }

    pub(crate) fn call_fault(&self, now: Duration) -> Option<CallFault> {
        self.faults.call_fault.filter(|(_, until)| now < *until).map(|(fault, _)| fault)
    }

    /// The latency to or from the client's member. Like TCP, a link that is cut off delivers late.
    pub(crate) fn latency(&mut self, now: Duration) -> Duration {
        self.cut_off_left(now, self.member) + self.hop()
    }

    /// The latency of a healthy link or disk.
    pub(crate) fn hop(&mut self) -> Duration {
        self.random.1.span_ms(1, self.max_hop_ms)
    }

    pub(crate) fn take_delay(&mut self) -> Duration {
        std::mem::take(&mut self.faults.delay)
    }

    pub(crate) fn take_response_delay(&mut self) -> Duration {
        std::mem::take(&mut self.faults.response_delay)
    }

    /// Returns the delays of a resource call: the request's latency, the longest time that it is then held back, and
    /// the response's latency.
    pub(crate) fn call_latencies(&mut self) -> [Duration; 3] {
        let Self { random: (_, draw), faults: Effects { delay, hold, .. }, .. } = self;
        [draw.span_ms(1, 20) + std::mem::take(delay), std::mem::take(hold), draw.span_ms(1, 20)]
    }

    pub(super) fn set_successor(&mut self, client: usize) {
        self.faults.successor = Some(client);
    }

    /// Returns whether `client` is this client's successor, and if so clears the successor.
    pub(super) fn take_successor(&mut self, client: usize) -> bool {
        self.faults.successor.take_if(|successor| *successor == client).is_some()
    }

    /// Records that the client's member has served a request.
    pub(crate) fn served(&mut self) {
        self.rotation = Rotation::default();
    }

    /// Moves on to the next member of the rotation. Returns whether its member has changed.
    pub(crate) fn reconnect(&mut self, to: Option<MemberId>, machines: &Machines) -> bool {
        let next = match self.rotation.handle_failure(self.member, to) {
            Whom::After(last) => machines.next_up(last),
            Whom::Member(_) | Whom::Leader => to,
        };
        next.is_some_and(|next| std::mem::replace(&mut self.member, next) != next)
    }

    /// Applies a fault. Ending the process is left to the caller.
    pub(crate) fn inject(&mut self, now: Duration, fault: &ClientFault, lasts: Duration) {
        let faults = &mut self.faults;
        let until = now.saturating_add(lasts);
        let extend = |end: &mut Duration| *end = until.max(*end);
        let step = i64::try_from(lasts.as_nanos()).unwrap_or(i64::MAX);
        match fault.action {
            ClientAction::Pause => extend(&mut faults.paused_until),
            ClientAction::CutOff => faults.cut_offs.push((fault.from, until)),
            ClientAction::Partition => extend(&mut faults.partitioned_until),
            ClientAction::Quota => extend(&mut faults.over_quota_until),
            ClientAction::Disconnect => {
                faults.cut_offs.push((None, until));
                extend(&mut faults.disconnected_until);
                faults.disconnected_at = now;
            }
            ClientAction::Delay if fault.on == Some(ClientWindow::Response) => {
                faults.response_delay = lasts;
            }
            ClientAction::Delay => faults.delay = lasts,
            ClientAction::Overtake => {
                faults.cut_offs.push((None, until));
                faults.hold = lasts;
                faults.successor = None;
            }
            ClientAction::Stall => faults.stalled_until = until,
            ClientAction::Stop => self.process = Process::Stopping,
            ClientAction::FailCalls => faults.call_fault = Some((CallFault::FailsBefore, until)),
            ClientAction::LoseResponses => faults.call_fault = Some((CallFault::FailsAfter, until)),
            ClientAction::HangCalls => faults.call_fault = Some((CallFault::Hangs, until)),
            ClientAction::ClockForward => faults.wall_clock_steps.push((step, until)),
            ClientAction::ClockBack => faults.wall_clock_steps.push((-step, until)),
            ClientAction::HalfOpen => faults.silenced_at = now,
            ClientAction::Kill => {}
        }
    }
}

const MAX_SKEW_MS: u32 = 250;
/// How long after a pause a client may still not have run, because a paused task sleeps for whole milliseconds.
const RESUME_TIME: Duration = Duration::from_millis(2);
