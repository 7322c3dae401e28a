//! Decides whether a candidate still shows the failure that is being shrunk.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use lessor::Request;

use crate::campaign::fingerprint::{EXPECTATION, fails_like};
use crate::host::{Job, Options, Testbed};
use crate::record::fulfilment::{Fulfilment, Miss};
use crate::record::report::Report;
use crate::scenario::{Herd, Instruction, Script, ScriptStep};

pub(crate) struct Goal<'a> {
    testbed: &'a Testbed,
    fingerprint: &'a str,
    original: Report,
}

/// A variation under which a scenario meets the expectation that it otherwise misses. A candidate must keep the
/// original's controls, because most expectations fail trivially once their clients or elections are removed.
#[derive(Clone, Copy)]
pub(super) enum Control {
    NoFaults,
    OtherSeed,
}

impl<'a> Goal<'a> {
    pub(crate) fn new(
        testbed: &'a Testbed,
        scenario: &Script,
        fingerprint: &'a str,
        cancelled: &Arc<AtomicBool>,
    ) -> Self {
        let options = Options { give_up: Some(cancelled.clone()), ..Options::default() };
        Self { testbed, fingerprint, original: testbed.run(scenario, Job::Verdict(&options)) }
    }

    /// The scenario with the times of its run, so that the others stay in place when a step is removed.
    pub(super) fn with_fixed_times(&self, scenario: &Script) -> Script {
        self.original.trace.fulfilment.with_fixed_times(scenario)
    }

    /// The time of the failure, as the scenario counts it.
    pub(super) fn failed_at(&self) -> Duration {
        self.original.failed_at().saturating_sub(self.original.trace.fulfilment.origin)
    }

    /// The controls under which the original meets the expectation that it misses.
    pub(super) fn controls(&self, original: &Script, cancelled: &Arc<AtomicBool>) -> Vec<Control> {
        let all = [Control::NoFaults, Control::OtherSeed].into_iter();
        all.filter(|control| self.is_met_under(*control, original, cancelled)).collect()
    }

    pub(super) fn is_met_under(
        &self,
        control: Control,
        scenario: &Script,
        cancelled: &Arc<AtomicBool>,
    ) -> bool {
        let Some(miss) = self.miss() else { return false };
        let meets = |variant: Script| {
            let report = replay(self.testbed, &variant, cancelled);
            report.is_some_and(|it| it.trace.fulfilment.met.contains(&miss.id))
        };
        match control {
            Control::NoFaults => {
                let mut calm = scenario.clone();
                calm.steps.retain(|step| !step.action.is_fault() && !step.action.is_harmful());
                meets(calm)
            }
            Control::OtherSeed => (0..super::SEEDS).map(|seed| scenario.with_seed(seed)).any(meets),
        }
    }

    /// A missed expectation keeps the kinds, leases and times of its remaining steps, and the settings of its clients. With others
    /// it could be missed for another reason, such as a client that has not yet renewed.
    pub(super) fn keeps_steps(&self, original: &Script, candidate: &Script) -> bool {
        let originals =
            BTreeMap::from_iter(original.steps.iter().map(|it| ((it.position, it.round), it)));
        let timeout = |step: &ScriptStep| {
            if let Instruction::Request { timeout, .. } = step.action { timeout } else { None }
        };
        let lease = |step: &ScriptStep| step.action.as_request().and_then(Request::lease);
        let client =
            |it: &Herd| (it.renew_every, it.until, it.timeout, it.keep_alive, it.drift_ppm);
        let has_client = |herd: &Herd| {
            original.herds.iter().any(|it| it.name == herd.name && client(it) == client(herd))
        };
        let is_kept = |step: &ScriptStep| {
            let before =
                originals.get(&(step.position, step.round)).filter(|_| step.position.is_some());
            before.is_none_or(|it| {
                it.at == step.at
                    && it.action.name() == step.action.name()
                    && timeout(it) == timeout(step)
                    && lease(it) == lease(step)
                    && step.length().is_none_or(|own| Some(own) == it.length())
            })
        };
        let ending = |script: &Script| script.ending.as_ref().map(|it| it.at);
        self.miss().is_none()
            || candidate.times_from == original.times_from
                && candidate.steps.iter().all(is_kept)
                && candidate.herds.iter().all(has_client)
                && ending(candidate).is_none_or(|at| Some(at) == ending(original))
    }

    pub(crate) fn fails(&self, candidate: &Script, cancelled: &Arc<AtomicBool>) -> bool {
        let Self { testbed, fingerprint, original } = self;
        if testbed.validate(candidate).is_err() {
            return false;
        }
        let Some(report) = replay(testbed, candidate, cancelled) else { return false };
        let keeps_question = |first: &Miss| {
            let Fulfilment { missed, effective, .. } = &report.trace.fulfilment;
            let mut positions = candidate.steps.iter().filter_map(|step| step.position);
            let was_effective = |position| original.trace.fulfilment.effective.contains(&position);
            positions.all(|it| effective.contains(&it) || !was_effective(it))
                && missed.iter().any(|it| {
                    it.id == first.id
                        && it.has_subject >= first.has_subject
                        && it.course == first.course
                        && it.service.is_as_good_as(first.service)
                        && it.contenders.is_superset(&first.contenders)
                })
        };
        fails_like(&report, fingerprint, original)
            && self.miss().is_none_or(keeps_question)
            && !cancelled.load(Ordering::Relaxed)
    }

    /// The missed expectation, if that is the failure.
    fn miss(&self) -> Option<&Miss> {
        self.original.trace.fulfilment.missed.first().filter(|_| self.fingerprint == EXPECTATION)
    }
}

/// Returns `None` if the candidate hangs, which is another failure than the one that is shrunk.
fn replay(testbed: &Testbed, scenario: &Script, cancelled: &Arc<AtomicBool>) -> Option<Report> {
    let options = Options { give_up: Some(cancelled.clone()), ..Options::default() };
    testbed.try_job(scenario, Job::Verdict(&options)).ok()
}
