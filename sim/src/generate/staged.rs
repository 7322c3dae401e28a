//! Faults and clients that any seed may get. Like a user's faults, each is drawn from its own RNG stream.

use std::time::Duration;

use lessor::{LeaseId, MemberId, Request, Ttl};
use strum::VariantArray as _;

use super::draw::Draw;
use super::step;
use crate::scenario::operation::{Activity, Workload};
use crate::scenario::{Edit, Fault, Instruction, PartName, Script, ScriptStep, Span};

pub(crate) fn add_staged(scenario: &mut Script) {
    // Only `RedbBackend::with_storage` leaves the validation to the driver, and few seeds open their stores that way.
    let edits = if scenario.deployment.custom_storage { 90 } else { 10 };
    let is_editable = scenario.has_editable_stores();
    let has_peers = scenario.members > 1;
    if let Some(draw) =
        &mut stream(scenario, "inject/edit-store", if is_editable { edits } else { 0 })
    {
        let edit = draw.pick(Edit::VARIANTS);
        let fault = |member, span| Instruction::Fault(Fault::EditStore { member, edit, span });
        scenario.steps.push(place(draw, scenario, fault));
    }
    if let Some(draw) = &mut stream(scenario, "inject/flap", if has_peers { 10 } else { 0 }) {
        let down = Span(draw.span_ms(100, 3_000));
        let up = Span(draw.span_ms(50, 2_000));
        let fault = |member, span| Instruction::Fault(Fault::Flap { member, down, up, span });
        scenario.steps.push(place(draw, scenario, fault));
    }
    if let Some(draw) = &mut stream(scenario, "inject/retry", 5) {
        let lease = LeaseId::new(950_000).expect("it is not 0");
        let retry = Activity::Client(Workload::Retry { lease, attempts: 10 + draw.below(90) });
        scenario.steps.push(place(draw, scenario, |member, span| retry.at(member, span)));
    }
    scenario.steps.sort_by_key(|step| step.at);
}

/// Returns a random stream for this share of the scenarios with faults.
fn stream(scenario: &Script, name: &str, percent: u32) -> Option<Draw> {
    let mut draw = Draw::stream(scenario.seed, name);
    (!scenario.is_calm() && draw.chance(percent)).then_some(draw)
}

/// Lets the modelled log report roles late, and sometimes deposes the first leader with a write in flight. That happens
/// early, while its proposals and its successor's still have the same numbers.
pub(super) fn add_late_roles(scenario: &mut Script) {
    let draw = &mut Draw::stream(scenario.seed, "late roles");
    scenario.deployment.late_roles = scenario.log_name == PartName::MODELLED && draw.chance(25);
    let at = draw.span_ms(20, 200);
    let pace = draw.span_ms(20, 200);
    let has_time = scenario.ending.as_ref().is_some_and(|ending| ending.at > at + 2 * pace);
    let can_depose = scenario.members >= 3 && !scenario.is_calm() && has_time;
    if !(scenario.deployment.late_roles && can_depose && draw.chance(50)) {
        return;
    }
    let grant = |member, id| {
        let request = Request::Grant { id: LeaseId::new(id), ttl: Ttl::from_secs(3) };
        Instruction::request(Some(MemberId(member)), request)
    };
    let isolate = Fault::Isolate { member: MemberId(1), span: Some(Span(2 * pace)) };
    scenario.steps.extend([
        step(at, Instruction::Fault(isolate)),
        step(at, Instruction::Fault(Fault::Elect { member: MemberId(2) })),
        step(at + Duration::from_millis(1), grant(1, 951_001)),
        step(at + pace, grant(2, 951_002)),
    ]);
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
