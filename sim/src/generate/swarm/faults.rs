//! Generates faults. `share` gives each kind's probability, and `inject` its parameters.
//! `draw_scenario` picks a seed's kinds.

use std::iter;
use std::num::NonZeroU32;
use std::time::Duration;

use lessor::{LeaseId, MemberId, Request, Ttl};

use crate::generate::draw::Draw;
use crate::generate::{step, to_leader};
use crate::scenario::{
    Configs, Crash, CrashWhen, Fault, FaultKind, Herd, Instruction, Loss, Policy, Script,
    ScriptStep, Signed, Span, Then, Unsynced,
};

impl FaultKind {
    /// The kinds that a swarm enables or disables. The others accompany one of these.
    pub(in crate::generate) fn drawn() -> impl Iterator<Item = Self> {
        Self::primitives().filter(|kind| kind.share() > 0)
    }

    /// The percentage of swarms that enable this kind. Faults that disable checks are rarer.
    #[expect(clippy::wildcard_enum_match_arm, reason = "few kinds matter here")]
    pub(in crate::generate) fn share(self) -> u32 {
        match self {
            Self::Elect
            | Self::Restart
            | Self::Heal
            | Self::CopyDisk
            | Self::RefuseDeletion
            | Self::Join
            | Self::Leave => 0,
            Self::Crash | Self::Lose => 35,
            Self::Rot
            | Self::ReplaceDisk
            | Self::PutBack
            | Self::Restore
            | Self::OpenAgain
            | Self::CreateAtOnce
            | Self::FailLog
            | Self::Jump
            | Self::Drift => 10,
            _ => 22,
        }
    }

