//! Triggers: random pairs of a window and a burst.
#![expect(clippy::wildcard_enum_match_arm, reason = "most windows imply a role")]

use std::time::Duration;

use lessor::MemberId;
use strum::VariantArray;

use super::draw::Draw;
use super::step;
use super::swarm::faults::Limits;
use crate::scenario::trigger::{Related, RoleFilter, TriggerSpec, Window};
use crate::scenario::{
    Crash, CrashWhen, Fault, FaultKind, Instruction, PartName, Script, ScriptStep, Span, Unsynced,
};

/// Adds triggers to a generated scenario, unless it was meant to have no faults but elections.
pub(crate) fn add_triggers(scenario: &mut Script) {
    let Some(until) =
        scenario.ending.as_ref().map(|ending| ending.at).filter(|_| !scenario.is_calm())
    else {
        return;
    };
    let draw = &mut Draw::stream(scenario.seed, "triggers");
    let operations = if scenario.store == PartName::JOURNAL { 3 } else { 24 };
    let limits = Limits { members: scenario.members, until, operations };
    // On Raft most seeds get no triggers, because availability is checked only after a period without faults.
    let none = if scenario.log_name == PartName::RAFT { 20 } else { 1 };
    let count = draw.weighted(&[(none, 0), (3, 3), (5, 8)]);
    // Some seeds hold the same window open repeatedly, so that all other activities overlap with it.
    let focus = draw.chance(25).then(|| window(draw, &scenario.log_name));
    for _ in 0..count {
        let on = focus.unwrap_or_else(|| window(draw, &scenario.log_name));
        let mut spec = trigger(draw, on, &limits);
        if focus.is_some() {
            spec.hold = Some(Span(draw.span_ms(200, 1_200)));
            spec.requests.extend((0..3).map(|_| draw.pick(Related::VARIANTS)));
        }
        spec.snapshot =
            scenario.log_name == PartName::MODELLED && limits.members > 1 && draw.chance(12);
        spec.faults.retain(|fault| fault.is_possible_on(&scenario.log_name));
        let at = if draw.chance(30) { Duration::ZERO } else { draw.moment(until) };
        scenario.steps.push(step(at, arm(MemberId(1), spec)));
    }
    if count > 0 && draw.chance(25) {
        scenario.steps.extend(torn_commits(draw, &limits));
    }
    scenario.steps.sort_by_key(|step| step.at);
}

/// Draws a trigger that fires repeatedly in this window, with some of these requests and at most one of these faults.
pub(super) fn repeated(
    draw: &mut Draw,
    on: Window,
    requests: &[Related],
    faults: &[FaultKind],
    limits: &Limits,
) -> Instruction {
    let mut spec = trigger(draw, on, limits);
    spec.requests = (0..=draw.below(2)).map(|_| draw.pick(requests)).collect();
    let kind = draw.chance(50).then(|| draw.pick(faults));
    spec.faults = Vec::from_iter(kind.and_then(|kind| fault_of(kind, draw, limits)));
    spec.restart_after = kind.map(|_| Span(draw.span_ms(50, 500)));
    spec.hold = draw.chance(40).then(|| Span(draw.span_ms(20, 600)));
    spec.times = Some(2 + draw.below(8));
    arm(MemberId(1), spec)
}

/// A trigger that holds a window open while one input arrives, once or twice. Every request, fault and snapshot is as
/// likely as any other.
pub(super) fn overlap(draw: &mut Draw, on: Window, log: &PartName, limits: &Limits) -> Instruction {
    let count = draw.pick(&[1, 2]);
    let mut spec = TriggerSpec {
        hold: Some(Span(draw.span_ms(100, 600))),
        gap: draw.chance(50).then(|| Span(draw.span_ms(1, 50))),
        requests: Vec::new(),
        faults: Vec::new(),
        restart_after: None,
        times: None,
        ..trigger(draw, on, limits)
    };
    let requests = Related::VARIANTS.len();
    let kinds = Vec::from_iter(FaultKind::drawn().chain([FaultKind::Elect]));
    let inputs = Vec::from_iter(0..=requests + kinds.len());
    let input = draw.pick(&inputs);
    if let Some(request) = Related::VARIANTS.get(input) {
        spec.requests = vec![*request; count];
    } else if let Some(kind) = kinds.get(input - requests) {
        spec.faults.extend((0..count).filter_map(|_| fault_of(*kind, draw, limits)));
        spec.faults.iter_mut().for_each(shorten);
        spec.restart_after = Some(Span(draw.span_ms(50, 300)));
    } else if *log == PartName::MODELLED && limits.members > 1 {
        spec.snapshot = true;
        spec.times = Some(draw.pick(&[1, 2]));
    }
    arm(MemberId(1), spec)
}

