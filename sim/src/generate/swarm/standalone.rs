//! A standalone member on its production log. No election follows a demotion, so the operator
//! promotes it again.

use std::time::Duration;

use lessor::{MemberId, Request};

use crate::generate::draw::Draw;
use crate::generate::step;
use crate::scenario::{Instruction, PartName, Script, ScriptStep};

/// Moves a scenario of one member to the local log.
pub(super) fn on_local_log(draw: &mut Draw, scenario: Script) -> Script {
    let mut scenario = scenario.on_log(PartName::LOCAL);
    let request_to_member = |request| Instruction::request(Some(MemberId(1)), request);
    let steps = &mut scenario.steps;
    let is_demotion = |step: &&ScriptStep| {
        matches!(&step.action, Instruction::Request { request: Request::Demote, .. })
    };
    let demotions = steps.iter().filter(is_demotion).map(|step| step.at);
    let mut promotions: Vec<_> = demotions.map(|at| at + draw.span_ms(1, 5_000)).collect();
    // While the local log is short, its terms could exceed its indices unless the log prevents that.
    if draw.chance(30) {
        let mut at = draw.span_ms(10, 5_000);
        for _ in 0..2 + draw.below(4) {
            steps.push(step(at, request_to_member(Request::Demote)));
            promotions.push(at + Duration::from_millis(50));
            at += draw.span_ms(100, 1_000);
        }
    }
    promotions.extend(scenario.ending.as_ref().map(|ending| ending.at));
    steps.extend(promotions.into_iter().map(|at| step(at, request_to_member(Request::Promote))));
    steps.sort_by_key(|step| step.at);
    super::fit_duration(&mut scenario);
    scenario
}
