//! Makes rare paths of the members common: lowers their thresholds, and recovers from what they have stored.

use std::time::Duration;

use lessor::MemberId;
use lessor::knobs::{self, Knob};

use super::draw::Draw;
use super::step;
use crate::scenario::operation::{Activity, Procedure};
use crate::scenario::{Crash, CrashWhen, Ending, Fault, Instruction, Need, Script, Unsynced};

pub(crate) fn add_stress(scenario: &mut Script, host_knobs: &[Knob]) {
    let draw = &mut Draw::stream(scenario.seed, "stress");
    let is_raft = scenario.offers(&[Need::Raft]);
    if draw.chance(70) {
        let of_raft = lessor_raft::knobs::ALL.iter().filter(|_| is_raft);
        let all = knobs::ALL.iter().chain(of_raft).chain(host_knobs);
        scenario.deployment.knobs = knobs::draw(all, || draw.bits());
    }
    if is_raft && draw.chance(40) {
        scenario.deployment.keep = draw.pick(&[1, 1, 2, 4]);
    }
    let Some(Ending { at: until, .. }) = scenario.ending else { return };
    let reopen = Activity::Admin(Procedure::Reopen {});
    if scenario.offers(reopen.needs()) {
        let moments = (0..draw.below(5)).map(|_| draw.moment(until));
        scenario.steps.extend(moments.map(|at| step(at, reopen.clone().once())));
    }
    if !scenario.is_calm() && draw.chance(15) {
        // The ending restarts them.
        let at = until.saturating_sub(Duration::from_millis(1));
        for member in (1..=scenario.members.into()).map(MemberId) {
            let crash =
                Crash { member, when: CrashWhen::Now, disk_operation: 1, unsynced: Unsynced::Tear };
            scenario.steps.push(step(at, Instruction::Fault(Fault::Crash(crash))));
        }
    }
    scenario.steps.sort_by_key(|step| step.at);
}
