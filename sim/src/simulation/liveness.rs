//! Diagnoses clients that are stuck at the end of a run. A longer run tells whether they ever recover.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::time::Duration;

use lessor_spec::harness::seeds::Record;

use super::failure::Failure;
use super::job::{Checks, Job, Outcome};
use super::runner::{Runner, warn};
use crate::scenario::Script;
use crate::world::{Severity, Warning};

const CHECK_CLIENTS: Job = Job::Check { until: None, checks: Checks::Application };
/// A client that has not recovered after this much extra time counts as permanently stuck. By default Linux drops a
/// silent connection after 11 minutes of keep-alive probes, or 15 minutes of retransmissions.
const LONGEST_RECOVERY: Duration = Duration::from_secs(1_200);
/// Most slow clients recover within this time, so this cheaper run is tried first.
const SHORT_RECOVERY: Duration = Duration::from_secs(60);
const PRECISION: Duration = Duration::from_secs(5);

/// Which warnings fail a test.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Denial {
    None,
    Certain,
    All,
}

impl Runner {
    /// Whether this warning fails the test.
    pub(super) fn denies(&self, warning: &Warning) -> bool {
        match self.denial {
            Denial::None => false,
            Denial::Certain => warning.severity == Severity::Deniable,
            Denial::All => true,
        }
    }

    /// Prints a lasting warning, if it is the first of its kind. `run` names the run that has it.
    pub(super) fn print_warning(&self, run: &str, warning: &Warning, replay: Option<String>) {
        let kind = &warning.kind;
        if !self.totals().printed.insert((kind.clone(), warning.severity)) {
            return;
        }
        let mut text = format!("{run}: {warning}");
        if !self.denies(warning) {
            text += if warning.severity == Severity::Deniable {
                "\n  Add `.deny_warnings()` to the simulation to shrink and explain this."
            } else {
                "\n  A correct program can look the same, so only `.deny_all_warnings()` fails the test at this."
            };
            text.extend(replay.map(|command| format!("\n  replay: {command}")));
        }
        self.warn_of_client(&text);
    }

    /// Warns of a client that keeps its connection from one run to the next.
    pub(super) fn check_static_connections(&self) -> Result<(), Failure> {
        let connected = self.totals().connected.clone();
        let calibrated =
            self.calibrated.iter().flat_map(|calibration| &calibration.summary.connected);
        for client in calibrated.filter(|client| !connected.contains(*client)) {
            let text = format!(
                "client {client:?} has connected in the first run, and in no seed. {STATIC_CLIENT}"
            );
            if self.denial != Denial::None {
                return Err(Failure::other(text));
            }
            self.warn_of_client(&text);
        }
        Ok(())
    }

    /// Prints a warning about a client. The summary then says "passed with warnings" instead of "clean".
    pub(super) fn warn_of_client(&self, text: &str) {
        self.totals().has_warned = true;
        warn(text);
    }

    pub(super) fn wants(&self, kind: &str) -> bool {
        !self.deployed.leaves_out_kind(kind)
    }

    /// Returns the wanted warnings whose client does not recover when the run is extended by `LONGEST_RECOVERY`, the
    /// gravest first.
    pub(super) fn lasting(
        &self,
        scenario: &Script,
        warnings: &[Warning],
    ) -> Result<Vec<Warning>, Failure> {
        let is_wanted = |it: &&Warning| self.wants(&it.kind) && it.severity != Severity::Unjudged;
        let mut left = Vec::from_iter(warnings.iter().filter(is_wanted).cloned());
        for extra in [SHORT_RECOVERY, LONGEST_RECOVERY] {
            if !left.is_empty() {
                let longer = self.run_longer(scenario, extra)?;
                // A run that has failed before its end shows no recovery.
                left.retain(|it| !longer.summary.is_complete || find(&longer, it).is_some());
                for warning in &mut left {
                    let later = find(&longer, warning).map_or(warning.severity, |it| it.severity);
                    warning.severity = warning.severity.max(later);
                }
            }
        }
        left.sort_by_key(|warning| self.rank(warning));
        Ok(left)
    }

