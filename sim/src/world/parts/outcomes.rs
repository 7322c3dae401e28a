//! What became of each step. Every count and message about the effects of faults is derived from this record.

use std::collections::BTreeMap;
use std::time::Duration;

use lessor::MemberId;

use crate::record::report::FaultCount;

#[derive(Default)]
pub(crate) struct Outcomes {
    /// In the order in which the steps were due.
    steps: Vec<Outcome>,
    /// The position of each step in that list.
    positions: BTreeMap<usize, usize>,
    /// The report's lines for what had no effect and is no step, such as `times_from`.
    others: Vec<String>,
}

pub(crate) struct Outcome {
    pub(crate) step: usize,
    /// The name under which the report counts the step. A request has none.
    pub(crate) name: Option<&'static str>,
    /// When the step was due or, if it has waited for a moment such as a commit, when it first fired.
    pub(crate) began: Duration,
    count: FaultCount,
    /// The member at which the step waits for its effect.
    armed_at: Option<MemberId>,
    /// The report's line if the step has no effect, unless the report derives it from the reason.
    required: Option<String>,
    /// Why the step has had no effect, if it has none.
    reason: Option<String>,
    /// Whether the step has taken place, but not as its file means it.
    is_discounted: bool,
}

impl Outcome {
    pub(crate) fn had_effect(&self) -> bool {
        self.count.effective > 0
    }

    pub(crate) fn counts(&self) -> bool {
        self.had_effect() && !self.is_discounted
    }
}

impl Outcomes {
    /// Records a step that is due, and can have `times` effects.
    pub(crate) fn begin(
        &mut self,
        now: Duration,
        step: usize,
        name: Option<&'static str>,
        times: u64,
    ) {
        let count = FaultCount { ordered: times, effective: 0 };
        self.positions.insert(step, self.steps.len());
        self.steps.push(Outcome {
            step,
            name,
            began: now,
            count,
            armed_at: None,
            required: None,
            reason: None,
            is_discounted: false,
        });
    }

    pub(crate) fn record_effect(&mut self, step: usize) {
        let count = &mut self.of(step).count;
        count.effective = count.ordered.min(count.effective + 1);
    }

    /// Records an effect of a step that has done nothing while it waited.
    pub(crate) fn fire(&mut self, now: Duration, step: usize) {
        self.restart(now, step);
        self.record_effect(step);
    }

    /// Counts a step's time from now, unless it has had an effect.
    pub(crate) fn restart(&mut self, now: Duration, step: usize) {
        let outcome = self.of(step);
        if !outcome.had_effect() {
            outcome.began = now;
        }
    }

    /// Makes a step wait for an effect that a simulated part reports only by member.
    pub(crate) fn arm(&mut self, step: usize, member: MemberId) {
        self.of(step).armed_at = Some(member);
    }

    /// The step that has caused an effect at a member. It is the latest, because arming replaces an earlier fault.
    pub(crate) fn armed(&self, name: &str, member: MemberId) -> Option<usize> {
        let is_armed = |it: &&Outcome| {
            it.armed_at == Some(member)
                && it.required.is_none()
                && it.name == Some(name)
                && it.count.effective < it.count.ordered
        };
        self.steps.iter().rfind(is_armed).map(|outcome| outcome.step)
    }

    /// Reports the step with this line, unless it has an effect.
    pub(crate) fn require(&mut self, step: usize, line: String) {
        self.of(step).required = Some(line);
    }

    /// As `require`, with the reason that applies if the step stays without effect.
    pub(crate) fn require_because(&mut self, step: usize, line: &str, reason: &str) {
        self.require(step, format!("{line}: {reason}"));
        self.explain(step, reason);
    }

    /// Reports a step with this line and reason, even if it has an effect.
    pub(crate) fn discount(&mut self, step: usize, line: &str, reason: &str) {
        self.require_because(step, line, reason);
        self.of(step).is_discounted = true;
    }

    pub(crate) fn explain(&mut self, step: usize, reason: &str) {
        self.of(step).reason = Some(reason.to_owned());
    }

    pub(crate) fn reasons(&self) -> impl Iterator<Item = (usize, &str)> {
        let idle = self.steps.iter().filter(|outcome| !outcome.counts());
        idle.filter_map(|outcome| Some((outcome.step, outcome.reason.as_deref()?)))
    }

    pub(crate) fn report_other(&mut self, line: String) {
        self.others.push(line);
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Outcome> {
        self.steps.iter()
    }

    pub(crate) fn without_effect(
        &self,
        is_excused: impl Fn(usize) -> bool,
    ) -> impl Iterator<Item = &String> {
        let idle = self.steps.iter().filter(move |it| !it.counts() && !is_excused(it.step));
        idle.flat_map(|outcome| &outcome.required).chain(&self.others)
    }

    pub(crate) fn counts(&self) -> BTreeMap<&'static str, FaultCount> {
        let mut counts = BTreeMap::<_, FaultCount>::new();
        for Outcome { name, count, .. } in &self.steps {
            let Some(name) = name else { continue };
            let sum = counts.entry(*name).or_default();
            sum.ordered += count.ordered;
            sum.effective += count.effective;
        }
        counts
    }

    pub(crate) fn get(&self, step: usize) -> Option<&Outcome> {
        Some(&self.steps[*self.positions.get(&step)?])
    }

    /// The steps without effect that have no line yet, each with its name and reason.
    pub(crate) fn unreported(&self) -> impl Iterator<Item = (usize, Option<&str>, Option<&str>)> {
        let idle = self.steps.iter().filter(|it| !it.had_effect() && it.required.is_none());
        idle.map(|it| (it.step, it.name, it.reason.as_deref()))
    }

    fn of(&mut self, step: usize) -> &mut Outcome {
        &mut self.steps[self.positions[&step]]
    }
}
