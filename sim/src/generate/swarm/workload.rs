//! Generates the workload: single client requests and client groups.

use std::num::NonZeroU32;
use std::time::Duration;

use lessor::{
    HostCommand, Item, Lease, LeaseId, LeaseOrder, LeaseRecord, MemberId, Request, RequestId, Ttl,
};

use super::faults::lag_behind_compaction;
use crate::generate::draw::Draw;
use crate::generate::{step, to_leader};
use crate::scenario::{Configs, Fault, Herd, Instruction, Policy, Script, ScriptStep, Span, Then};

/// Draws single requests, on so few leases and items that they conflict.
pub(in crate::generate) fn single_requests(
    draw: &mut Draw,
    members: u8,
    until: Duration,
) -> Vec<ScriptStep> {
    let count = draw.weighted(&[(2, 0_u32), (4, 30), (3, 80), (1, 200)]);
    // Larger clusters get fewer requests, because each member applies each write.
    let count = count * 3 / u32::from(members).max(3);
    let hostile = draw.chance(25);
    let plain = [7, 8, 9, 10, 11, 12];
    let ids = if hostile { [i64::MAX, i64::MIN, -1, 1, 7, 8] } else { plain };
    let few = 1 + draw.below(6) as usize;
    let elsewhere = draw.chance(30);
    let client = |draw: &mut Draw| Some(draw.pick(&["ann", "ben", "cyd"]).to_owned());
    let mut steps: Vec<ScriptStep> = Vec::new();
    for _ in 0..count {
        let at = draw.moment(until);
        let id = LeaseId::new(draw.pick(&ids[..few])).expect("none of them is 0");
        let request = match draw.below(100) {
            0..27 => Request::Grant { id: Some(id), ttl: ttl(draw) },
            27..30 => {
                // Few request IDs, so that they are repeated, also by other clients.
                let request = RequestId(id.get().unsigned_abs() % 1_000);
                Request::GrantOnce { request, ttl: ttl(draw) }
            }
            30..58 => Request::Renew { id },
            58..65 => Request::Attach { id, items: items(draw) },
            65..72 => Request::Claim { id, items: items(draw) },
            72..80 => Request::Detach { id, items: items(draw) },
            80..86 => Request::Revoke { id },
            86..92 => Request::Lookup { id },
            92..94 => Request::LeaseOf { item: items(draw).swap_remove(0) },
            94 => Request::TimeToLive { id },
            95 => {
                let after = draw.chance(50).then(|| items(draw).swap_remove(0));
                Request::Items { id, after, limit: draw.below(4) as usize }
            }
            _ => {
                let order = draw.pick(&[LeaseOrder::Id, LeaseOrder::Expiry]);
                let after = (order == LeaseOrder::Id && draw.chance(50)).then(|| {
                    let record = LeaseRecord { id, ttl: Ttl::MAX, remaining: None };
                    Lease { record, expiry: None, items: 0 }
                });
                Request::Leases { order, after, limit: draw.below(20) as usize }
            }
        };
        let member = (elsewhere && draw.chance(40)).then(|| draw.member(members));
        // Renew exactly when the grant's TTL ends.
        let granted = if let Request::Grant { ttl, .. } = &request {
            Some((id, *ttl))
        } else if let Request::GrantOnce { request, ttl } = &request {
            Some((request.lease(), *ttl))
        } else {
            None
        };
        if let Some((id, ttl)) = granted
            && draw.chance(30)
        {
            let end = at.saturating_add(ttl.as_duration());
            let end = end.saturating_sub(Duration::from_millis(u64::from(draw.below(20))));
            if end < until {
                let action = Instruction::Request {
                    request: Request::Renew { id },
                    member,
                    client: client(draw),
                    expected: None,
                    timeout: None,
                    until: None,
                };
                steps.push(step(end, action));
            }
        }
        // A client retries early.
        let again = draw.weighted(&[(360, 1), (24, 2), (12, 3), (1, 60)]);
        for time in 0..again {
            let action = Instruction::Request {
                request: request.clone(),
                member,
                client: client(draw),
                expected: None,
                timeout: None,
                until: None,
            };
            steps.push(step(at + Duration::from_millis(time * 3), action));
        }
    }
    steps
}

