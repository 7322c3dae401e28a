//! The faults that only the clients of an etcd server see, in addition to those of any application.

use std::time::Duration;

use lessor::{MemberId, Request};

use crate::generate::clients::{client_step, longest_fault_ms};
use crate::generate::draw::Draw;
use crate::generate::raft::rate;
use crate::generate::step;
use crate::generate::swarm::faults::Limits;
use crate::scenario::behaviour::{Behaviour, Occurrence};
use crate::scenario::client_fault::{ClientAction, ClientFault};
use crate::scenario::operation::{Activity, Procedure};
use crate::scenario::{Fault, FaultKind, Instruction, Script, ScriptStep, Span};

/// A cluster fault that affects only the clients of a server.
#[derive(Clone, Copy)]
pub(super) enum ServerFault {
    RollingRestart,
    /// A write times out, and may or may not have been applied.
    LoseAnswers,
    LoseRequests,
    Reset,
    Throttle,
    StalledLeader,
}

impl ServerFault {
    pub(super) const ALL: [Self; 6] = [
        Self::RollingRestart,
        Self::LoseAnswers,
        Self::LoseRequests,
        Self::Reset,
        Self::Throttle,
        Self::StalledLeader,
    ];

    pub(super) fn inject(self, draw: &mut Draw, limits: &Limits, steps: &mut Vec<ScriptStep>) {
        let at = draw.moment(limits.until);
        let member = draw.member(limits.members);
        match self {
            Self::RollingRestart => rolling_restart(draw, limits, steps),
            Self::LoseAnswers => FaultKind::LoseAnswers.inject(draw, limits, steps),
            Self::LoseRequests => FaultKind::LoseRequests.inject(draw, limits, steps),
            Self::Reset => {
                steps.push(step(at, Instruction::Fault(Fault::Reset { member, span: None })));
            }
            Self::Throttle => {
                let span = Some(Span(draw.span_ms(200, 8_000)));
                let throttle = Fault::Throttle { member, bytes_per_second: rate(4_000), span };
                steps.push(step(at, Instruction::Fault(throttle)));
            }
            Self::StalledLeader => stall_leader(draw, member, limits.until, steps),
        }
    }
}

/// Adds a random number of server faults and broken streams.
pub(super) fn add_server_faults(
    draw: &mut Draw,
    clients: &[String],
    limits: &Limits,
    steps: &mut Vec<ScriptStep>,
) {
    use ServerFault::{LoseAnswers, LoseRequests, Reset, RollingRestart, Throttle};
    if draw.chance(25) {
        RollingRestart.inject(draw, limits, steps);
    }
    for faults in [[(3, LoseAnswers), (1, LoseRequests)], [(1, Reset), (1, Throttle)]] {
        for _ in 0..draw.pick(&[0, 0, 1, 2]) {
            draw.weighted(&faults).inject(draw, limits, steps);
        }
    }
    for _ in 0..draw.pick(&[0, 1, 1, 2]) {
        let until = limits.until;
        let at = draw.moment(until);
        let lasts = Span(draw.span_ms(100, longest_fault_ms(until)));
        let action = draw.weighted(&[(2, ClientAction::Disconnect), (1, ClientAction::HalfOpen)]);
        let fault = ClientFault::new(action, lasts, Some(draw.pick(clients)));
        break_streams(draw, at, &fault, until, steps);
    }
}

/// Adds the etcd behaviours that this seed imitates. Each is a step, so that shrinking keeps only those that matter.
pub(super) fn add_behaviours(scenario: &mut Script, behaviours: &[Behaviour], until: Duration) {
    let draw = &mut Draw::stream(scenario.seed, "application/behaviours");
    let imitate = |Behaviour { name, occurrence }: &Behaviour| {
        let activity = Activity::Admin(Procedure::Imitate { behaviour: (*name).to_owned() });
        match occurrence {
            Occurrence::Always => Some(step(Duration::ZERO, activity.once())),
            Occurrence::Often => draw.chance(75).then(|| step(Duration::ZERO, activity.once())),
            Occurrence::Transient => {
                let at = draw.moment(until / 4);
                let is_on = draw.chance(50) && at < until;
                is_on.then(|| step(at, activity.at(MemberId(1), Some(Span(until - at)))))
            }
        }
    };
    scenario.steps.splice(..0, Vec::from_iter(behaviours.iter().filter_map(imitate)));
    scenario.steps.sort_by_key(|step| step.at);
}

/// Stalls an fsync of the leader for longer than etcd's request timeout.
fn stall_leader(draw: &mut Draw, member: MemberId, until: Duration, steps: &mut Vec<ScriptStep>) {
    let stall = draw.span(9, 14);
    let span = Duration::from_secs(3);
    let Some(latest) = until.checked_sub(stall + 3 * span) else { return };
    let at = span + draw.moment(latest);
    steps.push(step(at, Instruction::request(Some(member), Request::Promote)));
    let fault = Fault::SlowDisk { member, by: Span(stall), span: Some(Span(span)) };
    steps.push(step(at + span, Instruction::Fault(fault)));
}

/// An operator adds a member, removes one, or replaces one by another.
pub(super) fn add_member_changes(scenario: &mut Script) {
    let draw = &mut Draw::stream(scenario.seed, "application/members");
    let Some(until) = scenario.ending.as_ref().map(|ending| ending.at) else { return };
    let (joins, leaves) = draw.weighted(&[
        (14, (false, false)),
        (3, (true, false)),
        (1, (false, true)),
        (2, (true, true)),
    ]);
    if leaves && scenario.members > 1 {
        let member = draw.member(scenario.members);
        let leave = Fault::Leave { member, loses_disk: false, gets_copy: false };
        scenario.steps.push(step(draw.moment(until), Instruction::Fault(leave)));
    }
    if joins {
        scenario.members += 1;
        let member = MemberId(scenario.members.into());
        scenario.steps.push(step(draw.moment(until), Instruction::Fault(Fault::Join { member })));
    }
    scenario.steps.sort_by_key(|step| step.at);
}

/// Restarts the members in turn. That includes the leader, and so causes a failover.
fn rolling_restart(draw: &mut Draw, limits: &Limits, steps: &mut Vec<ScriptStep>) {
    let mut at = draw.moment(limits.until / 2);
    let is_graceful = draw.chance(70);
    for member in (1..=u64::from(limits.members)).map(MemberId) {
        let restart = at + draw.span_ms(1_000, 3_000);
        if restart < limits.until {
            let end = if is_graceful { Fault::Stop { member } } else { Fault::Kill { member } };
            steps.push(step(at, Instruction::Fault(end)));
            steps.push(step(restart, Instruction::Fault(Fault::Restart { member })));
        }
        at = restart + draw.span_ms(500, 3_000);
    }
}

/// Adds a fault that breaks a client's streams, and often compacts the history while the client is disconnected.
pub(super) fn break_streams(
    draw: &mut Draw,
    at: Duration,
    fault: &ClientFault,
    until: Duration,
    steps: &mut Vec<ScriptStep>,
) {
    steps.push(client_step(at, fault));
    if draw.chance(60) {
        let at = (at + fault.lasts.0).min(until).saturating_sub(Duration::from_millis(100));
        steps.push(step(at, Activity::Admin(Procedure::Compact {}).once()));
    }
}