    /// Adds one fault and its follow-up steps.
    pub(in crate::generate) fn inject(
        self,
        draw: &mut Draw,
        limits: &Limits,
        steps: &mut Vec<ScriptStep>,
    ) {
        let at = draw.moment(limits.until);
        let member = draw.member(limits.members);
        let lasts = draw.span_ms(200, if limits.until.as_secs() < 25 { 8_000 } else { 20_000 });
        let span = Some(Span(lasts));
        let mut then = |fault| {
            let at = at + lasts;
            if at < limits.until {
                steps.push(step(at, Instruction::Fault(fault)));
            }
        };
        let fault = match self {
            Self::Elect
            | Self::Restart
            | Self::Heal
            | Self::CopyDisk
            | Self::RefuseDeletion
            | Self::Join
            | Self::Leave
            | Self::Descriptors
            | Self::EditStore
            | Self::Flap
            | Self::FullSpool
            | Self::LateCommit
            | Self::LoseLock
            | Self::Refuse
            | Self::Reset
            | Self::Throttle
            | Self::ThrottleDisk
            | Self::Client
            | Self::Trigger => return,
            Self::Crash => {
                then(Fault::Restart { member });
                Fault::Crash(crash(draw, member, limits.operations))
            }
            Self::Kill => {
                then(Fault::Restart { member });
                Fault::Kill { member }
            }
            Self::Stop => {
                then(Fault::Restart { member });
                Fault::Stop { member }
            }
            Self::Pause => Fault::Pause { member, span: Span(draw.span_ms(100, 30_000)) },
            Self::Starve => {
                // Often all members are starved, because they run on the same kind of machine.
                let fault = Fault::Starve { member, by: Span(draw.span_ms(1, 300)), span };
                if draw.chance(50) {
                    steps.extend(
                        on_other_members(&fault, limits).map(|of| step(at, Instruction::Fault(of))),
                    );
                }
                fault
            }
            Self::Isolate => Fault::Isolate { member, span },
            Self::Partition => {
                let others = (1..=u64::from(limits.members)).map(MemberId).filter(|m| *m != member);
                Fault::Partition { side: others.filter(|_| draw.chance(50)).collect(), span }
            }
            Self::Block => {
                Fault::Block { from: member, to: draw.other(member, limits.members), span }
            }
            Self::Delay => {
                let by = Span(draw.span_ms(20, 5_000));
                Fault::Delay { from: member, to: draw.other(member, limits.members), by, span }
            }
            Self::Noise => {
                let ppm = [0, 20_000, 100_000, 400_000];
                let loss_ppm = draw.pick(&ppm);
                let duplicate_ppm = draw.pick(&ppm);
                Fault::Noise { loss_ppm, duplicate_ppm, span }
            }
            Self::Depose => Fault::Depose {},
            Self::Lose => {
                let losses = [Loss::Revokes, Loss::Unsets, Loss::Checkpoints, Loss::Proposals];
                Fault::Lose { member, loss: draw.pick(&losses), count: 1 + draw.below(6) }
            }
            Self::Repeat => Fault::Repeat { member, count: 1 + draw.below(8) },
            Self::SlowDisk => slow_disk(draw, member, at, lasts, limits.until),
            Self::FullDisk => {
                then(Fault::Restart { member });
                Fault::FullDisk { member, span }
            }
            Self::FailSync => {
                then(Fault::Restart { member });
                let unsynced = draw.pick(&UNSYNCED);
                Fault::FailSync { member, count: 1 + draw.below(2), unsynced }
            }
            Self::Rot | Self::ReplaceDisk => {
                then(Fault::Restart { member });
                steps.push(step(at, Instruction::Fault(Fault::Kill { member })));
                if matches!(self, Self::Rot) {
                    Fault::Rot { member, pages: 1 + draw.below(3) }
                } else {
                    Fault::ReplaceDisk { member }
                }
            }
            Self::Jump => {
                let span = draw.span_ms(1, 60_000);
                let back = draw.chance(50);
                // The clock steps by up to a minute, or by as much as the time since 1970.
                let span = Span(span * if draw.chance(10) { 1_000_000 } else { 1 });
                Fault::Jump { member, by: Signed { span, back } }
            }
            Self::Subscribe => {
                // Subscribes at whichever member leads at that time.
                let span = Some(Span(draw.span(8, 40)));
                let then = if draw.chance(50) { Then::Leave } else { Then::Read };
                let fault = Fault::Subscribe { member, span, then };
                steps.extend(
                    on_other_members(&fault, limits).map(|of| step(at, Instruction::Fault(of))),
                );
                fault
            }
            Self::HoldStore => {
                Fault::HoldStore { member, span: Some(Span(draw.span_ms(100, 15_000))) }
            }
            Self::Abort => {
                then(Fault::Restart { member });
                // Slow the disk first, so that a commit is in flight at the abort.
                let slow = at.saturating_sub(draw.span_ms(10, 1_000));
                let fault = Fault::SlowDisk { member, by: Span(draw.span_ms(500, 3_000)), span };
                if draw.chance(60) {
                    steps.push(step(slow, Instruction::Fault(fault)));
                }
                Fault::Abort { member, by_handle: false }
            }
            Self::PutBack => {
                then(Fault::Restart { member });
                let copied = at.saturating_sub(draw.span_ms(100, 20_000));
                steps.push(step(copied, Instruction::Fault(Fault::CopyDisk { member })));
                steps.push(step(at, Instruction::Fault(Fault::Kill { member })));
                Fault::PutBack { member }
            }
            Self::Restore => {
                let copied = at.saturating_sub(draw.span_ms(100, 20_000));
                steps.push(step(copied, Instruction::Fault(Fault::CopyDisk { member })));
                Fault::Restore { member }
            }
            Self::OpenAgain => Fault::OpenAgain { member },
            Self::FailLog => {
                then(Fault::Restart { member });
                Fault::FailLog { member }
            }
            Self::CreateAtOnce => Fault::CreateAtOnce {
                engines: draw.pick(&[2, 3, 4]),
                count: 1 + draw.below(3),
                power_fails: draw.chance(50),
            },
            Self::LoseRequests => Fault::LoseRequests { member, span },
            Self::LoseAnswers => Fault::LoseAnswers { member, span },
            Self::Drift => {
                let ppm = draw.pick(&[-1_000_000, -500_000, -20_000, 20_000, 500_000, 1_000_000]);
                Fault::Drift { member, ppm, span }
            }
        };
        let is_empty_partition = matches!(&fault, Fault::Partition { side, .. } if side.is_empty());
        if !is_empty_partition {
            steps.push(step(at, Instruction::Fault(fault)));
        }
    }

    /// Whether the fault needs at least two members.
    pub(in crate::generate) fn is_link_fault(self) -> bool {
        matches!(
            self,
            Self::Isolate
                | Self::Partition
                | Self::Block
                | Self::Delay
                | Self::Noise
                | Self::Repeat
        )
    }
}