/// Draws grants for which the member picks the ID.
pub(in crate::generate) fn without_ids(draw: &mut Draw, until: Duration) -> Vec<ScriptStep> {
    let count = draw.weighted(&[(6, 0_u32), (3, 5), (1, 40)]);
    let grant = |draw: &mut Draw| {
        let request = Request::Grant { id: None, ttl: ttl(draw) };
        let client = Some("dot".to_owned());
        let action = Instruction::Request {
            request,
            member: None,
            client,
            expected: None,
            timeout: None,
            until: None,
        };
        step(draw.moment(until), action)
    };
    (0..count).map(|_| grant(draw)).collect()
}

/// Adds host commands on the leases and items of [`single_requests`]. Each payload is unique or empty.
pub(in crate::generate) fn host_commands(draw: &mut Draw, until: Duration, scenario: &mut Script) {
    let count = draw.weighted(&[(7, 0_u32), (2, 10), (1, 60)]);
    let is_emptied = count > 0 && draw.chance(40);
    let until = if is_emptied { until / 2 } else { until };
    let mut command = |number: u32| {
        let lease = draw.chance(75).then(|| 7 + i64::from(draw.below(4))).and_then(LeaseId::new);
        let payload = if draw.chance(85) { format!("{number} ") } else { String::new() };
        let command = HostCommand { lease, items: items(draw), payload: payload.into() };
        step(draw.moment(until), to_leader(Request::Host(command)))
    };
    scenario.steps.extend((0..count).map(&mut command));
    if is_emptied {
        // A member that is absent then gets a snapshot without host data.
        if scenario.members > 1 {
            let member = draw.member(scenario.members);
            let before = until.saturating_sub(Duration::from_millis(200));
            lag_behind_compaction(draw, scenario, member, before, 720_000);
        }
        let items = ITEMS.map(Item::from).into();
        let nothing = HostCommand { lease: None, items, payload: Vec::new() };
        scenario.steps.push(step(until, to_leader(Request::Host(nothing))));
    }
}

/// A lease with many items, which a client reads page by page during attaches and detaches.
pub(in crate::generate) fn pages(draw: &mut Draw, until: Duration) -> Vec<ScriptStep> {
    if !draw.chance(15) {
        return Vec::new();
    }
    let id = LeaseId::new(800_000).expect("it is not 0");
    let at = draw.moment(until);
    let item = |number: u32| Item::from(format!("page/{number:03}").as_str());
    let count = draw.pick(&[20, 40, 100]);
    let grant = Request::Grant { id: Some(id), ttl: Ttl::from_secs(300) };
    let items = (0..count).map(item).collect();
    let mut steps =
        vec![step(at, to_leader(grant)), step(at, to_leader(Request::Attach { id, items }))];
    for _ in 0..4 + draw.below(12) {
        let some = item(draw.below(count));
        let limit = draw.pick(&[1, 7, 40]);
        let request = match draw.below(5) {
            0 => Request::Detach { id, items: vec![some] },
            1 => Request::Attach { id, items: vec![some] },
            2 => Request::Items { id, after: None, limit },
            _ => Request::Items { id, after: Some(some), limit },
        };
        steps.push(step(at + draw.span_ms(0, 5_000), to_leader(request)));
    }
    steps
}

/// Leases that are granted, renewed and due at the same times.
pub(in crate::generate) fn ties(draw: &mut Draw, until: Duration) -> Vec<ScriptStep> {
    if !draw.chance(15) {
        return Vec::new();
    }
    let first = 300_000;
    let count = 2 + i64::from(draw.below(12));
    let at = draw.moment(until);
    let ttl = Ttl::from_secs(1 + u64::from(draw.below(5)));
    let again = at + ttl.as_duration() * draw.below(100) / 100;
    let renewed = draw.chance(60);
    let mut steps = Vec::new();
    for id in (first..first + count).filter_map(LeaseId::new) {
        steps.push(step(at, to_leader(Request::Grant { id: Some(id), ttl })));
        if renewed && again < until {
            steps.push(step(again, to_leader(Request::Renew { id })));
        }
    }
    steps
}

