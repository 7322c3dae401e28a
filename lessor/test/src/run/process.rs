//! The processes of a run: their starts, turns and ends.

use std::time::Duration;

use lessor::Instant;

use super::faults::Armed;
use super::panics::caught_quietly;
use super::{INVARIANT, Run, SPURIOUS_EXIT, Stop, TICK, TIMER};
use crate::call::Replies;
use crate::failure::Violation;
use crate::{Call, Host, HostError, Model};

/// How many turns with a request may pass over a timer that is due.
const BUSY_TURNS: u32 = 16;
/// How many turns in a row a host may ask for at once, to do its work in chunks.
const EAGER_TURNS: u32 = 1_000;
/// A pause begins within this time.
const LONGEST_TIMER: Duration = Duration::from_secs(10);

pub(super) struct Process<'h, M: Model> {
    host: Box<dyn Host<M> + 'h>,
    /// The true time of the start, and what the clock showed then.
    started: Duration,
    origin: Duration,
    pub(super) inbox: Vec<Call<M>>,
    pub(super) replies: Replies,
    /// The last deadline that was in the future when the host named it.
    timer: Option<Instant>,
    /// The time that a paused process has read for its next turn.
    paused_at: Option<Instant>,
    /// After an error of its disk, a process may exit or stop serving.
    pub(super) has_had_disk_error: bool,
    pub(super) has_refused: bool,
    /// The requests whose outcome it did not know.
    pub(super) unknown: Vec<M::Request>,
}

impl<M: Model> Process<'_, M> {
    pub(super) fn clock(&self, now: Duration) -> Instant {
        Instant::ZERO.saturating_add(self.origin + (now - self.started))
    }

    /// The host's deadline in true time.
    fn deadline(&self) -> Option<Duration> {
        let deadline = self
            .host
            .deadline()
            .filter(|_| self.paused_at.is_none())?
            .saturating_since(self.clock(self.started));
        Some(self.started.saturating_add(deadline))
    }
}

