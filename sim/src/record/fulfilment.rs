//! What became of the steps and expectations of a scenario file in one run.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use lessor::LeaseId;
use serde::{Deserialize, Serialize};

use super::report::Unmet;
use crate::model::text::{moment, span};
use crate::scenario::{AnswerKind, ExpectId, Script, ScriptStep, Start, whole_millis};

#[derive(Clone, Debug, Default)]
pub(crate) struct Fulfilment {
    /// The virtual time from which the scenario's times count.
    pub(crate) origin: Duration,
    /// The positions of the steps that took effect.
    pub(crate) effective: BTreeSet<usize>,
    /// When the request of the step at each index succeeded.
    pub(crate) succeeded: BTreeMap<usize, Duration>,
    /// The times of the run, if the scenario's count from its steps.
    pub(crate) times: Option<Times>,
    pub(crate) met: BTreeSet<ExpectId>,
    /// The failed expectations, the earliest first.
    pub(crate) missed: Vec<Miss>,
    /// Why expectations were not checked, and why the steps at these positions had no effect, as far as that is known.
    pub(crate) skipped: BTreeMap<ExpectId, String>,
    pub(crate) reasons: BTreeMap<usize, String>,
    pub(crate) timings: BTreeMap<ExpectId, Timing>,
    /// For each expectation on `lapsed`, the lapsed clients of each herd, or of each other client's name.
    pub(crate) lapses: BTreeMap<ExpectId, BTreeMap<String, Share>>,
    /// The answers that only a retry has got.
    pub(crate) retried: BTreeMap<ExpectId, Retried>,
}

/// The attempts of a step whose last answer differs from its first.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Retried {
    pub(crate) line: usize,
    pub(crate) first: AnswerKind,
    pub(crate) attempts: u32,
    pub(crate) took: Duration,
}

/// The advice that follows a [`Retried`].
pub(crate) const ONE_ATTEMPT: &str = "to ask about the first attempt, add `until = \"any\"`";

impl fmt::Display for Retried {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "that took {} and {} attempts, of which the first was answered {}; {ONE_ATTEMPT}",
            span(self.took),
            self.attempts,
            self.first.word()
        )
    }
}

/// The virtual times of a scenario's steps and checks, in their order.
#[derive(Clone, Debug)]
pub(crate) struct Times {
    pub(crate) steps: Vec<Duration>,
    pub(crate) expects: Vec<(Duration, Option<Duration>)>,
    pub(crate) ending: Option<Duration>,
    pub(crate) duration: Duration,
}

/// So many out of a total.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Share {
    pub(crate) count: usize,
    pub(crate) of: usize,
}

impl Share {
    pub(crate) fn record(&mut self, counts: bool) {
        self.count += usize::from(counts);
        self.of += 1;
    }

    pub(crate) fn plus(self, other: &Self) -> Self {
        Self { count: self.count + other.count, of: self.of + other.of }
    }
}

impl fmt::Display for Share {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { count, of } = *self;
        write!(f, "{count} of {of}")?;
        if count > 0 { write!(f, " ({:.1}%)", count as f64 * 100.0 / of as f64) } else { Ok(()) }
    }
}

impl Fulfilment {
    pub(crate) fn results(&self) -> RunResults {
        let met = self.met.iter().map(|id| (*id, Status::Met));
        let missed = self.missed.iter().map(|miss| (miss.id, Status::Missed));
        let skipped =
            self.skipped.iter().map(|(id, it)| (*id, Status::Skipped { why: it.clone() }));
        let expectations = met.chain(missed).chain(skipped).map(|(id, status)| {
            let timing = self.timings.get(&id).cloned().unwrap_or_default();
            let lapses = self.lapses.get(&id).cloned().unwrap_or_default();
            let retried = self.retried.get(&id).map(|it| (it.attempts, it.took));
            (id, Checked { status, timing, lapses, retried })
        });
        RunResults {
            effective: self.effective.clone(),
            reasons: self.reasons.clone(),
            expectations: expectations.collect(),
        }
    }