/// Bounds for generated faults.
pub(in crate::generate) struct Limits {
    pub(in crate::generate) members: u8,
    /// No fault starts later.
    pub(in crate::generate) until: Duration,
    /// The maximum number of disk operations in a commit.
    pub(in crate::generate) operations: u32,
}

/// Copies a fault to each member that it does not name.
fn on_other_members(fault: &Fault, limits: &Limits) -> impl Iterator<Item = Fault> {
    let others = (1..=u64::from(limits.members)).map(MemberId);
    others.filter(|other| !fault.members().contains(other)).map(|other| {
        let mut fault = fault.clone();
        fault.members_mut().into_iter().for_each(|member| *member = other);
        fault
    })
}

/// Adds joins and leaves. Member 1 does neither.
pub(in crate::generate) fn change_membership(
    draw: &mut Draw,
    members: u8,
    until: Duration,
    steps: &mut Vec<ScriptStep>,
) {
    let mut one_is_lost = members < 3;
    let mut always_there = members;
    let first = steps.len();
    for member in (2..=u64::from(members)).map(MemberId) {
        let mut at = Duration::ZERO;
        let joins = draw.chance(40);
        if joins {
            at = draw.moment(until);
            steps.push(step(at, Instruction::Fault(Fault::Join { member })));
        }
        let leaves = draw.chance(30);
        always_there -= u8::from(joins || leaves);
        if leaves {
            at += draw.moment(until - at);
            // A member loses its disk only after all peers know each other. At most one member does, and only in a
            // cluster of three or more.
            let loses_disk = draw.chance(40) && !joins && !one_is_lost && at > MET;
            one_is_lost |= loses_disk;
            let gets_copy = loses_disk && draw.chance(50);
            if gets_copy {
                // The member restarts after the copy, early enough for all peers to have contact with it again.
                let copied = at.saturating_sub(draw.span_ms(5_000, 15_000));
                for (after, fault) in [
                    (0, Fault::CopyDisk { member }),
                    (200, Fault::Kill { member }),
                    (400, Fault::Restart { member }),
                ] {
                    steps.push(step(
                        copied + Duration::from_millis(after),
                        Instruction::Fault(fault),
                    ));
                }
            }
            steps
                .push(step(at, Instruction::Fault(Fault::Leave { member, loses_disk, gets_copy })));
        }
    }
    // Until a member without its disk is removed, the others must form a quorum without it.
    for step in steps[first..].iter_mut().filter(|_| always_there < 2) {
        if let Instruction::Fault(Fault::Leave { loses_disk, gets_copy, .. }) = &mut step.action {
            *loses_disk = false;
            *gets_copy = false;
        }
    }
}

/// The time by which the members know each other's stores, unless one was partitioned from the start.
const MET: Duration = Duration::from_secs(5);

fn crash(draw: &mut Draw, member: MemberId, operations: u32) -> Crash {
    let (when, disk_operation) = match draw.below(6) {
        0 => (CrashWhen::Now, 1),
        1 => (CrashWhen::BeforePropose, 1),
        2 => (CrashWhen::BeforeCommit, 1),
        3 => (CrashWhen::AfterCommit, 1),
        _ => (CrashWhen::DuringCommit, 1 + u64::from(draw.below(operations))),
    };
    Crash { member, when, disk_operation, unsynced: draw.pick(&UNSYNCED) }
}

/// A slow disk, or a stalled one: operations that start in a short window take longer than most
/// TTLs, but finish before the faults end.
fn slow_disk(
    draw: &mut Draw,
    member: MemberId,
    at: Duration,
    lasts: Duration,
    until: Duration,
) -> Fault {
    let stall = draw.span(6, 15);
    let short = draw.span_ms(500, 5_000);
    if draw.chance(40) && at + short + stall < until {
        return Fault::SlowDisk { member, by: Span(stall), span: Some(Span(short)) };
    }
    Fault::SlowDisk { member, by: Span(draw.span_ms(5, 3_000)), span: Some(Span(lasts)) }
}