impl<M: Model> Run<'_, M> {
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
        let started_host =
            caught_quietly(|| (self.host.start)(now, &self.config, &self.directory.path()));
        let result = started_host.map(|host| {
            let replies = Replies::new(&self.directory);
            let timer = host.deadline().filter(|at| *at > now);
            self.processes[process] = Some(Process {
                host,
                started,
                origin,
                inbox: Vec::new(),
                replies,
                timer,
                paused_at: None,
                has_had_disk_error: false,
                has_refused: false,
                unknown: Vec::new(),
            });
        });
        self.check_alive(process, "start", result)
    }

    /// Drops a process, while the directory ignores its writes.
    pub(super) fn end(&mut self, process: usize) -> Result<(), Violation> {
        for request in self.drop_process(process) {
            self.open_call(process, request, false);
        }
        let open = self.pending.iter().filter(|(_, call)| call.process == process);
        for number in Vec::from_iter(open.map(|(number, _)| *number)) {
            self.close_call(number, None)?;
        }
        self.forget_if_volatile();
        self.is_served &= process != self.primary;
        Ok(())
    }

    /// Returns the requests whose outcome the process did not know.
    pub(super) fn drop_process(&mut self, process: usize) -> Vec<M::Request> {
        let Some(mut ended) = self.processes[process].take() else { return Vec::new() };
        ended.replies.clear();
        let unknown = std::mem::take(&mut ended.unknown);
        // A destructor may panic at a write that fails.
        let _ = caught_quietly(|| {
            drop(ended);
            Ok(())
        });
        unknown
    }

    /// Pauses a process when it has read its clock for its next timer, and returns that true time.
    pub(super) fn pause(&mut self, number: usize) -> Duration {
        let process = self.processes[number].as_mut().expect("it has been started");
        let at = process.deadline().unwrap_or(self.now).clamp(self.now, self.now + LONGEST_TIMER);
        process.paused_at = process.paused_at.or(Some(process.clock(at)));
        at
    }

    pub(super) fn has_had_disk_error(&self, process: usize) -> bool {
        self.processes[process].as_ref().is_some_and(|it| it.has_had_disk_error)
    }

    /// Gives the host its turns until `end`.
    pub(super) fn wait_until(&mut self, end: Duration) -> Result<(), Stop> {
        while self.next_turn(end)? {}
        self.now = self.now.max(end);
        self.delays.handle_turn(self.now);
        Ok(())
    }

    /// Runs the turn of the earliest deadline, and returns whether there is one up to `end`.
    pub(super) fn next_turn(&mut self, end: Duration) -> Result<bool, Stop> {
        let deadline = |(number, process): (usize, &Option<Process<'_, M>>)| {
            Some((process.as_ref()?.deadline()?, number))
        };
        let next = self.processes.iter().enumerate().filter_map(deadline).min();
        let Some((at, process)) = next.filter(|(at, _)| *at <= end) else { return Ok(false) };
        self.now = self.now.max(at);
        self.turn(process).map(|()| true)
    }

    /// Runs a turn, and further ones while the host's deadline is due.
    pub(super) fn turn(&mut self, number: usize) -> Result<(), Stop> {
        if self.processes[number].as_ref().is_some_and(|it| it.paused_at.is_some()) {
            self.single_turn(number)?;
        }
        let mut busy_turns = 0;
        for _ in 0..EAGER_TURNS {
            let now = self.single_turn(number)?;
            let process = self.processes[number].as_mut().expect("it has had a turn");
            let deadline = process.host.deadline();
            let Some(due) = deadline.filter(|at| *at <= now) else {
                process.timer = deadline;
                if number == self.primary {
                    self.delays.handle_turn(self.now);
                }
                return Ok(());
            };
            // A host that looks at its timer only while no request waits would starve it under load.
            if deadline == process.timer
                && let Some(ping) = self.model.ping()
            {
                if busy_turns == BUSY_TURNS {
                    let expected = format!("a turn with requests to handle the timer of {due} too");
                    let got = format!("the same deadline after {BUSY_TURNS} such turns, at {now}");
                    return Err(Violation::new(TIMER, expected, got).into());
                }
                busy_turns += 1;
                self.send(number, ping, false);
            }
        }
        let got = format!("one that is still due after {EAGER_TURNS} turns");
        Err(Violation::new(TIMER, "a deadline in the future", got).into())
    }

    /// Returns the time of the turn, on the process's clock.
    fn single_turn(&mut self, number: usize) -> Result<Instant, Stop> {
        self.active = number;
        let process = self.processes[number].as_mut().expect("only a running process has a turn");
        let paused_at = process.paused_at.take();
        let now = paused_at.unwrap_or(process.clock(self.now));
        let calls =
            if paused_at.is_some() { Vec::new() } else { std::mem::take(&mut process.inbox) };
        let result = caught_quietly(|| process.host.turn(now, calls));
        process.replies.poll();
        self.recorder.take_logged(self.now);
        if paused_at.is_some() {
            self.recorder.push(self.now, format_args!("{} has that turn", self.name(number)));
        }
        // An error may have dropped a call, and says more than the missing response.
        let alive = self.check_alive(number, "go on", result);
        if let Ok(()) | Err(Stop::Failed | Stop::Exit(..)) = alive {
            self.take_answers()?;
        }
        alive?;
        self.now += TICK;
        // While the disk fails, the process may refuse. An operator restarts one that goes on refusing.
        let process = self.processes[number].as_mut().expect("it runs");
        if std::mem::take(&mut process.has_refused) && self.armed != Some(Armed::DiskError) {
            return Err(Stop::unserved(number));
        }
        Ok(now)
    }

    fn check_alive(
        &mut self,
        number: usize,
        verb: &str,
        result: Result<(), HostError>,
    ) -> Result<(), Stop> {
        let disk_error = self.disk_errors.take();
        if let Some(error) = disk_error {
            self.recorder.push(self.now, error);
            self.was_interrupted = true;
            self.processes[number].iter_mut().for_each(|it| it.has_had_disk_error = true);
        }
        if !self.directory.is_running() {
            return Err(Stop::Failed);
        }
        if let (Err(error), true) =
            (&result, disk_error.is_some() || self.has_had_disk_error(number))
        {
            return Err(Stop::Exit(number, format!("exits with \"{error}\"")));
        }
        let name = || self.name(number);
        result.map_err(|error| {
            Violation::new(SPURIOUS_EXIT, format!("{} to {verb}", name()), format!("\"{error}\""))
        })?;
        let process = self.processes[number].as_ref().expect("it runs");
        caught_quietly(|| process.host.invariant()).map_err(|error| {
            Violation::new(
                INVARIANT,
                format!("the invariant of {} to hold", name()),
                format!("\"{error}\""),
            )
            .into()
        })
    }
}
