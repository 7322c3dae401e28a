//! `LESSOR_SIM_BREAK`: finds the step of a breakpoint, and replays up to it under a debugger.

use std::io::Write as _;

use super::failure::Failure;
use super::job::Job;
use super::runner::Runner;
use crate::debugger;
use crate::record::breakpoint::Breakpoint;
use crate::scenario::Script;

impl Runner {
    pub(super) fn debug(&self, scenario: &Script, at: &Breakpoint) -> Result<(), Failure> {
        let refused = |why| Failure::other(format!("LESSOR_SIM_BREAK: {why}"));
        let outcome = self.execute(scenario, &Job::Locate(at.clone()), None)?;
        if *at == Breakpoint::Violation
            && !outcome.has_failed()
            && let Some(warning) =
                self.lasting(scenario, &outcome.summary.warnings)?.into_iter().next()
        {
            return self
                .debug(scenario, &Breakpoint::Warning { at: warning.at, client: warning.client });
        }
        let (stop, what) = outcome.located.expect("it was asked for").map_err(refused)?;
        // libtest would hide the output of `eprintln!` until the test ends.
        let _ = writeln!(std::io::stderr(), "stopping before {what}");
        let job = Job::Stop(at.clone(), stop.step);
        if debugger::is_attached() {
            self.executor.run(scenario, &job, outcome.exits, None).map_err(Failure::other)?;
        } else {
            let test = self.invocation.test.as_deref();
            self.isolation.debug(test, scenario, job, outcome.exits, stop).map_err(refused)?;
        }
        // One run in a debugger is no reason to pass.
        Err(refused(format!("the replay to {what} has ended; unset the variable to run the test")))
    }
}
