//! Judges one run without faults, before any seed. Seeds prove nothing about a client that does not work even there.

use std::time::Duration;

use super::failure::Failure;
use super::job::Outcome;
use super::runner::Runner;
use crate::host::app::server::{EARLY_EXIT, OPAQUE_CLIENT, UNRENEWED_LEASE};
use crate::scenario::Script;
use crate::scenario::client_fault::ClientWindow::{self, Call, Renew, Request, Send, TryCall};
use crate::world::{Life, Severity, Warning};

const FAILING_CLIENT: &str = "failing-client";
const IDLE_CLIENT: &str = "idle-client";
/// The kinds of this run's warnings, by the names that `leave_out` takes.
pub(super) const KINDS: [&str; 5] =
    [FAILING_CLIENT, EARLY_EXIT, IDLE_CLIENT, OPAQUE_CLIENT, UNRENEWED_LEASE];
/// A process that lives less than this has done no work with a lease, whose TTL is at least as long.
const START_UP: Duration = Duration::from_secs(1);
const RUN: &str = "without faults";

/// Why a client is not judged.
struct Gap {
    kind: String,
    /// The rest of a sentence after the client's name.
    text: String,
    /// Whether the client has certainly done nothing that the test could judge.
    is_total: bool,
}

impl Runner {
    /// Adds the denied warnings of the run without faults. Fails if the test denies warnings and can judge no client.
    pub(super) fn judge_baseline(
        &self,
        failures: &mut Vec<(String, Failure)>,
    ) -> Result<(), Failure> {
        if self.surveyed.is_none() {
            return Ok(());
        }
        let mut scenario = self.deployed.baseline();
        scenario.duration += self.overtime;
        let outcome = self.run_survey(&scenario)?;
        if outcome.has_failed() {
            // A final condition may need a fault, so only the seeds decide.
            self.warn_of_client(&format!("{RUN}: {}", outcome.finding));
        }
        if !outcome.summary.is_complete {
            return Ok(());
        }
        self.report_gaps(&scenario, &outcome)?;
        self.report_expiries(&outcome);
        for warning in self.lasting(&scenario, &outcome.summary.warnings)? {
            let is_denied = self.denies(&warning);
            if is_denied && outcome.has_failed() {
                continue;
            }
            self.print_warning(RUN, &warning, None);
            if is_denied && self.is_worth_reporting(failures, &warning.kind) {
                let file = self.save(&scenario, &outcome);
                let failure = self.explain(&scenario, &outcome, file, Some(&warning))?;
                failures.push((warning.kind, failure));
            }
        }
        Ok(())
    }

    /// Warns of a client of lessor's own protocol that was told that its lease has gone.
    fn report_expiries(&self, outcome: &Outcome) {
        for (client, life) in &outcome.summary.lives {
            let Some((at, id)) = life.expired.filter(|_| self.wants(UNRENEWED_LEASE)) else {
                continue;
            };
            let warning = Warning {
                kind: UNRENEWED_LEASE.to_owned(),
                client: client.clone(),
                text: format!(
                    "is told at {at:.1?} that lease {id} has gone. Renew it at least three times per TTL"
                ),
                at,
                severity: Severity::Uncertain,
            };
            self.print_warning(RUN, &warning, None);
        }
    }

    fn report_gaps(&self, scenario: &Script, outcome: &Outcome) -> Result<(), Failure> {
        let clients = &self.deployed.clients;
        let gap_of = |client: &String| Some((client.clone(), self.gap(scenario, outcome, client)?));
        let mut gaps = Vec::from_iter(clients.iter().filter_map(gap_of));
        self.totals().unjudged.extend(gaps.iter().map(|(client, _)| client.clone()));
        gaps.retain(|(_, gap)| self.wants(&gap.kind));
        let texts = Vec::from_iter(gaps.iter().map(|(client, Gap { kind, text, .. })| {
            format!("{RUN}: client {client:?} {text}. To accept this, add `.leave_out([{kind:?}])`")
        }));
        if self.denies_warnings
            && gaps.iter().filter(|(_, gap)| gap.is_total).count() == clients.len()
        {
            let evidence = self.explanation(scenario, outcome)?.evidence;
            let failure = Failure::other(format!("{}\n\n{evidence}", texts.join("\n")));
            return Err(Failure { invariant: Some(gaps[0].1.kind.clone()), ..failure });
        }
        texts.iter().for_each(|text| self.warn_of_client(text));
        Ok(())
    }

    fn gap(&self, scenario: &Script, outcome: &Outcome, client: &str) -> Option<Gap> {
        // The survey counts too, because a client with a connection in a static works only in the first run.
        let surveys = || self.windows().into_iter().chain(&outcome.survey);
        let reaches =
            |client, windows: &[ClientWindow]| surveys().any(|it| it.has_seen(client, windows));
        let is_idle = |client| !reaches(client, &[Request, Renew]);
        let has_invariants = self.is_exercised.is_some();
        let gap = |kind: &str, text, is_at_start_up: bool| {
            let is_total = is_idle(client) || is_at_start_up && !has_invariants;
            Some(Gap { kind: kind.to_owned(), text, is_total })
        };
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
            let text = format!(
                "fails within {longest_failed:.1?} of every start (failures: {failures}), so the test proves nothing about \
                 it. Its last error is: {last_error}\n  The cluster starts empty. If the client needs a key, add a \
                 client that puts the key and returns `Ok`"
            );
            let has_leases = surveys().any(|it| it.ttls().next().is_some());
            return gap(FAILING_CLIENT, text, longest_failed < START_UP && !has_leases);
        }
        if let Some(place) =
            abandoned_task.filter(|_| lifetime < START_UP || !reaches(client, &[Renew]))
        {
            let text = format!(
                "returns `Ok` after {lifetime:.1?}. That ends its process, and so the task that it has spawned at {place}. \
                 The test proves nothing about that task: end the client with `std::future::pending().await`"
            );
            return gap(EARLY_EXIT, text, lifetime < START_UP && failures == 0);
        }
        // A client may only serve or call the others, as a mock does.
        let is_peer = reaches(client, &[Send, Call, TryCall])
            && !self.deployed.clients.iter().all(|it| is_idle(it));
        if is_idle(client) && !is_peer {
            let text = "never sends a request to the members, so the test proves nothing about its use of them. Check the \
                        addresses that it gets, and what it waits for";
            return gap(IDLE_CLIENT, text.to_owned(), true);
        }
        let mut warnings = outcome.summary.warnings.iter();
        let warning =
            warnings.find(|it| it.client == client && it.severity == Severity::Unjudged)?;
        gap(&warning.kind, warning.text.clone(), false)
    }
}