/// Changes the leader now and then; without automatic elections, also soon after
/// any fault on the leader.
pub(in crate::generate) fn elections(
    draw: &mut Draw,
    limits: &Limits,
    by_itself: bool,
    steps: &mut Vec<ScriptStep>,
) {
    let faults: Vec<_> = steps
        .iter()
        .filter(|step| matches!(&step.action, Instruction::Fault(fault) if !matches!(fault, Fault::Lose { .. })))
        .map(|step| step.at)
        .collect();
    for at in faults.into_iter().filter(|_| !by_itself) {
        let at = at + draw.span_ms(100, 6_000);
        if at < limits.until {
            steps.push(step(
                at,
                Instruction::Fault(Fault::Elect { member: draw.member(limits.members) }),
            ));
        }
    }
    if draw.chance(50) {
        for _ in 0..draw.below(5) {
            let at = draw.moment(limits.until);
            let member = draw.member(limits.members);
            let fault = match draw.below(3) {
                0 => Instruction::request(
                    Some(member),
                    draw.pick(&[Request::Promote, Request::Demote]),
                ),
                _ => Instruction::Fault(Fault::Elect { member }),
            };
            steps.push(step(at, fault));
        }
    }
}

/// Adds faults on a member that is elected but not yet promoted, or is stopping. Random timing
/// rarely hits these windows.
pub(in crate::generate) fn during_transitions(
    draw: &mut Draw,
    limits: &Limits,
    steps: &mut Vec<ScriptStep>,
) {
    let passes = |step: &ScriptStep| match &step.action {
        Instruction::Fault(Fault::Elect { member } | Fault::Stop { member }) => {
            Some((step.at, *member))
        }
        Instruction::Fault(_)
        | Instruction::Request { .. }
        | Instruction::Operation(_)
        | Instruction::Inject(_) => None,
    };
    for (at, member) in steps.iter().filter_map(passes).collect::<Vec<_>>() {
        let mut drawn = Vec::new();
        draw.pick(&TRANSITION_FAULTS).inject(draw, limits, &mut drawn);
        let at = at + draw.span_ms(1, 200);
        let first = drawn.iter().map(|step| step.at).min();
        for ScriptStep { at: then, mut action, line, .. } in drawn {
            if let Instruction::Fault(fault) = &mut action {
                fault.members_mut().into_iter().for_each(|of| *of = member);
            }
            let at = at + then.saturating_sub(first.unwrap_or_default());
            if at < limits.until {
                steps.push(ScriptStep::new(at, line, action));
            }
        }
    }
}

/// Faults that target a single member.
const TRANSITION_FAULTS: [FaultKind; 11] = [
    FaultKind::Crash,
    FaultKind::Kill,
    FaultKind::Pause,
    FaultKind::Isolate,
    FaultKind::Depose,
    FaultKind::Lose,
    FaultKind::SlowDisk,
    FaultKind::FailSync,
    FaultKind::Abort,
    FaultKind::Jump,
    FaultKind::HoldStore,
];

/// Promotes a primary repeatedly.
pub(in crate::generate) fn promotions(
    draw: &mut Draw,
    limits: &Limits,
    steps: &mut Vec<ScriptStep>,
) {
    for _ in 0..60 {
        steps.push(step(draw.moment(limits.until), to_leader(Request::Promote)));
    }
}

/// All members lose power at once, shortly before the faults end.
pub(in crate::generate) fn blackout(draw: &mut Draw, limits: &Limits, steps: &mut Vec<ScriptStep>) {
    let at = limits.until - draw.span_ms(1, 3_000);
    for member in (1..=u64::from(limits.members)).map(MemberId) {
        let crash = Crash {
            when: CrashWhen::Now,
            disk_operation: 1,
            ..crash(draw, member, limits.operations)
        };
        steps.push(step(at, Instruction::Fault(Fault::Crash(crash))));
    }
}

/// Partitions a slow member while it applies a large command. The others compact their logs, so it
/// gets a snapshot in the middle of that command.
pub(in crate::generate) fn overtake(draw: &mut Draw, limits: &Limits, scenario: &mut Script) {
    let Configs { all, own } = &mut scenario.config;
    for config in iter::once(all).chain(own.values_mut()) {
        config.chunk_size = NonZeroU32::MIN;
    }
    let at = draw.moment(limits.until);
    let member = draw.member(limits.members);
    let mut add = |after, action| scenario.steps.push(step(at + after, action));
    let owner = LeaseId::new(700_000);
    let lasts = Some(Span(Duration::from_secs(20)));
    add(Duration::ZERO, to_leader(Request::Grant { id: owner, ttl: Ttl::from_secs(60) }));
    let by = Span(draw.span_ms(50, 300));
    let attached = Duration::from_secs(1);
    add(attached, Instruction::Fault(Fault::Starve { member, by, span: lasts }));
    let items = (10..70).map(|item| format!("overtaken/{item}").as_str().into()).collect();
    add(attached, to_leader(Request::Attach { id: owner.expect("it is not 0"), items }));
    let cut_off = at + attached + draw.span_ms(100, 2_000);
    lag_behind_compaction(draw, scenario, member, cut_off, 700_001);
}

