//! The failures of a run: how they wait for a step, and what follows them.

use std::sync::{Arc, Mutex};

use super::{Run, Stop, TICK};
use crate::directory::{DiskOperation, Fault, Injected};
use crate::failure::Violation;
use crate::{Directory, Model, Step, lock};

/// A failure that waits for the next step.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Armed {
    Kill,
    /// A kill, after whose restart the power fails.
    KillAndCut,
    PowerCut(u64),
    DiskError,
}

/// The disk error that waits, and the one that has come since the last look.
#[derive(Clone, Default)]
pub(super) struct DiskErrors(Arc<Mutex<(Option<Waiting>, Option<Injected>)>>);

/// An error, after this many operations of its kind.
type Waiting = (u8, Injected);

impl DiskErrors {
    pub(super) fn new(directory: &Directory) -> Self {
        let errors = Self::default();
        let shared = errors.0.clone();
        directory.set_injector(move |operation| {
            let (waiting, hit) = &mut *lock(&shared);
            let (after, error) = waiting.as_mut().filter(|(_, error)| match error {
                Injected::NoSpace => operation == DiskOperation::Append,
                Injected::FailedSync(_) => operation == DiskOperation::Sync,
                Injected::Refusal | Injected::PowerCut(_) => operation != DiskOperation::Sync,
            })?;
            if let Some(fewer) = after.checked_sub(1) {
                *after = fewer;
                return None;
            }
            *hit = Some(*error);
            // Only a full disk stays so.
            waiting.take_if(|(_, error)| *error != Injected::NoSpace);
            *hit
        });
        errors
    }

    /// Says which error has come since the last call.
    pub(super) fn take(&self) -> Option<&'static str> {
        Some(match lock(&self.0).1.take()? {
            Injected::NoSpace => "the disk is full",
            Injected::FailedSync(_) => "an fsync fails, and the kernel drops unsynced writes",
            Injected::Refusal | Injected::PowerCut(_) => "a write fails",
        })
    }

    fn set(&self, error: Option<Waiting>) {
        lock(&self.0).0 = error;
    }
}

impl<M: Model> Run<'_, M> {
    /// Lets a failure wait for the next step. One that waits already comes first.
    pub(super) fn arm(&mut self, failure: &Step<M::Choice>) -> Result<(), Violation> {
        if self.armed.is_some() {
            self.attempt(|_| Ok(()))?;
        }
        let fuse = |armed, after: u8, counts_only_syncs| {
            let fault = if let Armed::PowerCut(seed) = armed {
                Fault::PowerCut { seed }
            } else {
                Fault::Kill
            };
            self.directory.set_fuse(fault, after.into(), counts_only_syncs);
            armed
        };
        let error = |after, error| {
            self.disk_errors.set(Some((after, error)));
            Armed::DiskError
        };
        #[expect(clippy::wildcard_enum_match_arm, reason = "`is_failure` lists these")]
        let armed = match *failure {
            Step::Kill { after } => fuse(Armed::Kill, after, false),
            Step::KillAtSync { after } => fuse(Armed::KillAndCut, after, true),
            Step::PowerCut { after, seed } => fuse(Armed::PowerCut(seed.into()), after, false),
            Step::PowerCutAtSync { after, seed } => fuse(Armed::PowerCut(seed.into()), after, true),
            Step::FailWrite { after } => error(after, Injected::Refusal),
            Step::FailSync { after, seed } => error(after, Injected::FailedSync(seed.into())),
            Step::FillDisk { after } => error(after, Injected::NoSpace),
            _ => unreachable!("the step is no failure"),
        };
        self.armed = Some(armed);
        Ok(())
    }

    pub(super) fn cut_and_probe(&mut self) -> Result<(), Violation> {
        self.armed = Some(Armed::PowerCut(0));
        self.attempt(|_| Ok(()))?;
        self.attempt(Self::probe)
    }

    /// Starts what is down, does the work, and then carries out the failure that has waited for it.
    pub(super) fn attempt(
        &mut self,
        work: impl FnOnce(&mut Self) -> Result<(), Stop>,
    ) -> Result<(), Violation> {
        let (victim, exit) = match self.start_all().and_then(|()| work(self)) {
            Ok(()) => (self.primary, None),
            Err(Stop::Failed) => (self.active, None),
            Err(Stop::Exit(process, why)) => (process, Some(why)),
            Err(Stop::Violated(violation)) => return Err(violation),
        };
        self.disk_errors.set(None);
        let armed = self.armed.take();
        let name = self.name(victim);
        match (armed, &exit) {
            (Some(Armed::PowerCut(seed)), _) => {
                self.directory.cut_power(seed);
                self.restart("the power fails", 0..self.processes.len())?;
            }
            (_, Some(why)) => self.restart(&format!("{name} {why}"), victim..victim + 1)?,
            (Some(Armed::Kill | Armed::KillAndCut), _) => {
                self.restart(&format!("{name} is killed"), victim..victim + 1)?;
            }
            (Some(Armed::DiskError) | None, None) => return Ok(()),
        }
        // The exit may have kept the probes from their answers.
        if armed == Some(Armed::KillAndCut) || armed.is_none() {
            self.attempt(Self::probe)?;
        }
        if armed == Some(Armed::KillAndCut) { self.cut_and_probe() } else { Ok(()) }
    }

    /// Ends these processes, and prepares the directory for the next.
    pub(super) fn restart(
        &mut self,
        what: &str,
        mut ending: std::ops::Range<usize>,
    ) -> Result<(), Violation> {
        self.directory.kill();
        let moment = self.directory.interrupted().map(|it| format!(", before {it}"));
        self.was_interrupted |= moment.is_some();
        self.recorder.push(self.now, format_args!("{what}{}", moment.unwrap_or_default()));
        // A standby's channel was read just before the failure.
        self.take_answers()?;
        ending.try_for_each(|process| self.end(process))?;
        let has_survivor = self.processes.iter().any(Option::is_some);
        for loss in self.directory.restart_with(has_survivor).unwrap_or_else(|it| panic!("{it}")) {
            self.has_lost = true;
            self.recorder.push(self.now, format_args!("  lost: {loss}"));
        }
        self.processes
            .iter()
            .flatten()
            .for_each(|process| process.replies.survive(&self.directory));
        self.now += TICK;
        Ok(())
    }
}
