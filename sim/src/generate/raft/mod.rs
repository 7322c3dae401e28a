//! Scenarios for the Raft host. Some have the usual swarm of faults. Most have one or two incidents or procedures on an
//! otherwise healthy cluster, which must therefore stay available.

use std::num::NonZeroU32;
use std::time::Duration;

use lessor::{Config, MemberId, Request};

use self::episodes::{EPISODE, Plan};
use super::draw::Draw;
use super::step;
use super::swarm::faults::Limits;
use super::swarm::{faults, workload};
use super::triggers::aim_at;
use crate::scenario::trigger::Window;
use crate::scenario::{
    Crash, CrashWhen, Ending, Fault, Instruction, Need, NetworkSettings, PartName, Script,
    ScriptStep, Span, Unsynced,
};

mod episodes;

/// Moves some scenarios to Raft, so that half of a campaign's time goes to the stack that users run.
pub(crate) fn maybe_on_raft(scenario: Script) -> Script {
    // A long scenario costs Raft a heartbeat for each tick, and shows nothing new.
    let is_short = scenario.ending.as_ref().is_some_and(|ending| ending.at.as_secs() <= 60);
    if scenario.members == 1 || !is_short {
        return scenario;
    }
    let moved = on_raft(scenario.clone());
    let percent = if has_remote_clients(&moved) { 80 } else { 8 };
    if Draw::stream(scenario.seed, "raft").chance(percent) { moved } else { scenario }
}

/// Whether the scenario runs as deployed: with TCP, the journal, deferred commits, and clients that `connect`. Such
/// clients triple the cost of a seed.
pub(super) fn has_remote_clients(scenario: &Script) -> bool {
    let grants = |it: &ScriptStep| {
        matches!(it.action, Instruction::Request { request: Request::Grant { .. }, .. })
    };
    scenario.offers(&[Need::Streams])
        && scenario.defers_commits()
        && scenario.steps.iter().any(grants)
        && Draw::stream(scenario.seed, "remote-clients").chance(40)
}

pub(crate) fn on_raft(scenario: Script) -> Script {
    let mut scenario = scenario.on_log(PartName::RAFT);
    let draw = &mut Draw::stream(scenario.seed, "operations");
    if scenario.runs_raft_host() && draw.chance(75) {
        operate(draw, &mut scenario);
    } else {
        swarm(draw, &mut scenario);
    }
    scenario.steps.sort_by_key(|step| step.at);
    super::swarm::fit_duration(&mut scenario);
    scenario
}

fn swarm(draw: &mut Draw, scenario: &mut Script) {
    let Some(Ending { at: until, core }) = scenario.ending.clone() else { return };
    if core.is_empty() && draw.chance(50) {
        faults::change_membership(draw, scenario.members, until, &mut scenario.steps);
    }
    if scenario.store == PartName::REDB && draw.chance(25) {
        // The log gets a disk of its own, so that the log and the store can each lose what the other keeps.
        scenario.store = PartName::JOURNAL;
    }
    if !scenario.is_calm() && draw.chance(50) {
        disturb_bootstrap(draw, scenario);
    }
    let datagrams = draw.chance(30) || !scenario.runs_raft_host();
    deploy(draw, scenario, datagrams);
    scenario.deployment.max_log_bytes = (256 << 10) << draw.below(8);
    scenario.deployment.keep = (20 + draw.below(200)).into();
    for _ in 0..if datagrams { 0 } else { draw.below(6) } {
        let kind = draw.below(4);
        let throttled = (kind == 1).then(|| rate(4_000 << draw.below(8)));
        let member = draw.member(scenario.members);
        let span = Some(Span(draw.span_ms(200, 8_000)));
        let fault = match throttled {
            Some(bytes_per_second) => Fault::Throttle { member, bytes_per_second, span },
            None if kind == 0 => Fault::Refuse { member, span },
            None => Fault::Reset { member, span: None },
        };
        scenario.steps.push(step(draw.moment(until), Instruction::Fault(fault)));
    }
}

