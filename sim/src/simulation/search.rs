//! Runs the seeds on all cores, and takes their results in order, so that no verdict depends on the threads.

use std::collections::BTreeMap;
use std::sync::Mutex;

use super::failure::Failure;
use super::job::Outcome;
use super::liveness::record_denied;
use super::runner::Runner;
use crate::campaign::pool;
use crate::world::Warning;

/// One in this many passing seeds runs twice.
const VERIFIED: u64 = 16;
/// After a denied warning, this many further seeds look for a graver one.
const LOOK_AHEAD: u64 = 10;

/// A seed's outcome if it has failed, and its lasting warnings.
type SeedResult = Result<(Option<Outcome>, Vec<Warning>), Failure>;

#[derive(Default)]
struct Search {
    /// The lowest seed whose result is missing.
    next: u64,
    /// No seed from this one on is needed.
    end: u64,
    /// Results that wait for a lower seed.
    waiting: BTreeMap<u64, SeedResult>,
    failed: Vec<Result<Outcome, Failure>>,
    /// The denied warnings, with their seeds.
    denied: Vec<(u64, Warning)>,
}

impl Runner {
    /// Adds the first failure of the seeds or, if the test keeps going, the first of each new kind. Returns the
    /// first seed that has not run.
    #[expect(clippy::disallowed_methods, reason = "the time limits only how many seeds run")]
    pub(super) fn search(&self, failures: &mut Vec<(String, Failure)>) -> Result<u64, Failure> {
        let start = std::time::Instant::now();
        let seeds = &self.invocation.seeds;
        let search = Mutex::new(Search { next: seeds.start, end: seeds.end, ..Search::default() });
        let search = || search.lock().expect("no holder panics");
        pool::each(self.invocation.threads, |number| {
            let seed = seeds.start.saturating_add(number);
            if number > 0 && self.invocation.time.is_some_and(|time| start.elapsed() >= time) {
                let mut search = search();
                search.end = search.end.min(seed);
            }
            if seed >= search().end {
                return false;
            }
            let result = self.run_seed(seed, number % VERIFIED == 0);
            self.take_result(&mut search(), seed, result);
            true
        });
        let Search { next, failed, mut denied, .. } = std::mem::take(&mut *search());
        for outcome in failed {
            let outcome = outcome?;
            if self.is_worth_reporting(failures, &outcome.fingerprint) {
                println!("seed {}: {}", outcome.seed, outcome.finding);
                outcome.failure_record().write().map_err(Failure::other)?;
                failures.push((outcome.fingerprint.clone(), self.report_seed(&outcome)?));
            }
        }
        denied.sort_by_key(|(_, warning)| self.rank(warning));
        for (seed, warning) in denied {
            if self.is_worth_reporting(failures, &warning.kind) {
                println!("seed {seed}: {warning}");
                record_denied(seed, &warning.kind, &warning)?;
                failures.push((warning.kind.clone(), self.report_warning(seed, &warning)?));
            }
        }
        Ok(next)
    }

    pub(super) fn is_worth_reporting(&self, failures: &[(String, Failure)], kind: &str) -> bool {
        failures.iter().all(|(known, _)| self.keeps_going && known != kind)
    }

    fn run_seed(&self, seed: u64, verifies: bool) -> SeedResult {
        let scenario = self.scenario(seed);
        let mut outcome = self.check(&scenario, verifies)?;
        if let Some(tally) = outcome.tally.take() {
            self.totals().tally.absorb(tally);
        }
        if let Some(question) = &self.question {
            question.count(&outcome);
        }
        let mut warnings = Vec::new();
        if self.keeps_going || !outcome.has_failed() {
            let is_new =
                |it: &&Warning| !self.totals().printed.contains(&(it.kind.clone(), it.severity));
            warnings.extend(outcome.summary.warnings.iter().filter(is_new).cloned());
        }
        let failed = outcome.has_failed().then(|| Outcome { lines: Vec::new(), ..outcome });
        Ok((failed, self.lasting(&scenario, &warnings)?))
    }

    fn take_result(&self, search: &mut Search, seed: u64, result: SeedResult) {
        // A script's summary counts all seeds.
        let runs_all = self.keeps_going || self.question.is_some();
        if !result.as_ref().is_ok_and(|(failed, _)| failed.is_none() || runs_all) {
            search.end = search.end.min(seed + 1);
        }
        search.waiting.insert(seed, result);
        while search.next < search.end
            && let Some((seed, result)) = search.waiting.remove_entry(&search.next)
        {
            search.next += 1;
            let (failed, warnings) = match result {
                Ok(found) => found,
                Err(failure) => return search.failed.push(Err(failure)),
            };
            search.failed.extend(failed.map(Ok));
            for warning in warnings {
                let replay = self.invocation.seed_command(seed);
                self.print_warning(&format!("seed {seed}"), &warning, Some(replay));
                search.denied.extend(self.denies(&warning).then_some((seed, warning)));
            }
            // A violated invariant says more than a warning, so a test with invariants goes on.
            if !search.denied.is_empty() && !runs_all && self.is_exercised.is_none() {
                search.end = search.end.min(search.next.saturating_add(LOOK_AHEAD));
            }
        }
    }
}
