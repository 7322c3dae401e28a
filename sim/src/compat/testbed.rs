//! The methods of [`Testbed`] that take or return a [`Scenario`].

use crate::host::{Job, Options, Testbed, UnknownPart};
use crate::judge::Checker;
use crate::record::report::Report;
use crate::scenario::{Scenario, Script};

impl Testbed {
    /// Replays a scenario from its seed, on a new thread.
    ///
    /// A panic ends the run and is part of the report, instead of being printed.
    ///
    /// # Panics
    ///
    /// If the scenario names a part that this testbed does not have. [`validate`](Self::validate) checks for that.
    #[must_use]
    pub fn replay(&self, scenario: &Scenario) -> Report {
        self.replay_with(scenario, &Options::default())
    }

    /// Replays a scenario. If it fails, replays it again with a full trace of the lease or member concerned.
    ///
    /// # Panics
    ///
    /// As [`replay`](Self::replay).
    #[must_use]
    pub fn replay_closely(&self, scenario: &Scenario) -> Report {
        let script = Script::from(scenario);
        self.run(&script, Job::Focus(&self.run(&script, Job::Plain)))
    }

    /// Replays a scenario again, and returns its event log (docs/reference/events.md). `first` is the report of the first replay,
    /// and selects the events that are logged in detail.
    ///
    /// # Panics
    ///
    /// As [`replay`](Self::replay).
    #[must_use]
    pub fn events(&self, scenario: &Scenario, first: &Report) -> String {
        self.run(&scenario.into(), Job::Explain(first)).events.expect("they were asked for")
    }

    /// As [`replay`](Self::replay), with options.
    ///
    /// # Panics
    ///
    /// As [`replay`](Self::replay).
    #[must_use]
    pub fn replay_with(&self, scenario: &Scenario, options: &Options) -> Report {
        self.run(&scenario.into(), Job::Trace(options))
    }

    /// Generates a seed's scenario, on the parts that were added last.
    #[must_use]
    pub fn scenario(&self, seed: u64) -> Scenario {
        Scenario::from(&self.script(seed))
    }

    /// Checks that the testbed has all parts that a scenario names.
    ///
    /// # Errors
    ///
    /// The first part that is missing.
    pub fn check(&self, scenario: &Scenario) -> Result<(), UnknownPart> {
        self.check_parts(&scenario.into())
    }

    /// As [`check`](Self::check), with the line and the reason of an invalid `inject` step.
    ///
    /// # Errors
    ///
    /// A message that names the unknown part or the invalid step.
    pub fn validate(
        &self,
        scenario: &Scenario,
    ) -> Result<(), Box<dyn std::error::Error + Send + Sync>> {
        self.validate_script(&scenario.into())
    }

    /// Adds a checker, which `new` builds for each run of a scenario. It runs after the built-in ones.
    ///
    /// # Panics
    ///
    /// If its property's ID is in use, or the ID or title is
    /// [invalid](crate::judge::PropertyDef::safety).
    #[must_use]
    pub fn with_checker<C: Checker>(
        mut self,
        new: impl Fn(&Scenario) -> C + Send + Sync + 'static,
    ) -> Self {
        self.checkers = self.checkers.with(move |script| new(&script.into()));
        self.checkers.has_custom = true;
        self
    }
}
