//! Estimates the work of a scenario, so that one that would exhaust memory or never end is refused before it runs.

use std::time::Duration;

use lessor::Request;

use super::operation::Workload;
use super::{Fault, Instruction, PartName, Policy, Script, ScriptStep};

/// The most work of one run. The unit is a renew.
const BUDGET: f64 = 1e8;
/// The work for a lease or an item, which each member of the default cluster keeps in memory.
const STORED: f64 = 25.0;
/// A key of this length costs as much as another item.
const KEY_BYTES: f64 = 256.0;
const CHECKPOINT: f64 = 10.0;
const NEW_STORE: f64 = 1_000.0;
/// How often a client tries a cluster that is down.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// Refuses a scenario whose most laborious draw exceeds the budget. The error names the largest part.
pub(crate) fn check(lowest: &Script) -> Result<(), String> {
    let highest = lowest.highest();
    let min_ttl = lowest.config.slowest().min_ttl.as_duration();
    let interval = lowest.config.all.checkpoint_interval;
    let stored = STORED * f64::from(lowest.members.max(3)) / 3.0;
    let retries = rounds(outage(highest), RETRY_INTERVAL);
    let herds = lowest.herds.iter().zip(&highest.herds).map(|(herd, longest)| {
        let name_bytes = u32::try_from(herd.name.len()).unwrap_or(u32::MAX);
        let items = f64::from(herd.items) * (1.0 + f64::from(name_bytes) / KEY_BYTES);
        let time = longest.until.unwrap_or(highest.duration).saturating_sub(herd.start);
        let renews = if herd.renews() { rounds(time, herd.renew_interval(min_ttl)) } else { 0.0 };
        let writes = if herd.policy == Policy::Writes { items } else { 0.0 };
        let ttl = longest.ttl.as_duration();
        let life = if herd.renews() { time } else { time.min(ttl) };
        let is_checkpointed =
            ttl > interval && (!herd.renews() || longest.renew_interval(min_ttl) > interval);
        let checkpoints = if is_checkpointed { rounds(life, interval) } else { 0.0 };
        let retries = if herd.renews() { retries } else { 0.0 };
        let of_lease =
            stored * (1.0 + items) + renews * (1.0 + writes) + retries + CHECKPOINT * checkpoints;
        let work = f64::from(herd.leases) * of_lease;
        (work, format!("the `leases`, `items` or renews of {}", herd.name.escape_debug()))
    });
    let latest = highest.steps_by_position();
    let steps = lowest.steps.iter().filter_map(|step| {
        let left = highest.duration.saturating_sub(step.at);
        let longest = step.position.and(latest.get(&step.position).copied()).unwrap_or(step);
        let time = longest.length().map_or(left, |length| length.min(left));
        if let Instruction::Request {
            request: Request::Grant { ttl, .. } | Request::GrantOnce { ttl, .. },
            ..
        } = longest.action
        {
            let checkpoints = rounds(time.min(ttl.as_duration()), interval).floor();
            return Some((
                CHECKPOINT * checkpoints,
                format!("the checkpoints of the lease in line {}", step.line),
            ));
        }
        let work = of_step(step, time)?;
        Some((work, format!("the rounds of `{}` in line {}", step.action.name(), step.line)))
    });
    let heartbeats = (lowest.log_name == PartName::RAFT).then(|| {
        let tick = lowest.election_timeout() / lowest.deployment.election_ticks;
        let work = f64::from(lowest.members) * rounds(highest.duration, tick);
        (work, "the heartbeats, by a longer `election_timeout`".to_owned())
    });
    let parts = Vec::from_iter(herds.chain(steps).chain(heartbeats));
    let total: f64 = parts.iter().map(|(work, _)| work).sum();
    match parts.into_iter().max_by(|one, other| one.0.total_cmp(&other.0)) {
        Some((_, largest)) if total > BUDGET => Err(format!(
            "a run would be as much work as {total:.0} renews, but the limit is {BUDGET}; reduce {largest}, or the \
             `duration`"
        )),
        _ => Ok(()),
    }
}

/// For how long the steps keep so many processes down that the others are no majority.
fn outage(scenario: &Script) -> Duration {
    let end = scenario.ending.as_ref().map_or(scenario.duration, |ending| ending.at);
    let mut changes = vec![(end, 0)];
    for step in &scenario.steps {
        if let Some(Fault::Crash(_) | Fault::Kill { .. } | Fault::Stop { .. }) = step.action.fault()
        {
            changes.push((step.at, 1));
            changes.extend(step.length().map(|length| (step.at.saturating_add(length), -1)));
        } else if let Some(Fault::Restart { .. }) = step.action.fault() {
            changes.push((step.at, -1));
        }
    }
    changes.retain(|(at, _)| *at <= end);
    changes.sort_unstable();
    let mut down = 0;
    let periods = changes.windows(2).filter(|pair| {
        down += pair[0].1;
        2 * down >= i32::from(scenario.members)
    });
    periods.map(|pair| pair[1].0 - pair[0].0).sum()
}

/// The work of a step that acts again and again, for at most this time.
fn of_step(step: &ScriptStep, time: Duration) -> Option<f64> {
    match (step.action.fault(), step.action.workload()) {
        (Some(Fault::CreateAtOnce { engines, count, .. }), _) => {
            Some(NEW_STORE * f64::from(*engines) * f64::from(*count))
        }
        (Some(Fault::Flap { down, up, .. }), _) => {
            Some(STORED * rounds(time, down.0.saturating_add(up.0)))
        }
        (_, Some(Workload::Load { every, key_bytes, .. })) => {
            Some(rounds(time, every.0) * (STORED + f64::from(*key_bytes) / KEY_BYTES))
        }
        _ => None,
    }
}

fn rounds(time: Duration, interval: Duration) -> f64 {
    time.div_duration_f64(interval.max(Duration::from_millis(1)))
}