    /// The scenario of this run, with the fixed times that its steps and checks had.
    pub(crate) fn with_fixed_times(&self, scenario: &Script) -> Script {
        let mut fixed = scenario.clone();
        let Some(times) = &self.times else { return fixed };
        // A file states whole milliseconds.
        let time = |at: Duration| whole_millis(at.saturating_sub(self.origin));
        // A failure may have ended the run before the later steps were planned.
        let mut latest = Duration::ZERO;
        for (step, at) in fixed.steps.iter_mut().zip(&times.steps) {
            latest = latest.max(time(*at));
            step.at = latest;
            step.start = Start::Fixed;
        }
        for (expect, (at, to)) in fixed.expects.iter_mut().zip(&times.expects) {
            expect.at = time(*at);
            expect.to = to.map(time);
            expect.start = Start::Fixed;
        }
        fixed.ending.iter_mut().zip(times.ending).for_each(|(ending, at)| ending.at = time(at));
        fixed.duration = time(times.duration);
        fixed
    }

    pub(crate) fn had_effect(&self, step: &ScriptStep) -> bool {
        step.position.is_some_and(|position| self.effective.contains(&position))
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Timing {
    /// How long after the fault at each position the condition became true, whether in time or not.
    pub(crate) delays: BTreeMap<usize, Duration>,
    /// Whether the condition was false at the ending or, without one, at the end.
    pub(crate) stays_false: bool,
}

/// What a campaign counts of one run. It can cross a process boundary.
#[derive(Serialize, Deserialize)]
pub(crate) struct RunResults {
    pub(crate) effective: BTreeSet<usize>,
    pub(crate) reasons: BTreeMap<usize, String>,
    pub(crate) expectations: Vec<(ExpectId, Checked)>,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Checked {
    pub(crate) status: Status,
    pub(crate) timing: Timing,
    pub(crate) lapses: BTreeMap<String, Share>,
    /// The attempts and the time, if only a retry has got the answer.
    pub(crate) retried: Option<(u32, Duration)>,
}

impl From<Status> for Checked {
    fn from(status: Status) -> Self {
        Self { status, timing: Timing::default(), lapses: BTreeMap::new(), retried: None }
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Status {
    Met,
    Missed,
    Skipped { why: String },
}

/// A failed expectation.
#[derive(Clone, Debug)]
pub(crate) struct Miss {
    pub(crate) id: ExpectId,
    /// The line in the file, or 0 in a scenario that was built in code.
    pub(crate) line: usize,
    pub(crate) at: Duration,
    pub(crate) lease: Option<LeaseId>,
    /// The object of "expected".
    pub(crate) expected: String,
    /// A clause that says what was the case.
    pub(crate) found: String,
    pub(crate) actual: Actual,
    pub(crate) service: Service,
    /// The clients of a missed `holder`. Shrinking keeps them, since no fix gives a lock to a client that never asks.
    pub(crate) contenders: BTreeSet<Contender>,
    /// Whether the lease and the items in question had existed. Shrinking keeps that.
    pub(crate) has_subject: bool,
    /// How the leases have come to their state. Shrinking keeps that too.
    pub(crate) course: Course,
}

/// What the log has done to the subject of an expectation.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Course {
    /// Whether the expectation would have been met after an earlier change.
    pub(crate) was_met: bool,
    /// The name of the last command that changed the subject, or "expiry".
    pub(crate) last_change: Option<&'static str>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Contender {
    HasAcquired(String),
    Waits(String),
}

/// How well the cluster works. A dead one misses most expectations, so shrinking must not make this worse.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Service {
    /// Whether a primary reaches a quorum now.
    pub(crate) has_primary: bool,
    /// Whether a quorum has always had a leader, or been able to elect one.
    pub(crate) has_kept_quorum: bool,
}

impl Service {
    pub(crate) fn is_as_good_as(self, other: Self) -> bool {
        self.has_primary >= other.has_primary && self.has_kept_quorum >= other.has_kept_quorum
    }
}

/// How an expectation has failed, without the IDs, times and counts that shrinking changes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Actual {
    Answer(AnswerKind),
    /// A lease has expired, rather than never being granted.
    Expired,
    /// A lease, a holder or a member is missing.
    Absent,
    /// Another lease, item or member is there.
    Different,
    /// How a count or a time compares with the expected one.
    Amount(Ordering),
}

impl From<&Miss> for Unmet {
    fn from(&Miss { line, at, lease, ref expected, ref found, .. }: &Miss) -> Self {
        let location = if line == 0 { String::new() } else { format!("line {line}: ") };
        let words = format!("{location}at {} expected {expected}, but {found}", moment(at));
        Self { line, at, lease, words }
    }
}
