//! Judges one run without faults, before any seed. Seeds prove nothing about a client that does not work even there.

use std::time::Duration;

use super::failure::Failure;
use super::job::Outcome;
use super::liveness::{Denial, record_denied};
use super::runner::Runner;
use crate::host::app::server::{EARLY_EXIT, OPAQUE_CLIENT, UNRENEWED_LEASE};
use crate::scenario::Script;
use crate::scenario::client_fault::ClientWindow::{
    self, Call, Renew, Request, Response, Send, TryCall,
};
use crate::world::{Life, Severity};

const FAILING_CLIENT: &str = "failing-client";
const NEEDS_FAULT: &str = "needs-fault";
const IDLE_CLIENT: &str = "idle-client";
/// The kinds of this run's warnings, by the names that `leave_out` takes.
pub(super) const KINDS: [&str; 6] =
    [FAILING_CLIENT, EARLY_EXIT, IDLE_CLIENT, NEEDS_FAULT, OPAQUE_CLIENT, UNRENEWED_LEASE];
/// A process that lives less than this has done no work with a lease, whose TTL is at least as long.
const START_UP: Duration = Duration::from_secs(1);
const RUN: &str = "without faults";

/// Why a client is not judged.
struct Gap {
    kind: String,
    /// The rest of a sentence after the client's name.
    text: String,
}

impl Runner {
    /// Adds the denied warnings of the run without faults. Returns its scenario if the run has failed.
    pub(super) fn judge_baseline(
        &self,
        failures: &mut Vec<(String, Failure)>,
    ) -> Result<Option<Script>, Failure> {
        if self.calibrated.is_none() {
            return Ok(None);
        }
        let mut scenario = self.deployed.baseline();
        scenario.duration += self.overtime;
        let outcome = self.run_calibration(&scenario)?;
        if outcome.summary.is_complete {
            self.report_gaps(&scenario, &outcome)?;
        }
        for warning in self.lasting(&scenario, &outcome.summary.warnings)? {
            let is_denied = self.denies(&warning);
            if is_denied && outcome.has_failed() {
                continue;
            }
            self.print_warning(RUN, &warning, None);
            if is_denied && self.is_worth_reporting(failures, &warning.kind) {
                let file = self.save(&scenario, &outcome);
                let failure = self.explain(&scenario, &outcome, file, Some(&warning))?;
                record_denied(self.invocation.seeds.start, &warning.kind, &warning)?;
                failures.push((warning.kind, failure));
            }
        }
        Ok(outcome.has_failed().then_some(scenario))
    }

    /// Adds the failure of the run without faults, unless a seed has it too.
    pub(super) fn report_baseline(
        &self,
        scenario: &Script,
        failures: &mut Vec<(String, Failure)>,
    ) -> Result<(), Failure> {
        if !failures.is_empty() && !self.keeps_going {
            return Ok(());
        }
        let outcome = self.check(scenario, true)?;
        if !outcome.has_failed() || !self.is_worth_reporting(failures, &outcome.fingerprint) {
            return Ok(());
        }
        let finding = format!("{RUN}: {}", outcome.finding);
        if !outcome.is_stuck {
            println!("{finding}");
            let failure = self.explain(scenario, &outcome, self.save(scenario, &outcome), None)?;
            failures.push((outcome.fingerprint.clone(), failure));
            let record = Outcome { seed: self.invocation.seeds.start, ..outcome }.failure_record();
            record.write().map_err(Failure::other)?;
        } else if self.wants(NEEDS_FAULT) {
            let text = format!(
                "{finding}. If the condition needs a fault, add `.leave_out([{NEEDS_FAULT:?}])`"
            );
            if self.denial == Denial::All {
                failures.push((outcome.fingerprint, self.deny(NEEDS_FAULT, text)));
            } else {
                self.warn_of_client(&text);
            }
        }
        Ok(())
    }

    /// Fails the test at a warning that has no scenario to replay, and records that for `bugs`.
    fn deny(&self, kind: &str, text: String) -> Failure {
        let recorded = record_denied(self.invocation.seeds.start, kind, &text);
        recorded
            .err()
            .unwrap_or_else(|| Failure { invariant: Some(kind.to_owned()), ..Failure::other(text) })
    }