/// Adds renews just before a process is paused. Clients rely on their responses during the pause.
pub(in crate::generate) fn before_pauses(draw: &mut Draw, scenario: &mut Script) {
    let pauses = |step: &ScriptStep| matches!(step.action, Instruction::Fault(Fault::Pause { .. }));
    let pauses: Vec<_> = scenario.steps.iter().filter(|step| pauses(step)).collect();
    let granted = |step: &ScriptStep| match &step.action {
        Instruction::Request { request: Request::Grant { id, .. }, .. } => *id,
        Instruction::Request { .. }
        | Instruction::Fault(_)
        | Instruction::Operation(_)
        | Instruction::Inject(_) => None,
    };
    let mut renews = Vec::new();
    for pause in pauses {
        let before = scenario.steps.iter().filter(|step| step.at < pause.at);
        let leases: Vec<_> = before.filter_map(granted).collect();
        if !leases.is_empty() && draw.chance(50) {
            let at = pause.at.saturating_sub(Duration::from_millis(draw.below(500).into()));
            renews.push(step(at, to_leader(Request::Renew { id: draw.pick(&leases) })));
        }
    }
    scenario.steps.extend(renews);
}

/// Adds requests that a starved engine handles late: renews just before the deadline, and renews queued behind a revoke
/// that is itself queued behind a command of many chunks.
pub(in crate::generate) fn in_starvation(draw: &mut Draw, scenario: &mut Script) {
    let starves = |step: &ScriptStep| match &step.action {
        Instruction::Fault(Fault::Starve { span: Some(Span(span)), .. }) => Some((step.at, *span)),
        Instruction::Fault(_)
        | Instruction::Request { .. }
        | Instruction::Operation(_)
        | Instruction::Inject(_) => None,
    };
    let mut starved: Vec<_> = scenario.steps.iter().filter_map(starves).collect();
    starved.dedup();
    let mut steps = Vec::new();
    for (number, (start, span)) in (0..).zip(starved) {
        let id = |lease: i64| LeaseId::new(600_000 + 10 * number + lease).expect("it is not 0");
        let ttl = Ttl::from_secs(1 + u64::from(draw.below(4)));
        let leases = 2 + i64::from(draw.below(4));
        let due = start + draw.moment(span);
        let granted = due.saturating_sub(ttl.as_duration());
        for id in (0..leases).map(id) {
            steps.push(step(granted, to_leader(Request::Grant { id: Some(id), ttl })));
            let renews = (0..6).map(|_| due + draw.span_ms(0, 400));
            steps.extend(renews.map(|at| step(at, to_leader(Request::Renew { id }))));
        }
        let [owner, revoked] = [8, 9].map(id);
        let ttl = Ttl::from_secs(60);
        for id in [owner, revoked] {
            steps.push(step(granted.min(start), to_leader(Request::Grant { id: Some(id), ttl })));
        }
        let at = start + draw.moment(span);
        let items =
            (0..12).map(|item| format!("starved/{number}/{item:02}").as_str().into()).collect();
        steps.push(step(at, to_leader(Request::Attach { id: owner, items })));
        steps.push(step(at, to_leader(Request::Revoke { id: revoked })));
        let renews = (0..6).map(|_| at + draw.span_ms(0, 1_000));
        steps.extend(renews.map(|at| step(at, to_leader(Request::Renew { id: revoked }))));
    }
    scenario.steps.extend(steps);
}

/// Gives items long keys with a common prefix.
#[expect(clippy::wildcard_enum_match_arm, reason = "few kinds matter here")]
pub(in crate::generate) fn long_keys(draw: &mut Draw, scenario: &mut Script) {
    let is_large = |step: &ScriptStep| matches!(&step.action, Instruction::Request { request: Request::Attach { items, .. }, .. } if items.len() > 4);
    let few = scenario.steps.len() < 100 && !scenario.steps.iter().any(is_large);
    let length = draw.weighted(&[(87, 0_u32), (12, 300), (1, if few { 60_000 } else { 3_000 })]);
    if length == 0 {
        return;
    }
    let prefix = "k".repeat(length as usize);
    let longer = |item: &mut Item| {
        let key = String::from_utf8_lossy(item.key()).into_owned();
        *item = format!("{prefix}{key}").as_str().into();
    };
    for step in &mut scenario.steps {
        let Instruction::Request { request, .. } = &mut step.action else { continue };
        match request {
            Request::Attach { items, .. }
            | Request::Detach { items, .. }
            | Request::Claim { items, .. }
            | Request::Host(HostCommand { items, .. }) => items.iter_mut().for_each(longer),
            Request::Items { after: Some(item), .. } | Request::LeaseOf { item } => longer(item),
            _ => {}
        }
    }
}

