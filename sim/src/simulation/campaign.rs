//! A testbed's campaign as an ordinary `#[test]`.

use std::ops::Range;
use std::path::PathBuf;
use std::time::Duration;

use super::runner::Mode;
use super::{Failure, Simulation};
use crate::host::Testbed;

/// Runs the seeds of `fuzz` on a [`Testbed`], as a test. Like a [`Simulation`], it shrinks and saves a failure, replays
/// the saved ones first, and obeys the variables `LESSOR_SIM_*`.
///
/// ```no_run
/// use lessor::backend::RedbBackend;
/// use lessor_sim::Campaign;
/// use lessor_sim::host::Testbed;
///
/// let testbed = Testbed::new().backend("my-store", |disk| RedbBackend::with_storage(disk));
/// Campaign::new(testbed).time(std::time::Duration::from_secs(10)).run();
/// ```
#[must_use = "call `run`"]
pub struct Campaign(Simulation<()>);

impl Campaign {
    /// Creates a campaign of the seeds `0..200`.
    pub fn new(testbed: Testbed) -> Self {
        Self(Simulation {
            testbed: Some(testbed),
            mode: Mode::Testbed,
            ..Simulation::new(|| ()).seeds(0..200)
        })
    }

    /// As [`Simulation::seeds`]. Fewer than 100 are [vacuous](crate::record::report::Verdict::Vacuous) only if a
    /// durable host or store never writes.
    pub fn seeds(self, seeds: Range<u64>) -> Self {
        Self(self.0.seeds(seeds))
    }

    /// As [`Simulation::time`].
    pub fn time(self, time: Duration) -> Self {
        Self(self.0.time(time))
    }

    /// As [`Simulation::threads`].
    pub fn threads(self, threads: u16) -> Self {
        Self(self.0.threads(threads))
    }

    /// As [`Simulation::regressions`].
    pub fn regressions(self, directory: impl Into<PathBuf>) -> Self {
        Self(self.0.regressions(directory))
    }

    /// As [`Simulation::shrink_time`].
    pub fn shrink_time(self, shrink_time: Duration) -> Self {
        Self(self.0.shrink_time(shrink_time))
    }

    /// Replays the saved failures, then runs the seeds on all cores.
    ///
    /// # Panics
    ///
    /// With the [`Failure`], if there is one.
    #[track_caller]
    pub fn run(self) {
        self.0.run();
    }

    /// As [`run`](Self::run), for a test that expects a failure.
    ///
    /// # Errors
    ///
    /// If a property is violated, a seed does not replay, or the campaign is vacuous.
    pub fn try_run(self) -> Result<(), Failure> {
        self.0.try_run()
    }
}
