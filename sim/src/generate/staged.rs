//! Faults and clients that any seed may get. Like a user's faults, each is drawn from its own RNG stream.

use lessor::{LeaseId, MemberId};
use strum::VariantArray as _;

use super::draw::Draw;
use super::step;
use crate::scenario::operation::{Activity, Disruption, Edit, Workload};
use crate::scenario::{Instruction, Script, ScriptStep, Span};

pub(crate) fn add_staged(scenario: &mut Script) {
    // Only `RedbBackend::with_storage` leaves the validation to the driver, and few seeds open their stores that way.
    let edits = if scenario.deployment.custom_storage { 90 } else { 10 };
    let is_editable = scenario.has_editable_stores();
    let has_peers = scenario.members > 1;
    let mut add = |stream, percent, what: fn(&mut Draw) -> Activity| {
        let draw = &mut Draw::stream(scenario.seed, stream);
        if !scenario.is_calm() && draw.chance(percent) {
            let what = what(draw);
            scenario.steps.push(place(draw, scenario, |member, span| what.at(member, span)));
        }
    };
    add("inject/edit-store", if is_editable { edits } else { 0 }, |draw| {
        Activity::Fault(Disruption::EditStore { edit: draw.pick(Edit::VARIANTS) })
    });
    add("inject/flap", if has_peers { 10 } else { 0 }, |draw| {
        let down = Span(draw.span_ms(100, 3_000));
        let up = Span(draw.span_ms(50, 2_000));
        Activity::Fault(Disruption::Flap { down, up })
    });
    add("inject/retry", 5, |draw| {
        let lease = LeaseId::new(950_000).expect("it is not 0");
        Activity::Client(Workload::Retry { lease, attempts: 10 + draw.below(90) })
    });
    scenario.steps.sort_by_key(|step| step.at);
}

/// Draws the time, the member and the duration of a step.
pub(crate) fn place(
    draw: &mut Draw,
    scenario: &Script,
    action: impl FnOnce(MemberId, Option<Span>) -> Instruction,
) -> ScriptStep {
    let until = scenario.ending.as_ref().map_or(scenario.duration, |ending| ending.at);
    let at = draw.moment(until);
    let member = draw.member(scenario.members);
    step(at, action(member, Some(Span(draw.span_ms(2_000, 30_000)))))
}