/// Makes a client send an empty key.
pub(in crate::generate) fn empty_keys(draw: &mut Draw, scenario: &mut Script) {
    if !draw.chance(20) {
        return;
    }
    for step in &mut scenario.steps {
        if let Instruction::Request { request, .. } = &mut step.action
            && let Request::Attach { items, .. } | Request::Claim { items, .. } = request
            && draw.chance(10)
        {
            items[0] = "".into();
        }
    }
}

/// Shuffles the items of requests, and duplicates some.
pub(in crate::generate) fn shuffle_items(draw: &mut Draw, scenario: &mut Script) {
    if !draw.chance(25) {
        return;
    }
    for step in &mut scenario.steps {
        if let Instruction::Request { request, .. } = &mut step.action
            && let Request::Attach { items, .. }
            | Request::Claim { items, .. }
            | Request::Detach { items, .. }
            | Request::Host(HostCommand { items, .. }) = request
            && let Some(first) = items.first().cloned()
        {
            items.extend(draw.chance(20).then_some(first));
            let begin = draw.below(3) as usize % items.len();
            items.rotate_left(begin);
        }
    }
}

/// One command takes items from two leases, and a client immediately reads what each has left.
pub(in crate::generate) fn moves(draw: &mut Draw, until: Duration) -> Vec<ScriptStep> {
    if !draw.chance(10) {
        return Vec::new();
    }
    let leases = [900_000, 900_001, 900_002].map(|id| LeaseId::new(id).expect("it is not 0"));
    let items: [Item; 2] = ["move/a".into(), "move/b".into()];
    let start = draw.moment(until / 2);
    let grant =
        |id| step(start, to_leader(Request::Grant { id: Some(id), ttl: Ttl::from_secs(300) }));
    let mut steps = leases.map(grant).to_vec();
    for _ in 0..2 + draw.below(6) {
        let at = start + Duration::from_secs(1) + draw.moment(until / 2);
        for (id, item) in leases.into_iter().zip(&items) {
            steps.push(step(at, to_leader(Request::Attach { id, items: vec![item.clone()] })));
        }
        let at = at + Duration::from_millis(300);
        steps.push(step(at, to_leader(Request::Attach { id: leases[2], items: items.to_vec() })));
        for _ in 0..6 {
            let id = leases[draw.below(2) as usize];
            let items = Request::Items { id, after: None, limit: 10 };
            steps.push(step(at + draw.span_ms(0, 80), to_leader(items)));
        }
    }
    steps
}

/// A lease grows past 32 items, the size at which the core moves them into a tree. It then loses some, and ends.
pub(in crate::generate) fn large_lease(draw: &mut Draw, until: Duration) -> Vec<ScriptStep> {
    if !draw.chance(6) {
        return Vec::new();
    }
    let id = LeaseId::new(910_000).expect("it is not 0");
    let count = 33 + draw.below(16);
    let item = |number| Item::from(format!("tree/{number:02}"));
    let mut at = draw.moment(until / 2);
    let ttl = draw.span(3, 8).into();
    let mut steps = vec![step(at, to_leader(Request::Grant { id: Some(id), ttl }))];
    at += Duration::from_millis(500);
    steps.push(step(at, to_leader(Request::Attach { id, items: (0..count).map(item).collect() })));
    for _ in 0..2 + draw.below(6) {
        let first = draw.below(count);
        let items = (first..=first + draw.below(24)).map(item).collect();
        let request = match draw.below(6) {
            0..3 => Request::Detach { id, items },
            3 => Request::Claim { id, items },
            4 => Request::Items { id, after: Some(item(first)), limit: 8 },
            _ => Request::Revoke { id },
        };
        at += draw.span_ms(1, 400);
        steps.push(step(at, to_leader(request)));
    }
    steps
}