    fn report_gaps(&self, scenario: &Script, outcome: &Outcome) -> Result<(), Failure> {
        let clients = &self.deployed.clients;
        let gap_of = |client: &String| Some((client.clone(), self.gap(scenario, outcome, client)?));
        let mut gaps = Vec::from_iter(clients.iter().filter_map(gap_of));
        self.totals().unjudged.extend(gaps.iter().map(|(client, _)| client.clone()));
        gaps.retain(|(_, gap)| self.wants(&gap.kind));
        let texts = Vec::from_iter(gaps.iter().map(|(client, Gap { kind, text })| {
            format!("{RUN}: client {client:?} {text}. To accept this, add `.leave_out([{kind:?}])`")
        }));
        let least = if self.tests_nothing(outcome) { Denial::Certain } else { Denial::All };
        if self.denial >= least && !gaps.is_empty() {
            let evidence = self.explanation(scenario, outcome)?.evidence;
            return Err(self.deny(&gaps[0].1.kind, format!("{}\n\n{evidence}", texts.join("\n"))));
        }
        texts.iter().for_each(|text| self.warn_of_client(text));
        Ok(())
    }

    /// Whether no client reaches the members, or all return right after a spawn and no invariant sees their work.
    fn tests_nothing(&self, outcome: &Outcome) -> bool {
        let clients = || self.deployed.clients.iter();
        let returns_at_once = |life: &Life| {
            life.abandoned_task.is_some()
                && life.returned_at.is_some_and(|at| at < life.last_start + START_UP)
        };
        clients().all(|client| !self.reaches(outcome, client, &[Request, Renew]))
            || self.is_exercised.is_none()
                && clients().all(|it| outcome.summary.lives.get(it).is_some_and(returns_at_once))
    }

    /// The calibration counts too, because a client with a connection in a static works only in the first run.
    fn reaches(&self, outcome: &Outcome, client: &str, windows: &[ClientWindow]) -> bool {
        self.windows()
            .into_iter()
            .chain(&outcome.calibration)
            .any(|it| it.has_seen(client, windows))
    }

    fn gap(&self, scenario: &Script, outcome: &Outcome, client: &str) -> Option<Gap> {
        let reaches = |client, windows: &[ClientWindow]| self.reaches(outcome, client, windows);
        let is_idle = |client| !reaches(client, &[Request, Renew]);
        let gap = |kind: &str, text| Some(Gap { kind: kind.to_owned(), text });
        let Life {
            last_start,
            failures,
            last_error,
            longest_failed,
            returned_at,
            abandoned_task,
            ..
        } = outcome.summary.lives.get(client).cloned().unwrap_or_default();
        let lifetime = returned_at.unwrap_or(scenario.duration).saturating_sub(last_start);

        // The margin includes the second before a restart.
        if failures > 0 && returned_at.is_none() && lifetime < longest_failed + 2 * START_UP {
            let mut text = format!(
                "fails within {longest_failed:.1?} of every start (failures: {failures}), so the test proves nothing about \
                 it. Its last error is: {last_error}"
            );
            if reaches(client, &[Response]) {
                text += "\n  The cluster starts empty. If the client needs a key, add a client that puts the key and \
                         returns `Ok`";
            }
            return gap(FAILING_CLIENT, text);
        }
        if let Some(place) =
            abandoned_task.filter(|_| lifetime < START_UP || !reaches(client, &[Renew]))
        {
            let text = format!(
                "returns `Ok` after {lifetime:.1?}. That ends its process, and so the task that it has spawned at {place}. \
                 The test proves nothing about that task: end the client with `std::future::pending().await`"
            );
            return gap(EARLY_EXIT, text);
        }
        // A client may only serve or call the others, as a mock does.
        let is_peer = reaches(client, &[Send, Call, TryCall])
            && !self.deployed.clients.iter().all(|it| is_idle(it));
        if is_idle(client) && !is_peer {
            let text = "never sends a request to the members, so the test proves nothing about its use of them. Check the \
                        addresses that it gets, and what it waits for";
            return gap(IDLE_CLIENT, text.to_owned());
        }
        let mut warnings = outcome.summary.warnings.iter();
        let warning =
            warnings.find(|it| it.client == client && it.severity == Severity::Unjudged)?;
        gap(&warning.kind, warning.text.clone())
    }
}
