//! The life cycle of a member's process.

use std::time::Duration;

use lessor::{Digest, Instant, LogIndex, MemberInput};

use crate::env::packet::Packet;

#[derive(Default)]
pub(crate) struct Process {
    state: ProcessState,
    /// Counts the machine's processes.
    number: u64,
    /// When the process last began to start or to stop.
    since: Duration,
    /// The messages that have arrived during a pause; `None` unless the process is paused.
    paused: Option<Vec<Packet>>,
    /// Why the process is about to exit.
    failure: Option<Failure>,
    /// Whether the member has resigned, and not campaigned since.
    resigned: bool,
    /// Whether the host has reported that it is the primary.
    is_primary: bool,
    /// When the engine's last wait for a CPU ends.
    starved_until: Duration,
    /// The number of the last process that responded after it was killed, while it finished its current poll.
    late_responder: Option<u64>,
    start: Start,
    /// Whether this process or an earlier one has begun to serve requests.
    has_served: bool,
}

/// What is known of the state from which a process has started its member.
#[derive(Default)]
pub(crate) enum Start {
    #[default]
    Unknown,
    /// The testbed's store has loaded this state.
    Loaded { applied: LogIndex, digest: Digest, id_salt: u64 },
    /// The member is handling this input, after which the tap shows it for the first time.
    FirstInput(Instant, Box<MemberInput>),
    /// The oracle has the state, and follows the member through the tap.
    Tapped,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum ProcessState {
    #[default]
    Down,
    /// The member has left the group.
    Gone,
    /// The process has started, and serves no requests yet.
    Opening,
    Up,
    /// The process was asked to stop, and still serves requests.
    Stopping,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Failure {
    /// The store has lost its connection to its database server.
    Connection,
    Write,
    Log,
}

impl Process {
    pub(crate) fn state(&self) -> ProcessState {
        self.state
    }

    pub(crate) fn number(&self) -> u64 {
        self.number
    }

    pub(crate) fn since(&self) -> Duration {
        self.since
    }

    pub(crate) fn is_started(&self) -> bool {
        !matches!(self.state, ProcessState::Down | ProcessState::Gone)
    }

    /// Whether the process serves requests.
    pub(crate) fn is_up(&self) -> bool {
        matches!(self.state, ProcessState::Up | ProcessState::Stopping)
    }

    pub(crate) fn is_paused(&self) -> bool {
        self.paused.is_some()
    }

    pub(crate) fn is_responsive(&self) -> bool {
        self.is_up() && !self.is_paused()
    }

    pub(super) fn boot(&mut self, now: Duration) {
        self.state = ProcessState::Opening;
        self.since = now;
        self.number += 1;
        self.resigned = false;
        self.is_primary = false;
        self.failure = None;
        self.start = Start::Unknown;
    }

    pub(crate) fn is_primary(&self) -> bool {
        self.is_primary
    }

    /// Returns the previous value.
    pub(crate) fn set_primary(&mut self, is_primary: bool) -> bool {
        std::mem::replace(&mut self.is_primary, is_primary)
    }

    pub(crate) fn start(&self) -> &Start {
        &self.start
    }

    pub(crate) fn replace_start(&mut self, start: Start) -> Start {
        std::mem::replace(&mut self.start, start)
    }

    pub(crate) fn serve(&mut self) {
        self.state = ProcessState::Up;
        self.has_served = true;
    }

    pub(crate) fn has_served(&self) -> bool {
        self.has_served
    }

    pub(crate) fn stop(&mut self, now: Duration) {
        self.state = ProcessState::Stopping;
        self.since = now;
    }

    pub(super) fn exit(&mut self) {
        self.state = ProcessState::Down;
        self.paused = None;
    }

    pub(crate) fn record_late_response(&mut self) {
        self.late_responder = Some(self.number);
    }

    pub(crate) fn has_responded_late(&self, number: u64) -> bool {
        self.late_responder == Some(number)
    }

    pub(crate) fn decommission(&mut self) {
        self.state = ProcessState::Gone;
    }

    pub(crate) fn pause(&mut self) {
        self.paused.get_or_insert_default();
    }

    /// Returns the message, unless it is buffered until the pause ends.
    pub(crate) fn receive(&mut self, packet: Packet) -> Option<Packet> {
        let Some(inbox) = &mut self.paused else { return Some(packet) };
        inbox.push(packet);
        None
    }

    /// Returns the buffered messages, if the process with this number was paused.
    pub(crate) fn resume(&mut self, number: u64) -> Option<Vec<Packet>> {
        if self.number == number && self.is_up() { self.paused.take() } else { None }
    }

    pub(crate) fn is_failing(&self) -> bool {
        self.failure.is_some()
    }

    pub(crate) fn fail_write(&mut self) {
        self.failure.get_or_insert(Failure::Write);
    }

    pub(crate) fn disconnect_store(&mut self) {
        self.failure = Some(Failure::Connection);
    }

    pub(crate) fn is_store_disconnected(&self) -> bool {
        self.failure == Some(Failure::Connection)
    }

    pub(crate) fn fail_log(&mut self) {
        self.failure = Some(Failure::Log);
    }

    /// Returns true the first time that it is called after the log has failed. The process still counts as failing.
    pub(crate) fn take_log_failure(&mut self) -> bool {
        self.failure == Some(Failure::Log) && self.failure.replace(Failure::Write).is_some()
    }

    pub(crate) fn has_resigned(&self) -> bool {
        self.resigned
    }

    pub(crate) fn set_resigned(&mut self, resigned: bool) {
        self.resigned = resigned;
    }

    pub(crate) fn starved_until(&self) -> Duration {
        self.starved_until
    }

    pub(crate) fn starve_until(&mut self, until: Duration) {
        self.starved_until = until;
    }
}