/// Shortens a fault, to leave time for the next overlap.
fn shorten(fault: &mut Fault) {
    let longest = Duration::from_millis(700);
    match fault {
        Fault::Pause { span, .. }
        | Fault::Isolate { span: Some(span), .. }
        | Fault::Partition { span: Some(span), .. }
        | Fault::FullDisk { span: Some(span), .. }
        | Fault::HoldStore { span: Some(span), .. }
        | Fault::LoseRequests { span: Some(span), .. } => span.0 = span.0.min(longest),
        _ => {}
    }
}

/// A trigger that makes the modelled log deliver a follower's next entries as a snapshot, a few times.
pub(super) fn snapshots(draw: &mut Draw, limits: &Limits) -> Instruction {
    let spec = TriggerSpec {
        role: Some(RoleFilter::Follower),
        snapshot: true,
        hold: Some(Span(draw.span_ms(20, 600))),
        times: Some(2 + draw.below(4)),
        requests: Vec::new(),
        faults: Vec::new(),
        ..trigger(draw, Window::Commit, limits)
    };
    arm(MemberId(1), spec)
}

/// A trigger that hits a member in this window of a Raft cluster with a fault.
pub(super) fn aim_at(draw: &mut Draw, on: Window, limits: &Limits) -> Instruction {
    let member = MemberId(1);
    let crash = Crash {
        member,
        when: draw.pick(&[CrashWhen::Now, CrashWhen::Now, CrashWhen::AfterCommit]),
        disk_operation: 1,
        unsynced: draw.pick(&[Unsynced::Drop, Unsynced::Keep, Unsynced::Tear]),
    };
    let mut spec = trigger(draw, on, limits);
    let ends =
        [Fault::Crash(crash), Fault::Stop { member }, Fault::Abort { member, by_handle: false }];
    if spec.faults.is_empty() || draw.chance(60) {
        spec.faults = vec![draw.pick(&ends)];
        spec.gap = None;
        spec.restart_after = Some(Span(draw.span_ms(50, 1_500)));
    }
    if on == Window::Reconfiguration {
        // A membership change takes several such entries.
        spec.times = Some(2 + draw.below(6));
    }
    spec.faults.retain(|fault| fault.is_possible_on(&PartName::RAFT));
    arm(member, spec)
}

fn arm(member: MemberId, spec: TriggerSpec) -> Instruction {
    Instruction::Fault(Fault::Trigger(TriggerSpec { member, ..spec }))
}

/// Draws a trigger that aborts this member each time it has applied a membership change, but not yet persisted it.
pub(super) fn abort_at_reconfiguration(draw: &mut Draw, member: MemberId) -> Instruction {
    let spec = TriggerSpec {
        restart_after: Some(Span(draw.span_ms(50, 200))),
        times: Some(4 + draw.below(4)),
        faults: vec![Fault::Abort { member, by_handle: false }],
        ..TriggerSpec::new(member, Window::Reconfiguration)
    };
    arm(member, spec)
}

fn window(draw: &mut Draw, log: &PartName) -> Window {
    if draw.chance(35) {
        return draw.pick(&[Window::Commit, Window::Deletion, Window::Idle]);
    }
    let exists = |window: &Window| *log == PartName::RAFT || !window.needs_raft();
    draw.pick(&Window::VARIANTS.iter().copied().filter(exists).collect::<Vec<_>>())
}