/// Members fail at their first vote or their first commit.
fn disturb_bootstrap(draw: &mut Draw, scenario: &mut Script) {
    let steps = &mut scenario.steps;
    if scenario.store != PartName::JOURNAL && draw.chance(60) {
        let vote = aim_at(draw, Window::Vote, &limits(scenario.members));
        return steps.push(step(Duration::ZERO, vote));
    }
    for member in (1..=scenario.members.into()).map(MemberId) {
        let when =
            draw.pick(&[CrashWhen::DuringCommit, CrashWhen::AfterCommit, CrashWhen::AfterCommit]);
        let crash = Crash { member, when, disk_operation: 1, unsynced: Unsynced::Tear };
        steps.push(step(Duration::ZERO, Instruction::Fault(Fault::Crash(crash))));
        steps.push(step(draw.span_ms(100, 1_000), Instruction::Fault(Fault::Restart { member })));
    }
}

fn operate(draw: &mut Draw, scenario: &mut Script) {
    let members = draw.weighted(&[(10, 3), (2, 4), (1, 5)]);
    let max_log_bytes = (32 << 10) << draw.below(3);
    let datagrams = draw.chance(12);
    scenario.members = members;
    deploy(draw, scenario, datagrams);
    scenario.deployment.max_log_bytes = max_log_bytes.into();
    scenario.deployment.keep = draw.pick(&[5, 20, 10_000]);
    let Plan { start: until, mut steps, is_idle, members, defers_commits, lowest, .. } =
        Plan::draw(draw, members, max_log_bytes, datagrams);
    scenario.deployment.defers_commits &= defers_commits;
    scenario.deployment.knobs.extend(lowest.iter().map(|knob| (knob.name.to_owned(), knob.least)));
    steps.retain(|step| scenario.offers(step.action.needs()));

    scenario.story = format!(
        "Drawn from seed {}. A healthy cluster meets an incident or an operator.",
        scenario.seed
    );
    scenario.members = members;
    scenario.store = PartName::REDB;
    scenario.steps = steps;
    scenario.ending = Some(Ending { at: until, core: Vec::new() });
    scenario.duration = until + Duration::from_secs(1);
    scenario.forwards = draw.chance(80);
    scenario.config.own.clear();
    scenario.config.all =
        Config::default().with_hash_key(0).with_chunk_size(scenario.config.all.chunk_size);
    if scenario.steps.iter().filter_map(|it| it.action.operation()).any(|it| it.what.rebuilds()) {
        // The default wait would outlast the episodes that follow.
        let seconds = Draw::stream(scenario.seed, "lock-ttl").below(3);
        scenario.config.all.lock_ttl = Some(Duration::from_secs(seconds.into()));
    }
    scenario.clocks.members.truncate(members.into());
    scenario.disks.latency = draw.span_ms(1, 5);
    scenario.network = NetworkSettings {
        latency: draw.span_ms(1, 10),
        jitter: draw.span_ms(0, 5),
        ..NetworkSettings::default()
    };
    if is_idle {
        return scenario.herds.clear();
    }
    scenario.herds = workload::herds(draw, until);
    for herd in &mut scenario.herds {
        herd.leases = 1 + herd.leases % 3;
        herd.until = Some(until);
    }
    scenario.steps.extend(workload::single_requests(draw, members, until).into_iter().take(40));
    if draw.chance(50) {
        workload::host_commands(draw, until, scenario);
        scenario.upkeep.compact_every = None;
    }
}

pub(super) fn limits(members: u8) -> Limits {
    Limits { members, until: EPISODE, operations: 24 }
}

/// Sets the deployment of a Raft cluster.
pub(super) fn deploy(draw: &mut Draw, scenario: &mut Script, datagrams: bool) {
    let settings = &mut scenario.deployment;
    settings.linger = true;
    settings.datagrams = datagrams;
    settings.defers_commits = draw.chance(80);
}

pub(super) fn rate(per_second: u32) -> NonZeroU32 {
    NonZeroU32::new(per_second).expect("it is not 0")
}
