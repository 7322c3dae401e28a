//! Makes the members' rare code paths common: lowers their thresholds, and runs recovery on what they have stored.

use std::time::Duration;

use lessor::internal::knobs::{self, Knob};
use lessor::{Item, MemberId, Request};
use lessor_raft::internal::knobs::MAX_WAITING_BYTES;

use super::draw::Draw;
use super::step;
use super::swarm::ENDLESS;
use crate::scenario::operation::{Activity, Procedure};
use crate::scenario::{
    Crash, CrashWhen, Ending, Fault, Instruction, Need, PartName, Script, ScriptStep, Unsynced,
};

pub(crate) fn add_stress(scenario: &mut Script, host_knobs: &[Knob]) {
    let draw = &mut Draw::stream(scenario.seed, "stress");
    let is_raft = scenario.offers(&[Need::Raft]);
    if draw.chance(70) {
        let of_raft = lessor_raft::internal::knobs::ALL.iter().filter(|_| is_raft);
        let all = knobs::ALL.iter().chain(of_raft).chain(host_knobs);
        for (name, value) in knobs::draw(all, || draw.bits()) {
            scenario.deployment.knobs.entry(name).or_insert(value);
        }
        make_room_for_requests(scenario);
    }
    if is_raft && draw.chance(40) {
        scenario.deployment.keep = draw.pick(&[1, 1, 2, 4]);
    }
    // The simulator's own journal store does not support a page cache that keeps the writes of a failed fsync.
    scenario.deployment.caches_failed_writes =
        scenario.store != PartName::JOURNAL && Draw::stream(scenario.seed, "page-cache").chance(50);
    let Some(Ending { at: until, .. }) = scenario.ending else { return };
    let reopen = Activity::Admin(Procedure::Reopen {});
    if scenario.offers(reopen.needs()) {
        let moments = (0..draw.below(3)).map(|_| draw.moment(until));
        scenario.steps.extend(moments.map(|at| step(at, reopen.clone().once())));
    }
    reopen_at_fsyncs(draw, scenario, until);
    // Without retries, only the next promotion makes up for a lost revoke, and the audit would wait in vain.
    let never_retries = scenario.config.slowest().retry_interval == ENDLESS;
    if never_retries || (!scenario.is_calm() && draw.chance(15)) {
        // All members lose power just before the liveness phase, which restarts them.
        let at = until.saturating_sub(Duration::from_millis(1));
        for member in (1..=scenario.members.into()).map(MemberId) {
            let crash =
                Crash { member, when: CrashWhen::Now, disk_operation: 1, unsynced: Unsynced::Tear };
            scenario.steps.push(step(at, Instruction::Fault(Fault::Crash(crash))));
        }
    }
    scenario.steps.sort_by_key(|step| step.at);
}

/// A leader drops the proposals beyond its limit on waiting bytes. That is right under overload, but the liveness
/// properties assume none. So the limit stays above what the scenario's requests can add up to.
fn make_room_for_requests(scenario: &mut Script) {
    let bytes: usize = scenario.steps.iter().map(|step| proposed_bytes(&step.action)).sum();
    // The factor covers the encoding, and the reserve that the leader keeps for small proposals.
    let needed = 2 * bytes;
    if let Some(limit) = scenario.deployment.knobs.get_mut(MAX_WAITING_BYTES.name) {
        *limit = needed.clamp(*limit, MAX_WAITING_BYTES.default);
    }
}

/// The size of the keys and the payload that a step proposes.
fn proposed_bytes(action: &Instruction) -> usize {
    let key_bytes = |items: &[Item]| items.iter().map(|item| item.key().len()).sum::<usize>();
    match action {
        Instruction::Request {
            request:
                Request::Attach { items, .. }
                | Request::Detach { items, .. }
                | Request::Claim { items, .. },
            ..
        } => key_bytes(items),
        Instruction::Request { request: Request::Host(command), .. } => {
            key_bytes(&command.items) + command.payload.len()
        }
        Instruction::Request { .. }
        | Instruction::Fault(_)
        | Instruction::Operation(_)
        | Instruction::Inject(_) => 0,
    }
}

/// Adds steps that reopen crash images taken at a member's next fsyncs. Many of these steps come when the member
/// starts, because its first fsyncs are those of creation or recovery.
fn reopen_at_fsyncs(draw: &mut Draw, scenario: &mut Script, until: Duration) {
    let reopen = |count| Activity::Admin(Procedure::ReopenAtFsyncs { count });
    if !scenario.offers(reopen(0).needs()) {
        return;
    }
    let restart = |step: &ScriptStep| match step.action {
        Instruction::Fault(Fault::Restart { member }) => Some((step.at, member)),
        Instruction::Fault(_)
        | Instruction::Request { .. }
        | Instruction::Operation(_)
        | Instruction::Inject(_) => None,
    };
    let mut starts = Vec::from_iter(scenario.steps.iter().filter_map(restart).take(3));
    let member = draw.member(scenario.members);
    starts.extend(draw.chance(15).then_some((Duration::ZERO, member)));
    starts.push((draw.moment(until), member));
    for (at, member) in starts {
        if at < until && draw.chance(60) {
            scenario.steps.push(step(at, reopen(draw.pick(&[3, 6])).at(member, None)));
        }
    }
}

#[cfg(test)]
mod tests {
    use lessor::LeaseId;

    use super::*;
    use crate::generate::{for_cluster, to_leader};

    #[test]
    fn limit_on_waiting_bytes_exceeds_the_requests() {
        let lowest_limit = |key_bytes| {
            let items = vec![Item::from("k".repeat(key_bytes).as_str())];
            let attach = to_leader(Request::Attach { id: LeaseId::new(1).unwrap(), items });
            let limits = (0..200).filter_map(|seed| {
                let steps = vec![step(Duration::ZERO, attach.clone())];
                let mut scenario = Script { steps, ..for_cluster(seed).on_log(PartName::RAFT) };
                add_stress(&mut scenario, &[]);
                scenario.deployment.knobs.get(MAX_WAITING_BYTES.name).copied()
            });
            limits.min().unwrap()
        };
        assert_eq!(lowest_limit(300), MAX_WAITING_BYTES.least);
        assert_eq!(lowest_limit(120_000), 240_000);
    }
}
