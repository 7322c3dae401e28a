//! Faults that apply both to the built-in clients and to a user's clients.

use std::time::Duration;

use super::draw::Draw;
use super::raft::has_remote_clients;
use super::{recipe_steps, step};
use crate::scenario::client_fault::{ClientAction, ClientFault, ClientWindow};
use crate::scenario::recipe::CLIENTS;
use crate::scenario::{Ending, Fault, Instruction, PartName, Script, ScriptStep, Span};

/// Adds the built-in clients to some generated scenarios. They need the production driver's handle.
pub(crate) fn add_recipes(scenario: &mut Script, clients: &[String]) {
    let draw = &mut Draw::stream(scenario.seed, "recipes");
    if let Some(Ending { at, .. }) = scenario.ending
        && scenario.host == PartName::DRIVER
        && at <= Duration::from_secs(30)
        && (has_remote_clients(scenario) || draw.chance(6))
    {
        let recipes = recipe_steps(scenario, Duration::ZERO);
        scenario.steps.extend(client_faults(draw, clients, at));
        scenario.steps.extend(delayed_awaits(draw, &recipes));
        scenario.steps.extend(quotas(draw, &recipes));
        scenario.steps.extend(single_cut_offs(draw, clients, scenario.members, at));
        scenario.steps.extend(recipes);
        scenario.steps.sort_by_key(|step| step.at);
    }
}

/// Gives a scenario the built-in clients, and many faults of one kind.
pub(super) fn add_focused_recipes(draw: &mut Draw, scenario: &mut Script) {
    use ClientAction::{CutOff, Delay, Disconnect, HalfOpen, Pause, Quota, Stall};
    use ClientWindow::{Await, Request};
    let recipes = recipe_steps(scenario, Duration::ZERO);
    // Each row has the action, its window with a bound on the skips, the number of faults, and their shortest and
    // longest duration in milliseconds.
    let (action, on, count, (shortest, longest)) = draw.weighted(&[
        // A request that outlasts its timeout is sent again, and its first copy still arrives.
        (5, (Delay, Some((Request, 4)), 4, (2_500, 3_500))),
        (2, (Delay, Some((Request, 6)), 16, (20, 500))),
        (2, (Stall, Some((Await, 60)), 16, (20, 500))),
        (3, (Quota, Some((Request, 3)), 24, (20, 80))),
        (3, (Disconnect, None, 10, (20, 500))),
        (1, (HalfOpen, None, 3, (20, 500))),
        (1, (CutOff, None, 4, (100, 3_000))),
        (1, (Pause, Some((Await, 60)), 4, (100, 4_000))),
    ]);
    for _ in 0..count {
        let client = on.is_none().then(|| draw.pick(&CLIENTS).to_owned());
        let fault = ClientFault {
            on: on.map(|(window, _)| window),
            skip: on.map(|(_, most)| draw.below(most)),
            ..ClientFault::new(action, Span(draw.span_ms(shortest, longest)), client)
        };
        scenario.steps.push(client_step(draw.pick(&recipes).at, &fault));
    }
    scenario.steps.extend(recipes);
}

pub(super) fn client_faults(
    draw: &mut Draw,
    clients: &[String],
    until: Duration,
) -> Vec<ScriptStep> {
    use ClientAction::{CutOff, Delay, Kill, Overtake, Pause};
    use ClientWindow::{Acquire, Call, Check, Renew, Request};
    let longest = longest_fault_ms(until);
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
        let at = if draw.chance(15) { Duration::ZERO } else { draw.moment(until) };
        client_step(
            at,
            &ClientFault { on, holder, skip, ..ClientFault::new(action, lasts, client) },
        )
    };
    (0..count).map(fault).collect()
}

/// Draws faults that cut a client off from one member, which the others may still name as their leader.
pub(super) fn single_cut_offs(
    draw: &mut Draw,
    clients: &[String],
    members: u8,
    until: Duration,
) -> Vec<ScriptStep> {
    let count = draw.pick(&[0, 0, 1, 3]);
    let fault = |_| {
        let action = ClientAction::CutOff;
        let from = Some(draw.member(members));
        let lasts = Span(draw.span_ms(100, longest_fault_ms(until)));
        let client = draw.chance(50).then(|| draw.pick(clients));
        let fault = ClientFault { from, ..ClientFault::new(action, lasts, client) };
        client_step(draw.moment(until), &fault)
    };
    (0..count).map(fault).collect()
}

/// Draws faults that hit two or three clients at about the same time, whether they hold a lock or not. With `common`,
/// all get that fault at once.
pub(super) fn correlated(
    draw: &mut Draw,
    clients: &[String],
    until: Duration,
    common: Option<ClientAction>,
) -> Vec<ScriptStep> {
    use ClientAction::{CutOff, Disconnect, Kill, Pause};
    let start = draw.moment(until);
    let mut left = clients.to_vec();
    let longest = longest_fault_ms(until);
    let count = left.len().min(draw.pick(&[2, 2, 3]));
    let fault = |_| {
        let client = draw.pick(&left);
        left.retain(|other| *other != client);
        let own = draw.weighted(&[(3, Kill), (3, Disconnect), (2, Pause), (1, CutOff)]);
        let delay = if common.is_some() { Duration::ZERO } else { draw.span_ms(1, 2_000) };
        let lasts = Span(draw.span_ms(longest / 2, longest));
        let fault = ClientFault::new(common.unwrap_or(own), lasts, Some(client));
        client_step((start + delay).min(until), &fault)
    };
    (0..count).map(fault).collect()
}

/// Draws faults at any `await` of any task, or at any request, soon after an operation begins.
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
        let fault = ClientFault {
            on: Some(on),
            skip: Some(draw.below(skip)),
            ..ClientFault::new(action, Span(lasts), None)
        };
        client_step(draw.pick(recipes).at, &fault)
    };
    (0..count).map(fault).collect()
}

/// Draws faults that exhaust the quota between any two requests of an operation.
fn quotas(draw: &mut Draw, recipes: &[ScriptStep]) -> Vec<ScriptStep> {
    let count = draw.pick(&[0, 0, 3, 6]).min(recipes.len());
    let fault = |_| {
        let fault = ClientFault {
            on: Some(ClientWindow::Request),
            skip: Some(draw.below(4)),
            ..ClientFault::new(ClientAction::Quota, Span(draw.span_ms(20, 3_000)), None)
        };
        client_step(draw.pick(recipes).at, &fault)
    };
    (0..count).map(fault).collect()
}

pub(super) fn client_step(at: Duration, fault: &ClientFault) -> ScriptStep {
    step(at, Instruction::Fault(Fault::Client(fault.clone())))
}

/// Returns the longest duration of a fault, in milliseconds, if the faults end by `until`.
pub(super) fn longest_fault_ms(until: Duration) -> u32 {
    u32::try_from(until.as_millis() / 2).unwrap_or(u32::MAX / 2).max(100)
}
