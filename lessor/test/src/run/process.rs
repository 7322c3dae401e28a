//! The processes of a run: their starts, turns and ends.

use std::time::Duration;

use lessor::Instant;

use super::{INVARIANT, Run, SPURIOUS_EXIT, Stop, TICK, TIMER};
use crate::failure::Violation;
use crate::{Call, Host, HostError, Replies, caught};

/// How many turns with a request may pass over a timer that is due.
const BUSY_TURNS: u32 = 16;
/// How many turns in a row a host may ask for at once, to do its work in chunks.
const EAGER_TURNS: u32 = 1_000;

pub(super) struct Process<'h> {
    host: Box<dyn Host + 'h>,
    /// The true time of the start, and what the clock showed then.
    started: Duration,
    origin: Duration,
    pub(super) inbox: Vec<Call>,
    pub(super) replies: Replies,
    /// The last deadline that was in the future when the host named it.
    timer: Option<Instant>,
}

impl Process<'_> {
    pub(super) fn clock(&self, now: Duration) -> Instant {
        Instant::ZERO.saturating_add(self.origin + (now - self.started))
    }

    /// The host's deadline in true time.
    fn deadline(&self) -> Option<Duration> {
        let deadline = self.host.deadline()?.saturating_since(self.clock(self.started));
        Some(self.started.saturating_add(deadline))
    }
}

impl Run<'_> {
    pub(super) fn start(&mut self, process: usize) -> Result<(), Stop> {
        let Self { origin, now: started, .. } = *self;
        let clock = if origin.is_zero() {
            String::new()
        } else {
            format!(", with its clock at {origin:?}")
        };
        self.recorder.push(started, format_args!("{} starts{clock}", self.name(process)));
        self.active = process;
        let now = Instant::ZERO.saturating_add(origin);
        let started_host = caught(|| (self.start_host)(now, &self.config, &self.directory.path()));
        let result = started_host.map(|host| {
            let replies = Replies::new(&self.directory);
            let timer = host.deadline().filter(|at| *at > now);
            self.processes[process] =
                Some(Process { host, started, origin, inbox: Vec::new(), replies, timer });
        });
        self.check_alive(process, "start", result)
    }

    /// Drops a process, while the directory ignores its writes.
    pub(super) fn end(&mut self, process: usize) {
        if let Some(ended) = self.processes[process].take() {
            ended.replies.clear();
            // A destructor may panic at a write that fails.
            let _ = caught(|| {
                drop(ended);
                Ok(())
            });
        }
        for (number, _) in self.pending.extract_if(.., |_, call| call.process == process) {
            self.judge.handle_abandoned(self.now, number);
        }
        self.judge.handle_exit();
        self.is_served &= process != self.primary;
    }

    /// Gives the host its turns until `end`.
    pub(super) fn wait_until(&mut self, end: Duration) -> Result<(), Stop> {
        while self.next_turn(end)? {}
        self.now = self.now.max(end);
        self.judge.stalled_until = self.judge.stalled_until.min(self.now);
        Ok(())
    }

    /// Runs the turn of the earliest deadline, and returns whether there is one up to `end`.
    pub(super) fn next_turn(&mut self, end: Duration) -> Result<bool, Stop> {
        let deadline = |(number, process): (usize, &Option<Process<'_>>)| {
            Some((process.as_ref()?.deadline()?, number))
        };
        let next = self.processes.iter().enumerate().filter_map(deadline).min();
        let Some((at, process)) = next.filter(|(at, _)| *at <= end) else { return Ok(false) };
        self.now = self.now.max(at);
        self.turn(process).map(|()| true)
    }

    /// Runs a turn, and further ones while the host's deadline is due.
    pub(super) fn turn(&mut self, number: usize) -> Result<(), Stop> {
        let mut busy_turns = 0;
        for _ in 0..EAGER_TURNS {
            let now = self.single_turn(number)?;
            let process = self.processes[number].as_mut().expect("it has had a turn");
            let deadline = process.host.deadline();
            let Some(due) = deadline.filter(|at| *at <= now) else {
                process.timer = deadline;
                if number == self.primary {
                    self.judge.stalled_until = self.judge.stalled_until.min(self.now);
                }
                return Ok(());
            };
            // A host that looks at its timer only while no request waits would starve it under load.
            if deadline == process.timer {
                if busy_turns == BUSY_TURNS {
                    let expected = format!("a turn with requests to handle the timer of {due} too");
                    let got = format!("the same deadline after {BUSY_TURNS} such turns, at {now}");
                    return Err(Violation::new(TIMER, expected, got).into());
                }
                busy_turns += 1;
                self.send(number, self.guarantees.probe(), false);
            }
        }
        let got = format!("one that is still due after {EAGER_TURNS} turns");
        Err(Violation::new(TIMER, "a deadline in the future", got).into())
    }

    /// Returns the time of the turn, on the process's clock.
    fn single_turn(&mut self, number: usize) -> Result<Instant, Stop> {
        self.active = number;
        let process = self.processes[number].as_mut().expect("only a running process has a turn");
        let now = process.clock(self.now);
        let calls = std::mem::take(&mut process.inbox);
        let result = caught(|| process.host.turn(now, calls));
        process.replies.poll();
        self.recorder.take_logged(self.now);
        // An error may have dropped a call, and says more than the missing response.
        let alive = self.check_alive(number, "go on", result);
        if let Ok(()) | Err(Stop::Failed) = alive {
            self.take_responses()?;
        }
        alive?;
        self.now += TICK;
        Ok(now)
    }

    fn check_alive(
        &self,
        number: usize,
        verb: &str,
        result: Result<(), HostError>,
    ) -> Result<(), Stop> {
        if !self.directory.is_running() {
            return Err(Stop::Failed);
        }
        let name = || self.name(number);
        result.map_err(|error| {
            Violation::new(SPURIOUS_EXIT, format!("{} to {verb}", name()), format!("\"{error}\""))
        })?;
        let process = self.processes[number].as_ref().expect("it runs");
        caught(|| process.host.invariant()).map_err(|error| {
            Violation::new(
                INVARIANT,
                format!("the invariant of {} to hold", name()),
                format!("\"{error}\""),
            )
            .into()
        })
    }
}