fn items(draw: &mut Draw) -> Vec<Item> {
    let count = 1 + draw.below(3);
    let items = (0..count).map(|_| draw.pick(&ITEMS).into());
    std::collections::BTreeSet::<Item>::from_iter(items).into_iter().collect()
}

/// Expires enough leases to fill the buffer of a stalled subscriber. A second subscriber may keep
/// reading.
pub(in crate::generate) fn watched(draw: &mut Draw, scenario: &mut Script, until: Duration) {
    let watched =
        |step: &ScriptStep| matches!(step.action, Instruction::Fault(Fault::Subscribe { .. }));
    let Some(start) = scenario.steps.iter().find(|step| watched(step)).map(|step| step.at) else {
        return;
    };
    scenario.herds.push(Herd {
        name: "watched".to_owned(),
        leases: 30 + draw.below(60),
        first_lease: LeaseId::new(200_000).expect("it is not 0"),
        ttl: draw.span_ms(500, 3_000).into(),
        start,
        over: draw.span(2, 10).min(until.saturating_sub(start)),
        renew_every: None,
        until: None,
        items: 0,
        timeout: None,
        keep_alive: false,
        drift_ppm: None,
        policy: Policy::Plain,
        has_one_endpoint: false,
    });
    if draw.chance(50) {
        let steps = scenario.steps.iter().filter(|step| watched(step)).cloned();
        let mut readers: Vec<ScriptStep> = steps.collect();
        for reader in &mut readers {
            reader.at += draw.span_ms(0, 3_000);
            if let Instruction::Fault(Fault::Subscribe { span, then, .. }) = &mut reader.action {
                *span = Some(Span(Duration::from_millis(1)));
                *then = Then::Read;
            }
        }
        scenario.steps.extend(readers);
        scenario.steps.sort_by_key(|step| step.at);
    }
}

/// Gives timeouts to some client groups and single requests.
pub(in crate::generate) fn timeouts(draw: &mut Draw, scenario: &mut Script) {
    for herd in &mut scenario.herds {
        // The timeout ranges from less than a round trip of the log to practically unlimited.
        let own = [
            (6, None),
            (1, Some(Duration::from_millis(100))),
            (2, Some(draw.span_ms(200, 8_000))),
            (1, Some(Duration::from_secs(3_600))),
        ];
        herd.timeout = draw.weighted(&own);
    }
    let share = draw.weighted(&[(5, 0_u32), (3, 30), (2, 100)]);
    for step in &mut scenario.steps {
        let Instruction::Request { request, timeout, .. } = &mut step.action else {
            continue;
        };
        let of_handle = matches!(request, Request::Promote | Request::Demote);
        if !of_handle && draw.chance(share) {
            *timeout = Some(draw.span_ms(500, 8_000));
        }
    }
}

/// Gives keep-alive guards to some client groups that renew, each group with its own clock drift.
pub(in crate::generate) fn guards(draw: &mut Draw, scenario: &mut Script) {
    let bound_ppm = scenario.clocks.bound_ppm;
    let mut revokes = Vec::new();
    for herd in &mut scenario.herds {
        let keeps = draw.chance(35);
        let drift_ppm = draw.chance(60).then(|| draw.rate(bound_ppm));
        if keeps && herd.renew_every.is_some() && herd.leases <= MAX_GUARDS {
            herd.renew_every = None;
            herd.keep_alive = true;
            herd.drift_ppm = drift_ppm;
            // A client revokes a lease that a guard keeps alive.
            let id = LeaseId::new(herd.first_lease.get() + i64::from(draw.below(herd.leases)));
            let at = herd.start + herd.over + draw.span_ms(0, 10_000);
            if draw.chance(50) {
                revokes.extend(id.map(|id| step(at, to_leader(Request::Revoke { id }))));
            }
        }
    }
    scenario.steps.extend(revokes);
    scenario.steps.sort_by_key(|step| step.at);
}

