//! Virtual time, the phase of a run, and its limits.

use std::time::Duration;

use crate::scenario::whole_millis;

use crate::world::audit::stages::Audit;

#[derive(Default)]
pub(crate) struct Run {
    now: Duration,
    phase: Phase,
    /// When the run is stopped before its end.
    until: Option<Duration>,
    fork: Option<Fork>,
    has_forked: bool,
    audit: Option<Audit>,
    /// When the run ended, if that was before or after the scenario's duration.
    ended_at: Option<Duration>,
}

/// A time after which a run continues with another RNG seed.
#[expect(missing_docs, reason = "the names say it all")]
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Fork {
    pub at: Duration,
    pub seed: u64,
    /// Whether the later faults, revokes and detaches of the scenario are left out. Its other steps stay.
    pub skips_harm: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) enum Phase {
    /// Faults are injected.
    #[default]
    Faulty,
    /// The ending has begun: faults are over for its core.
    Healed,
    /// The scenario's time is up, and its workload has stopped.
    Audit,
    /// The run has ended, or was stopped.
    Over,
}

impl Run {
    pub(crate) fn now(&self) -> Duration {
        self.now
    }

    pub(crate) fn set_now(&mut self, now: Duration) {
        self.now = now;
    }

    pub(crate) fn phase(&self) -> Phase {
        self.phase
    }

    pub(crate) fn until(&self) -> Option<Duration> {
        self.until
    }

    pub(crate) fn stop_at(&mut self, until: Option<Duration>) {
        self.until = until;
    }

    pub(crate) fn fork_at(&mut self, fork: Fork) {
        self.fork = Some(fork);
    }

    /// Returns the new seed once, when the fork is due.
    pub(crate) fn poll_fork(&mut self) -> Option<u64> {
        let fork = self.fork.filter(|fork| self.now > fork.at && !self.has_forked)?;
        self.has_forked = true;
        Some(fork.seed)
    }

    /// Whether a harmful step that is due at this time is left out.
    pub(crate) fn skips_harm(&self, at: Duration) -> bool {
        self.fork.is_some_and(|fork| fork.skips_harm && whole_millis(at) > fork.at)
    }

    pub(crate) fn heal(&mut self) {
        self.phase = Phase::Healed;
    }

    pub(crate) fn begin_audit(&mut self, bound: Duration) {
        self.phase = Phase::Audit;
        self.audit = Some(Audit::new(self.now, bound));
    }

    pub(crate) fn audit(&self) -> Option<&Audit> {
        self.audit.as_ref()
    }

    pub(crate) fn audit_mut(&mut self) -> Option<&mut Audit> {
        self.audit.as_mut()
    }

    /// Stops the run before its end.
    pub(crate) fn stop(&mut self) {
        self.phase = Phase::Over;
    }

    pub(crate) fn end(&mut self, duration: Duration) {
        self.ended_at = (self.audit.is_some() || self.now < duration).then_some(self.now);
        self.phase = Phase::Over;
        self.until = None;
    }

    /// When the run ended, unless it did so at the scenario's duration or with a violation.
    pub(crate) fn ended_at(&self) -> Option<Duration> {
        self.until.or(self.ended_at)
    }
}
