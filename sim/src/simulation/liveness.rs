//! Diagnoses clients that are stuck at the end of a run. A longer run tells whether they ever recover.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::sync::Mutex;
use std::time::Duration;

use super::failure::Failure;
use super::job::{Checks, Job, Outcome};
use super::runner::{Runner, warn};
use crate::campaign::pool;
use crate::scenario::Script;
use crate::world::Warning;

const CHECK_CLIENTS: Job = Job::Check { until: None, checks: Checks::Application };
/// A client that has not recovered after this much extra time counts as permanently stuck. By default Linux drops a
/// silent connection after 11 minutes of keep-alive probes, or 15 minutes of retransmissions.
const LONGEST_RECOVERY: Duration = Duration::from_secs(1_200);
/// Most slow clients recover within this time, so this cheaper run is tried first.
const SHORT_RECOVERY: Duration = Duration::from_secs(60);
const PRECISION: Duration = Duration::from_secs(5);
/// The kind of the warning about a client that returns right after its start.
pub(super) const EARLY_EXIT: &str = "early-exit";

impl Runner {
    /// Prints the first lasting warning of each kind, the gravest kind first. If the test denies warnings, returns them as failures instead.
    pub(super) fn report_warnings(
        &self,
        known: &[String],
    ) -> Result<Vec<(String, Failure)>, Failure> {
        let mut candidates = Vec::from_iter(std::mem::take(&mut self.totals().warnings));
        candidates.iter_mut().for_each(|(_, all)| all.retain(|it| !known.contains(&it.kind)));
        let mut lasting = self.first_lasting(&candidates)?;
        let mut failures = Vec::new();
        for (seed, warning) in self.warnings.iter().filter_map(|kind| lasting.remove(*kind)) {
            let kind = warning.kind.clone();
            if !self.denies_warnings {
                self.warn_of_client(&format!(
                    "seed {seed}: {warning}\n  Add `.deny_warnings()` to the simulation to shrink and explain this, or \
                     `.leave_out([{kind:?}])` to accept it.\n  replay: {}",
                    self.invocation.seed_command(seed)
                ));
                continue;
            }
            println!("seed {seed}: {warning}");
            failures.push((kind, self.report_warning(seed, &warning)?));
            if !self.keeps_going {
                break;
            }
        }
        let connected = self.totals().connected.clone();
        let surveyed = self.surveyed.iter().flat_map(|survey| &survey.summary.connected);
        for client in surveyed.filter(|client| !connected.contains(*client)) {
            let text = format!(
                "client {client:?} has connected in the first run, and in no seed. {STATIC_CLIENT}"
            );
            if self.denies_warnings {
                return Err(Failure::other(text));
            }
            self.warn_of_client(&text);
        }
        Ok(failures)
    }

    /// Prints a warning about a client. The summary then says "passed with warnings" instead of "clean".
    pub(super) fn warn_of_client(&self, text: &str) {
        self.totals().has_warned = true;
        warn(text);
    }

    pub(super) fn wants(&self, kind: &str) -> bool {
        !self.deployed.left_out.iter().any(|it| it == kind)
    }

    /// Warns of each client that has ended its own tasks by returning at once. A test that denies warnings fails if that
    /// leaves it nothing to check.
    pub(super) fn check_early_exits(&self) -> Result<(), Failure> {
        let Some(survey) = self.surveyed.as_ref().filter(|_| self.wants(EARLY_EXIT)) else {
            return Ok(());
        };
        let abandoned = &survey.summary.abandoned;
        let is_vacuous =
            abandoned.len() == self.deployed.clients.len() && self.is_exercised.is_none();
        for (client, place) in abandoned {
            let text = format!(
                "client {client:?} returns `Ok` within a second of its start. That ends its process, and so the task \
                 that it has spawned at {place}. The test proves nothing about that task: end the client with \
                 `std::future::pending().await`, or accept this with `.leave_out([{EARLY_EXIT:?}])`"
            );
            if is_vacuous && self.denies_warnings {
                return Err(Failure {
                    invariant: Some(EARLY_EXIT.to_owned()),
                    ..Failure::other(text)
                });
            }
            self.warn_of_client(&text);
        }
        Ok(())
    }

    /// Returns the wanted warnings whose client does not recover when the run is extended by `LONGEST_RECOVERY`, the
    /// gravest first.
    pub(super) fn lasting(
        &self,
        scenario: &Script,
        warnings: &[Warning],
    ) -> Result<Vec<Warning>, Failure> {
        let mut left = Vec::from_iter(warnings.iter().filter(|it| self.wants(&it.kind)).cloned());
        for extra in [SHORT_RECOVERY, LONGEST_RECOVERY] {
            if !left.is_empty() {
                let longer = self.run_longer(scenario, extra)?;
                // A run that has failed before its end shows no recovery.
                left.retain(|it| !longer.summary.is_complete || find(&longer, it).is_some());
            }
        }
        left.sort_by_key(|warning| self.warnings.iter().position(|kind| *kind == warning.kind));
        Ok(left)
    }

    /// Returns hints on why a `finally` condition has failed.
    pub(super) fn hints(&self, scenario: &Script, outcome: &Outcome) -> Result<String, Failure> {
        let mut text = String::new();
        for warning in &outcome.summary.warnings {
            let _ = write!(text, "\nat end:   {warning}");
        }
        let runs = self.surveyed.iter().chain([outcome]);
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

    /// Returns the lowest seed with a lasting warning of each kind. `candidates` is sorted by seed.
    fn first_lasting(
        &self,
        candidates: &[(u64, Vec<Warning>)],
    ) -> Result<BTreeMap<String, (u64, Warning)>, Failure> {
        let results = Mutex::new(BTreeMap::<u64, Result<Vec<Warning>, Failure>>::new());
        let results = || results.lock().expect("no holder panics");
        pool::each(self.invocation.threads, |number| {
            let next = usize::try_from(number).ok().and_then(|number| candidates.get(number));
            let Some((seed, warnings)) = next else { return false };
            let mut open = warnings.clone();
            for (_, earlier) in results().range(..seed) {
                let Ok(found) = earlier else { return false };
                open.retain(|warning| found.iter().all(|it| it.kind != warning.kind));
            }
            let lasting = self.lasting(&self.scenario(*seed), &open);
            if !lasting.as_ref().is_ok_and(Vec::is_empty) {
                results().insert(*seed, lasting);
            }
            true
        });
        let mut first = BTreeMap::new();
        for (seed, lasting) in std::mem::take(&mut *results()) {
            for warning in lasting? {
                first.entry(warning.kind.clone()).or_insert((seed, warning));
            }
        }
        Ok(first)
    }

    fn report_warning(&self, seed: u64, warning: &Warning) -> Result<Failure, Failure> {
        let original = self.scenario(seed);
        let is_same = |outcome: &Outcome| !outcome.has_failed() && find(outcome, warning).is_some();
        let (mut scenario, _) = self.shrink(&original, &CHECK_CLIENTS, &is_same);
        if self.lasting(&scenario, std::slice::from_ref(warning))?.is_empty() {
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