/// Stalls a commit of the first leader for seconds while guards renew, which other faults rarely
/// do.
pub(in crate::generate) fn stall_under_guards(
    draw: &mut Draw,
    scenario: &mut Script,
    until: Duration,
) {
    let guarded = scenario.herds.iter().find(|herd| herd.keep_alive);
    let Some(at) = guarded.map(|herd| herd.start + herd.over).filter(|at| *at < until) else {
        return;
    };
    if !scenario.is_calm() && draw.chance(20) {
        let by = Span(draw.span_ms(1_000, 3_000));
        let span = Some(Span(Duration::from_secs(1)));
        let stall = Instruction::Fault(Fault::SlowDisk { member: MemberId(1), by, span });
        let write = to_leader(Request::Grant { id: None, ttl: Ttl::from_secs(5) });
        scenario.steps.extend([step(at, stall), step(at, write)]);
        scenario.steps.sort_by_key(|step| step.at);
    }
}

/// Raises the revoke rate so that all leases of the client groups can end within seconds. A longer
/// backlog shows nothing new, and the audit would wait for it.
pub(in crate::generate) fn bound_backlog(scenario: &mut Script) {
    let leases: u32 = scenario.herds.iter().map(|herd| herd.leases).sum();
    let Some(least) = NonZeroU32::new(leases / 20) else { return };
    let Configs { all, own } = &mut scenario.config;
    for config in own.values_mut().chain([all]) {
        config.revoke_rate = config.revoke_rate.max(least);
    }
}

/// Client groups, with one lease per client. They start in the first half, and some stay to the
/// end.
pub(in crate::generate) fn herds(draw: &mut Draw, until: Duration) -> Vec<Herd> {
    let mut herds = Vec::new();
    let count = draw.weighted(&[(4, 0_usize), (4, 1), (2, 2)]);
    for name in ["herd", "flock"].into_iter().take(count) {
        let leases = draw.weighted(&[
            (1_000, 5_u32),
            (800, 40),
            (240, 200),
            (60, 1_000),
            (8, 5_000),
            (1, 20_000),
        ]);
        let leases = 1 + draw.below(leases);
        let ttl = Ttl::from_millis(draw.pick(&[1_000, 2_000, 5_000, 10_000, 40_000]));
        let start = draw.moment(until / 2);
        let over = draw.span_ms(1, 10_000).min(until.saturating_sub(start));
        // The renew interval ranges from ample, through just in time, to too late.
        let share = u32::from(draw.weighted(&[(5, 33_u8), (3, 50), (2, 90), (1, 99), (1, 110)]));
        let every = ttl.as_duration() * share / 100;
        let renews = draw.chance(75) || leases > 1_000;
        let leave = draw.chance(60).then(|| (start + over + draw.span(1, 60)).min(until));
        herds.push(Herd {
            name: name.to_owned(),
            leases,
            first_lease: LeaseId::new(if name == "herd" { 1_000 } else { 100_000 })
                .expect("it is not 0"),
            ttl,
            start,
            over,
            renew_every: renews.then_some(every),
            until: leave,
            items: draw.below(3),
            timeout: None,
            keep_alive: false,
            drift_ppm: None,
            policy: Policy::Plain,
            has_one_endpoint: false,
        });
    }
    herds
}

/// Ends each client group after this many renews: with a thousand leases, a few seconds show as
/// much as minutes.
pub(in crate::generate) fn limit_renews(scenario: &mut Script, renews: u32) {
    let Configs { all, own } = &scenario.config;
    let checkpoints = own.values().chain([all]).map(|config| config.checkpoint_interval).min();
    for herd in &mut scenario.herds {
        let Some(every) = herd.renew_every else { continue };
        let busy = checkpoints.map_or(every, |interval| interval.min(every));
        let stay = (busy * (renews / herd.leases)).max(every * 2);
        let leave = herd.until.unwrap_or(scenario.duration).min(herd.start + herd.over + stay);
        herd.until = Some(leave).filter(|leave| *leave < scenario.duration);
    }
}

/// The items of single requests.
const ITEMS: [&str; 4] = ["a", "b", "c", "d"];

/// The largest client group that gets keep-alive guards. Each guard costs two tasks.
const MAX_GUARDS: u32 = 200;

/// Draws a TTL from 250 ms to years, or the maximum TTL.
fn ttl(draw: &mut Draw) -> Ttl {
    match draw.below(20) {
        0 => Ttl::MAX,
        1 => Ttl::from_secs(3_600 * u64::from(1 + draw.below(40_000))),
        2 => Ttl::from_millis(250),
        _ => draw.span_ms(250, 40_000).into(),
    }
}
