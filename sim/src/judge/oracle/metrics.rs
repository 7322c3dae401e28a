//! Derives a member's expected metrics from its inputs and outputs.

use std::time::Duration;

use lessor::{Command, Entry, Instant, MemberId, MemberInput, Output, Response};

use super::Oracle;
use crate::judge::Fact;
use crate::model::{Applied, Metric, Metrics};

/// The expected metrics of a member since its engine was opened.
#[derive(Debug, Default)]
pub(super) struct ExpectedMetrics {
    counters: Metrics,
    /// When the latest commit began.
    commit_began: Instant,
    /// Whether a subscriber's buffer is full.
    has_backpressure: bool,
    /// Leases whose items the store failed to delete.
    /// The store's last two counts of leases with undeleted keys. The engine learns of the later one only when its
    /// blocking job has ended.
    undeleted: [usize; 2],
    /// Whether a command is partly applied, and so partly counted.
    pub(super) is_partial: bool,
}

#[expect(clippy::wildcard_enum_match_arm, reason = "few inputs and outputs have a metric")]
impl ExpectedMetrics {
    pub(super) fn applied(&mut self, entry: &Entry, applied: &Applied) {
        let command = entry.proposal.as_ref().map(|proposal| &proposal.command);
        if let Some(Command::Grant { ttl, .. }) = command
            && !applied.leases.is_empty()
        {
            self.counters[Metric::Granted] += 1.0;
            self.counters[Metric::Ttl] += ttl.as_duration().as_secs_f64();
        }
        if applied.revoked.is_some() {
            self.counters[Metric::Revoked] += 1.0;
        }
    }

    pub(super) fn input(&mut self, clock: Instant, input: &MemberInput) {
        match input {
            MemberInput::Persisted(_) => {
                let took = clock.saturating_since(self.commit_began);
                self.counters[Metric::Commit] += took.as_secs_f64();
            }
            MemberInput::HoldExpired(has_backpressure) => self.has_backpressure = *has_backpressure,
            _ => {}
        }
    }

    pub(super) fn output(&mut self, clock: Instant, output: &Output) {
        match output {
            Output::Answer { answer: Ok(Response::Renewed { .. }), .. } => {
                self.counters[Metric::Renewed] += 1.0;
            }
            Output::Expired(batch) => {
                self.counters[Metric::Expired] += batch.leases.len() as f64;
                self.counters[Metric::Missed] += f64::from(u8::from(self.has_backpressure));
            }
            Output::Commit(_) => self.commit_began = clock,
            _ => {}
        }
    }
}

impl Oracle {
    /// Records the number of leases whose items the store failed to delete.
    pub(crate) fn tells_undeleted(&mut self, member: MemberId, leases: usize) {
        let counts = &mut self.model(member).metrics.undeleted;
        *counts = [counts[1], leases];
    }

    /// Checks the metrics of an engine that is idle or has ended.
    pub(crate) fn shows(
        &mut self,
        now: Duration,
        member: MemberId,
        clock: Instant,
        shown: &Metrics,
        ended: bool,
    ) {
        let model = self.model(member);
        let metrics = &model.metrics;
        if metrics.is_partial {
            return;
        }
        let mut least = metrics.counters;
        let mut most = metrics.counters;
        if metrics.counters[Metric::Missed] > 0.0 {
            // Each batch counts for each subscriber that misses it.
            most[Metric::Missed] = f64::INFINITY;
        }
        if !ended {
            let mut between = |metric, from: usize, to| {
                least[metric] = from as f64;
                most[metric] = to;
            };
            let mut is = |metric, value: usize| between(metric, value, value as f64);
            is(Metric::Leases, model.state.leases.len());
            is(Metric::Primary, usize::from(model.primary));
            if let Some(specification) = &model.specification {
                is(Metric::Waiting, specification.renews_waiting());
            } else {
                between(Metric::Waiting, 0, f64::INFINITY);
            }
            let [earlier, later] = metrics.undeleted;
            between(Metric::Undeleted, earlier.min(later), earlier.max(later) as f64);
            // The driver may hold requests that the member has not seen.
            between(Metric::Pending, model.pending.len(), f64::INFINITY);
            between(Metric::Held, 0, if metrics.has_backpressure { f64::INFINITY } else { 0.0 });
        }
        let least = &least;
        let most = &most;
        self.check_fact(now, member, clock, &Fact::MetricsReported { shown, least, most });
    }
}