    /// Orders warnings, the gravest first.
    pub(super) fn rank(&self, warning: &Warning) -> (Severity, Option<usize>) {
        (warning.severity, self.warnings.iter().position(|kind| *kind == warning.kind))
    }

    /// Returns hints on why a `finally` condition has failed.
    pub(super) fn hints(&self, scenario: &Script, outcome: &Outcome) -> Result<String, Failure> {
        let mut text = String::new();
        for warning in &outcome.summary.warnings {
            let _ = write!(text, "\nat end:   {warning}");
        }
        let runs = self.calibrated.iter().chain([outcome]);
        let connected = BTreeSet::from_iter(runs.flat_map(|run| &run.summary.connected));
        for client in outcome.summary.unconnected.iter().filter(|it| connected.contains(it)) {
            let _ = write!(
                text,
                "\nhint:     client {client:?} has opened no connection since its last start. {STATIC_CLIENT}"
            );
        }
        let _ = match self.time_to_recover(scenario)? {
            None => write!(
                text,
                "\nlater:    it also fails if the run lasts {LONGEST_RECOVERY:?} longer"
            ),
            Some(extra) => write!(
                text,
                "\nlater:    it passes if the run lasts {extra:?} longer. If such a slow recovery is intended, add \
                 `.overtime(Duration::from_secs({}))` to the simulation, or more",
                (self.overtime + extra).as_secs()
            ),
        };
        Ok(text)
    }

    pub(super) fn report_warning(&self, seed: u64, warning: &Warning) -> Result<Failure, Failure> {
        let original = self.scenario(seed);
        let is_same = |outcome: &Outcome| {
            !outcome.has_failed() && find(outcome, warning).is_some_and(|it| self.denies(it))
        };
        let (mut scenario, _) = self.shrink(&original, &CHECK_CLIENTS, &is_same);
        if !self.lasting(&scenario, std::slice::from_ref(warning))?.iter().any(|it| self.denies(it))
        {
            scenario = Script { story: scenario.story, ..original };
        }
        let outcome = self.check(&scenario, true)?;
        let warning = find(&outcome, warning).unwrap_or(warning);
        self.explain(&scenario, &outcome, self.save(&scenario, &outcome), Some(warning))
    }

    fn time_to_recover(&self, scenario: &Script) -> Result<Option<Duration>, Failure> {
        let passes = |extra| Ok::<_, Failure>(!self.run_longer(scenario, extra)?.has_failed());
        let mut failing = Duration::ZERO;
        let mut passing = SHORT_RECOVERY;
        if !passes(passing)? {
            failing = std::mem::replace(&mut passing, LONGEST_RECOVERY);
            if !passes(passing)? {
                return Ok(None);
            }
        }
        while passing - failing > PRECISION {
            let middle = Duration::from_secs((failing + passing).as_secs() / 2);
            *if passes(middle)? { &mut passing } else { &mut failing } = middle;
        }
        Ok(Some(passing))
    }

    fn run_longer(&self, scenario: &Script, extra: Duration) -> Result<Outcome, Failure> {
        let longer = Script { duration: scenario.duration + extra, ..scenario.clone() };
        self.execute(&longer, &CHECK_CLIENTS, None)
    }
}

/// Finds the outcome's warning that has the same kind and client as `like`.
fn find<'a>(outcome: &'a Outcome, like: &Warning) -> Option<&'a Warning> {
    outcome.summary.warnings.iter().find(|it| it.kind == like.kind && it.client == like.client)
}

const STATIC_CLIENT: &str = "The likely cause is a connection in a static, such as a `OnceCell`, whose tasks have ended with an \
earlier process. Create it in the client's `main` and pass it on, or reset the static there.";

/// Tells `bugs` that the test fails at this warning. The warning's kind stands for the violated property.
pub(super) fn record_denied(seed: u64, kind: &str, finding: &dyn ToString) -> Result<(), Failure> {
    let record =
        Record::Failed { seed, id: kind.into(), title: kind.into(), finding: finding.to_string() };
    record.write().map_err(Failure::other)
}
