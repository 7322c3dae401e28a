//! Derives a member's expected metrics from its inputs and outputs.

use std::time::Duration;

use lessor::{Command, Entry, Instant, MemberId, MemberInput, Output, Response};

use super::Oracle;
use crate::judge::Fact;
use crate::model::{Applied, Metric, Metrics};

/// The expected metrics of a member since its engine was opened.
#[derive(Debug, Default)]
pub(super) struct Counted {
    counters: Metrics,
    /// When the latest commit began.
    commits_since: Instant,
    /// Whether a subscriber is full.
    holds: bool,
    /// Leases whose items the store failed to delete.
    pub(super) undeleted: usize,
    /// Whether a command is partly applied, and so partly counted.
    pub(super) in_part: bool,
}

impl Counted {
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
                let took = clock.saturating_since(self.commits_since);
                self.counters[Metric::Commit] += took.as_secs_f64();
            }
            MemberInput::HoldExpired(holds) => self.holds = *holds,
            MemberInput::Request { .. }
            | MemberInput::Forget(_)
            | MemberInput::Committed(_)
            | MemberInput::Role(_)
            | MemberInput::Confirmed { .. }
            | MemberInput::Installed(_)
            | MemberInput::GoOn
            | MemberInput::Timeout
            | MemberInput::Stop => {}
        }
    }

    pub(super) fn output(&mut self, clock: Instant, output: &Output) {
        match output {
            Output::Answer { answer: Ok(Response::Renewed { .. }), .. } => {
                self.counters[Metric::Renewed] += 1.0;
            }
            Output::Expired(batch) => {
                self.counters[Metric::Expired] += batch.leases.len() as f64;
                self.counters[Metric::Missed] += f64::from(u8::from(self.holds));
            }
            Output::Commit(_) => self.commits_since = clock,
            Output::Answer { .. }
            | Output::Propose(_)
            | Output::Confirm(_)
            | Output::Campaign
            | Output::Resign
            | Output::Waits(_) => {}
        }
    }
}

impl Oracle {
    /// Records the number of leases whose items the store failed to delete.
    pub fn tells_undeleted(&mut self, member: MemberId, leases: usize) {
        self.watched(member).counted.undeleted = leases;
    }

    /// Checks the metrics of an engine that is idle or has ended.
    pub fn shows(
        &mut self,
        now: Duration,
        member: MemberId,
        clock: Instant,
        shown: &Metrics,
        ended: bool,
    ) {
        let watched = self.watched(member);
        let counted = &watched.counted;
        if counted.in_part {
            return;
        }
        let (mut least, mut most) = (counted.counters, counted.counters);
        if counted.counters[Metric::Missed] > 0.0 {
            // Each batch counts for each subscriber that misses it.
            most[Metric::Missed] = f64::INFINITY;
        }
        if !ended {
            let mut between = |metric, from: usize, to| {
                least[metric] = from as f64;
                most[metric] = to;
            };
            let mut is = |metric, value: usize| between(metric, value, value as f64);
            is(Metric::Leases, watched.state.leases.len());
            is(Metric::Undeleted, counted.undeleted);
            is(Metric::Primary, usize::from(watched.primary));
            if let Some(specification) = &watched.specification {
                is(Metric::Waiting, specification.renews_waiting());
            } else {
                between(Metric::Waiting, 0, f64::INFINITY);
            }
            // The driver may hold requests that the member has not seen.
            between(Metric::Pending, watched.asked.len(), f64::INFINITY);
            between(Metric::Held, 0, if counted.holds { f64::INFINITY } else { 0.0 });
        }
        let (least, most) = (&least, &most);
        self.judge(now, member, clock, &Fact::Shows { shown, least, most });
    }
}