pub(in crate::generate) const UNSYNCED: [Unsynced; 4] =
    [Unsynced::Drop, Unsynced::Keep, Unsynced::Tear, Unsynced::Tear];

/// Makes hosts fail to delete the keys of ended leases, up to three times, and adds such leases.
pub(in crate::generate) fn refuse_deletions(
    draw: &mut Draw,
    until: Duration,
    scenario: &mut Script,
) {
    let members = u64::from(scenario.members);
    let mut first = until;
    for _ in 0..1 + draw.below(3) {
        let at = draw.moment(until);
        let span = Some(Span(draw.span_ms(500, 20_000)));
        // Without a span, the fault lasts until the clients stop, so that only the retry timer can finish the deletion.
        let span = span.filter(|_| draw.chance(40));
        first = first.min(at);
        for member in (1..=members).map(MemberId).filter(|_| draw.chance(70)) {
            scenario
                .steps
                .push(step(at, Instruction::Fault(Fault::RefuseDeletion { member, span })));
        }
    }
    // Leases that end during the first fault.
    let early = Duration::from_millis(500);
    let ttl = draw.span_ms(500, 4_000);
    scenario.herds.push(Herd {
        name: OWNERS.to_owned(),
        leases: 1 + draw.weighted(&[(3, 0), (2, 5), (3, 40)]),
        first_lease: LeaseId::new(400_000).expect("it is not 0"),
        ttl: ttl.into(),
        start: first.saturating_sub(early),
        over: Duration::from_millis(100),
        renew_every: None,
        until: None,
        items: 1 + draw.below(3),
        timeout: None,
        keep_alive: false,
        drift_ppm: None,
        policy: Policy::Plain,
        has_one_endpoint: false,
    });
    // Another lease gets a key that is still to be deleted.
    let heir = LeaseId::new(500_000).expect("it is not 0");
    let items = vec!["owners/400000/0".into()];
    let at = first + ttl + draw.span_ms(500, 8_000);
    let grant = Request::Grant { id: Some(heir), ttl: Ttl::from_secs(300) };
    let attach = Request::Attach { id: heir, items };
    scenario.steps.push(step(at, to_leader(grant)));
    scenario.steps.push(step(at + Duration::from_secs(1), to_leader(attach)));
    if members > 1 && draw.chance(25) {
        // A member with pending deletions misses so much of the log that it gets a snapshot.
        let member = draw.member(scenario.members);
        let at = first + ttl + draw.span_ms(500, 4_000);
        lag_behind_compaction(draw, scenario, member, at, 710_000);
    }
}

/// Leaves only the leases of [`refuse_deletions`]. Any commit retries a deletion, so other clients hide a lost timer.
pub(in crate::generate) fn keep_only_owners(scenario: &mut Script) {
    scenario.herds.retain(|herd| herd.name == OWNERS);
    scenario.steps.retain(|step| step.action.is_primitive_fault());
}

const OWNERS: &str = "owners";

/// Partitions a member for some seconds, with enough grants that the others compact the entries
/// that it misses.
pub(in crate::generate) fn lag_behind_compaction(
    draw: &mut Draw,
    scenario: &mut Script,
    member: MemberId,
    at: Duration,
    first_lease: i64,
) {
    scenario.upkeep.compact_every = Some(5);
    let span = draw.span_ms(1_000, 3_000);
    let cut_off = Fault::Isolate { member, span: Some(Span(span)) };
    scenario.steps.push(step(at, Instruction::Fault(cut_off)));
    for id in first_lease..first_lease + 30 {
        let grant = Request::Grant { id: LeaseId::new(id), ttl: Ttl::from_secs(60) };
        scenario.steps.push(step(at + draw.span_ms(0, 3_000), to_leader(grant)));
    }
}

/// Makes half of the aborts go through the handle.
pub(in crate::generate) fn abort_by_handle(draw: &mut Draw, steps: &mut [ScriptStep]) {
    for step in steps {
        if let Instruction::Fault(Fault::Abort { by_handle, .. }) = &mut step.action {
            *by_handle = draw.chance(50);
        }
    }
}
