//! Faults of an application's clients, and whole scenarios for a user's application.

use std::time::Duration;

use lessor::MemberId;

use super::draw::Draw;
use super::faults::Limits;
use super::{inject, recipe_steps, step};
use crate::scenario::client_fault::{ClientAction, ClientFault, ClientWindow};
use crate::scenario::{Ending, FaultKind, PartName, Script, ScriptStep, Span};

/// Gives some generated scenarios the built-in clients, which need the product's handle.
pub(crate) fn add_recipes(scenario: &mut Script, clients: &[String]) {
    let draw = &mut Draw::stream(scenario.seed, "recipes");
    if let Some(Ending { at, .. }) = scenario.ending
        && scenario.host == PartName::DRIVER
        && at <= Duration::from_secs(30)
        && draw.chance(10)
    {
        let recipes = recipe_steps(scenario, Duration::ZERO);
        scenario.steps.extend(client_faults(draw, clients, at));
        scenario.steps.extend(delayed_awaits(draw, &recipes));
        scenario.steps.extend(recipes);
        scenario.steps.sort_by_key(|step| step.at);
    }
}

/// Adds faults to the first two thirds of an empty scenario. All are within what the engine tolerates: no lost disk,
/// no restore, no clock step. Most seeds use the modelled log, which is several times cheaper.
pub(crate) fn for_application(empty: &Script, seed: u64, clients: &[String]) -> Script {
    use FaultKind::{Block, Crash, Delay, Isolate, Kill, Noise, Partition, Pause, SlowDisk, Stop};
    let draw = &mut Draw::stream(seed, "application");
    let until = Duration::from_secs(empty.duration.as_secs() * 2 / 3);
    let mut scenario = Script {
        name: format!("seed-{seed}"),
        seed,
        may_miss: true,
        forwards: empty.members > 1,
        ending: Some(Ending { at: until, core: Vec::new() }),
        steps: client_faults(draw, clients, until),
        ..empty.clone()
    };
    scenario.clocks.bound_ppm = 200;
    scenario.network.latency = draw.span_ms(1, 10);
    scenario.upkeep.election_timeout = Some(Duration::from_secs(1));
    scenario.upkeep.compact_every = draw.chance(30).then_some(5);
    let limits = Limits { members: empty.members, until, operations: 3 };
    for _ in 0..draw.below(5) {
        let kind = draw
            .pick(&[Crash, Kill, Stop, Pause, SlowDisk, Isolate, Partition, Block, Delay, Noise]);
        if empty.members > 1 || !kind.is_link_fault() {
            kind.inject(draw, &limits, &mut scenario.steps);
        }
    }
    scenario.steps.sort_by_key(|step| step.at);
    match empty.members {
        1 => scenario.on_log(PartName::LOCAL),
        // The modelled log cannot make a snapshot of an application's tables.
        _ if seed % 10 == 9 || empty.store == PartName::APPLICATION => {
            scenario.on_log(PartName::RAFT)
        }
        _ => scenario,
    }
}

fn client_faults(draw: &mut Draw, clients: &[String], until: Duration) -> Vec<ScriptStep> {
    use ClientAction::{CutOff, Delay, Kill, Overtake, Pause};
    use ClientWindow::{Acquire, Call, Check, Renew, Request};
    let longest = u32::try_from(until.as_millis() / 2).unwrap_or(u32::MAX / 2).max(100);
    let count = draw.below(7);
    let fault = |_| {
        let windows = [(2, Acquire), (2, Check), (4, Call), (3, Renew), (2, Request)];
        let on = draw.chance(85).then(|| draw.weighted(&windows));
        let overtakes = if on == Some(Call) { 3 } else { 0 };
        let action =
            draw.weighted(&[(3, Pause), (1, Kill), (1, CutOff), (1, Delay), (overtakes, Overtake)]);
        // The TTL is not known here, and most bugs need a fault that outlasts it.
        let shortest = draw.pick(&[100, longest / 2, longest / 2]);
        let lasts = Span(draw.span_ms(shortest, longest));
        let client = draw.chance(if on.is_some() { 10 } else { 60 }).then(|| draw.pick(clients));
        let holder = (on.is_some() && client.is_none() && draw.chance(60)).then_some(true);
        let skip = on.and(draw.pick(&[None, None, None, Some(1), Some(1), Some(2), Some(3)]));
        let parameters =
            toml::Table::try_from(ClientFault { action, lasts, client, on, holder, skip });
        let at = if draw.chance(15) { Duration::ZERO } else { draw.moment(until) };
        step(at, inject("client", MemberId(1), None, parameters.expect("it is a struct")))
    };
    (0..count).map(fault).collect()
}

/// Faults at any `await` of any task, or at any request, soon after an operation begins.
fn delayed_awaits(draw: &mut Draw, recipes: &[ScriptStep]) -> Vec<ScriptStep> {
    use ClientAction::{Delay, Kill, Pause, Stall};
    let count = draw.pick(&[0, 4, 8, 16]).min(recipes.len());
    let fault = |_| {
        let action = draw.weighted(&[(10, Stall), (10, Delay), (2, Pause), (1, Kill)]);
        let (on, skip) =
            if action == Delay { (ClientWindow::Request, 6) } else { (ClientWindow::Await, 60) };
        // A request that outlasts its timeout is sent again, and its first copy still arrives.
        let is_long = draw.chance(if action == Delay { 40 } else { 10 });
        let lasts = if is_long { draw.span_ms(2_500, 4_900) } else { draw.span_ms(20, 1_000) };
        let parameters = toml::Table::try_from(ClientFault {
            action,
            lasts: Span(lasts),
            client: None,
            on: Some(on),
            holder: None,
            skip: Some(draw.below(skip)),
        });
        let action = inject("client", MemberId(1), None, parameters.expect("it is a struct"));
        step(draw.pick(recipes).at, action)
    };
    (0..count).map(fault).collect()
}
