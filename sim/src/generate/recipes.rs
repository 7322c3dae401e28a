//! Operations of the built-in clients, from the whole API of locks, elections and watches.

use std::time::Duration;

use super::draw::Draw;
use super::step;
use crate::scenario::operation::{Activity, Workload};
use crate::scenario::recipe::{CLIENTS, Op, Recipe, Release};
use crate::scenario::{Script, ScriptStep, Span};

/// Returns the operations of [`draw_recipes`] as `recipe` steps.
pub(crate) fn recipe_steps(scenario: &Script, from: Duration) -> Vec<ScriptStep> {
    let to_step = |(at, recipe)| step(at, Activity::Client(Workload::Recipe(recipe)).once());
    draw_recipes(scenario, from).into_iter().map(to_step).collect()
}

/// A seed's operations from a given time until the faults end, in order.
pub(crate) fn draw_recipes(scenario: &Script, from: Duration) -> Vec<(Duration, Recipe)> {
    let draw = &mut Draw::stream(scenario.seed, "recipe-operations");
    let until = scenario.recipes_end();
    let mut all = Vec::new();
    let lasting = Some(Span(until.saturating_sub(from)));
    // Requests redirect a client to the leader. A client that sends none can keep its watches at a follower.
    let (clients, watchers) = CLIENTS.split_at(CLIENTS.len() - usize::from(draw.chance(50)));
    for &client in watchers {
        for name in [None, watched(draw, Op::WatchPrefix)] {
            let client = Some(client.to_owned());
            let recipe =
                Recipe { op: Op::WatchPrefix, client, name, hold: lasting, ..Recipe::default() };
            all.push((from + draw.span_ms(1, 2_000), recipe));
        }
    }
    for &client in clients {
        let of = |op| Recipe { op, client: Some(client.to_owned()), ..Recipe::default() };
        let start = from + draw.span_ms(1, 200);
        all.push((start, Recipe { ttl: Some(Span(draw.span(3, 12))), ..of(Op::Open) }));
        for (percent, op) in [(50, Op::Observe), (70, Op::WatchPrefix), (30, Op::Watch)] {
            if draw.chance(percent) {
                let recipe = Recipe { hold: lasting, name: watched(draw, op), ..of(op) };
                all.push((start + draw.span_ms(1, 4_000), recipe));
            }
        }
    }
    // Each seed has its own mix, because operations that end sessions hide the items that a session has leaked.
    let mix = Mix {
        clients,
        elections: draw.pick(&[10, 40, 80]),
        cancels: draw.pick(&[0, 15, 40]),
        ends_sessions: draw.pick(&[0, 0, 1, 2]),
    };
    let mut at = from + draw.span_ms(100, 500);
    while at < until && all.len() < MAX_OPERATIONS {
        // Calls race only if they come within a commit or two of each other.
        let is_election = draw.chance(mix.elections);
        let spread = draw.pick(&[2, 20, 300]);
        let name = draw.weighted(&[(16, None), (1, Some("y")), (1, Some("x/ticket"))]);
        for _ in 0..=draw.below(4) {
            let offset = Duration::from_millis(draw.below(spread).into());
            all.push((at + offset, operation(draw, &mix, is_election, name)));
        }
        at += draw.span_ms(300, 2_400);
    }
    all.retain(|(at, _)| *at < until);
    all.sort_by_key(|(at, _)| *at);
    all
}

struct Mix {
    clients: &'static [&'static str],
    /// The percentage of bursts that use elections instead of locks.
    elections: u32,
    /// The percentage of operations that are cancelled.
    cancels: u32,
    /// The weight of the operations that end a session.
    ends_sessions: u32,
}

fn operation(draw: &mut Draw, mix: &Mix, is_election: bool, name: Option<&str>) -> Recipe {
    let ends = mix.ends_sessions;
    let elects = u32::from(is_election);
    let op = draw.weighted(&[
        (36 * (1 - elects), Op::Lock),
        (18 * (1 - elects), Op::TryLock),
        (34 * elects, Op::Campaign),
        (14 * elects, Op::Leader),
        (6 * elects, Op::Observe),
        (2, Op::Watch),
        (3, Op::WatchPrefix),
        (2, Op::Evict),
        (2 * ends, Op::Open),
        (2 * ends, Op::Close),
        (ends, Op::Stop),
    ]);
    let mut recipe =
        Recipe { op, client: Some(draw.pick(mix.clients).to_owned()), ..Recipe::default() };
    let contends = matches!(op, Op::Lock | Op::TryLock | Op::Campaign);
    let follows = matches!(op, Op::Observe | Op::Watch | Op::WatchPrefix);
    if contends || matches!(op, Op::Leader | Op::Observe) {
        recipe.name = name.map(str::to_owned);
        recipe.name_bytes = draw.chance(2).then(|| draw.pick(&[0, 1_024, 1_025]));
    } else {
        recipe.name = watched(draw, op);
    }
    if !matches!(op, Op::Evict | Op::Stop) && draw.chance(mix.cancels) {
        if draw.chance(50) {
            recipe.cancel = Some(Span(draw.span_ms(1, 1_000)));
        } else {
            let awaits = if contends { 14 } else { 3 };
            recipe.cancel_at = u16::try_from(draw.below(awaits)).ok();
        }
    }
    if contends {
        let hold = draw.chance(80).then(|| draw.span_ms(10, 1_500));
        recipe.hold = Some(Span(hold.unwrap_or_default()));
        recipe.release = draw.weighted(&[
            (20, None),
            (14, Some(Release::Drop)),
            (4, Some(Release::Cancel)),
            (2, Some(Release::Evict)),
            (ends, Some(Release::Close)),
            (ends, Some(Release::Revoke)),
        ]);
    }
    if follows {
        recipe.hold = Some(Span(draw.span_ms(50, 6_000)));
        recipe.interrupt = draw.chance(40).then(|| Span(draw.span_ms(1, 100)));
    }
    if op == Op::Campaign {
        recipe.observe = draw.chance(40).then_some(true);
        recipe.value_bytes = draw.chance(5).then(|| draw.pick(&[0, 16_384, 16_385]));
    }
    if op == Op::Open {
        let too_long = Duration::from_secs(10_000_000_000);
        recipe.ttl = Some(Span(if draw.chance(15) { too_long } else { draw.span(2, 12) }));
    }
    recipe
}

/// Draws the key or prefix to watch, with or without the ordered index. Other clients use the item `a`.
fn watched(draw: &mut Draw, op: Op) -> Option<String> {
    let queues = [Some("lessor.queue/"), Some("lessor.queue/lock/")];
    let name = if op == Op::WatchPrefix {
        draw.weighted(&[(5, None), (2, Some("a")), (2, queues[0]), (1, queues[1])])
    } else {
        (op == Op::Watch).then_some("a")
    };
    name.map(str::to_owned)
}

/// Bounds the backlog that an outage leaves.
const MAX_OPERATIONS: usize = 80;
