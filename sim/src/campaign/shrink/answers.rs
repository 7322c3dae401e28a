//! Adds `answer = "ok"` to the writes of a shrunk scenario that its failure depends on. If a later change of timing makes
//! one of them fail, the scenario then fails too, and does not pass without reaching its bug.

use std::time::Duration;

use lessor::Request;

use crate::record::report::Report;
use crate::record::trace::Line;
use crate::scenario::{ExpectedAnswer, Instruction, Script};

/// A fix may delay a response by this much, such as by an fsync.
const MARGIN: Duration = Duration::from_millis(10);

/// Expects `ok` of each write that succeeded in `report`, unless a fix could change that: because something had gone
/// wrong by then, or because the request raced with a fault or an election. It must also succeed in the runs of
/// `other_seeds`.
pub(crate) fn add_answers(scenario: &mut Script, report: &Report, other_seeds: &[Report]) {
    let fulfilment = &report.trace.fulfilment;
    let wrong_at = report.deviation.iter().map(|it| it.at).fold(report.failed_at(), Duration::min);
    for (position, step) in scenario.steps.iter_mut().enumerate() {
        let Instruction::Request { request, expected, .. } = &mut step.action else { continue };
        let Some(&done) = fulfilment.succeeded.get(&position) else { continue };
        let in_flight = fulfilment.origin + step.at..=done + MARGIN;
        let races = |line: &Line| line.is_general() && in_flight.contains(&line.at);
        let is_write = matches!(
            request,
            Request::Grant { .. }
                | Request::GrantOnce { .. }
                | Request::Revoke { .. }
                | Request::Attach { .. }
                | Request::Detach { .. }
                | Request::Claim { .. }
                | Request::Host(_)
        );
        let is_stable =
            other_seeds.iter().all(|it| it.trace.fulfilment.succeeded.contains_key(&position));
        if is_write && is_stable && done < wrong_at && !report.trace.lines().iter().any(races) {
            expected.get_or_insert(ExpectedAnswer::OK);
        }
    }
}