fn trigger(draw: &mut Draw, on: Window, limits: &Limits) -> TriggerSpec {
    let role = match on {
        Window::Request | Window::ChunkedApply | Window::Commit | Window::Deletion => draw
            .weighted(&[
                (3, RoleFilter::Any),
                (4, RoleFilter::Primary),
                (2, RoleFilter::Leader),
                (1, RoleFilter::Follower),
            ]),
        _ => RoleFilter::Any,
    };
    let request = |draw: &mut Draw| {
        if draw.chance(25) { Related::Renew } else { draw.pick(Related::VARIANTS) }
    };
    let requests = (0..draw.below(8).saturating_sub(2)).map(|_| request(draw)).collect();
    let count = draw.weighted(&[(4, 0), (4, 1), (2, 2)]);
    let mut faults: Vec<_> = (0..count).filter_map(|_| fault(draw, limits)).collect();
    if !faults.is_empty() && draw.chance(15) {
        // Stop or pause the member first, so that the other faults hit a second window inside the first.
        let member = MemberId(1);
        let span = Span(draw.span_ms(100, 8_000));
        faults.insert(0, draw.pick(&[Fault::Stop { member }, Fault::Pause { member, span }]));
    }
    TriggerSpec {
        member: MemberId(1),
        span: None,
        on,
        role: Some(role),
        snapshot: false,
        hold: draw.chance(70).then(|| Span(draw.span_ms(20, 1_200))),
        gap: draw.chance(50).then(|| Span(draw.span_ms(1, 100))),
        restart_after: (!faults.is_empty()).then(|| Span(draw.span_ms(50, 2_000))),
        times: draw.chance(50).then(|| 2 + draw.below(3)),
        requests,
        faults,
    }
}

/// A member loses power inside a commit, and restarts once more later: a bad repair shows only at the next recovery.
fn torn_commits(draw: &mut Draw, limits: &Limits) -> [ScriptStep; 2] {
    // A custom store may need as few as three operations per commit.
    let member = draw.member(limits.members);
    let operations = draw.pick(&[3, 3, limits.operations]);
    let crash = Crash {
        member,
        when: CrashWhen::DuringCommit,
        disk_operation: (2 + draw.below(operations - 1)).into(),
        unsynced: draw.pick(&[Unsynced::Keep, Unsynced::Tear, Unsynced::Tear]),
    };
    let spec = TriggerSpec {
        restart_after: Some(Span(draw.span_ms(200, 1_000))),
        times: Some(2 + draw.below(4)),
        faults: vec![Fault::Crash(crash)],
        ..TriggerSpec::new(member, Window::Commit)
    };
    [
        step(draw.moment(limits.until / 4), arm(member, spec)),
        step(limits.until - draw.span_ms(1, 500), Instruction::Fault(Fault::Kill { member })),
    ]
}

/// Draws a fault of member 1. Most faults end or suspend the process, since that leaves an activity half done.
fn fault(draw: &mut Draw, limits: &Limits) -> Option<Fault> {
    use FaultKind::{Abort, Crash, Depose, Elect, FailLog, FailSync, Jump, Pause, Stop};
    let kind = if draw.chance(60) {
        draw.pick(&[
            Crash, Crash, Crash, Stop, Pause, FailLog, FailSync, Abort, Depose, Elect, Jump,
        ])
    } else {
        draw.pick(&Vec::from_iter(FaultKind::primitives()))
    };
    fault_of(kind, draw, limits)
}

fn fault_of(kind: FaultKind, draw: &mut Draw, limits: &Limits) -> Option<Fault> {
    if limits.members == 1 && kind.is_link_fault() || kind == FaultKind::CreateAtOnce {
        return None;
    }
    let member = MemberId(1);
    // The swarm generates these only along with other faults.
    let plain = [
        Fault::Elect { member },
        Fault::CopyDisk { member },
        Fault::RefuseDeletion { member, span: Some(Span(draw.span(1, 8))) },
    ];
    if let Some(fault) = plain.into_iter().find(|fault| fault.kind() == kind) {
        return Some(fault);
    }
    let mut steps = Vec::new();
    kind.inject(draw, limits, &mut steps);
    let Instruction::Fault(mut fault) = steps.pop()?.action else { return None };
    if let [member] = &mut fault.members_mut()[..] {
        **member = MemberId(1);
    }
    Some(fault)
}
