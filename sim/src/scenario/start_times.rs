//! Chooses how long the steps without a time wait, and says so in words. [`World`](crate::world::World) counts those
//! waits from what happens in the run.

use std::collections::BTreeMap;
use std::time::Duration;

use super::defaults::{third, whole_millis};
use super::omitted::Omitted;
use super::ranges::Range;
use super::span::between;
use super::trigger::Window;
use super::{
    Crash, CrashWhen, Environment, Fault, Herd, Instruction, LONGEST, Loss, Script, ScriptExpect,
    ScriptStep, Start,
};

/// The wait between two steps, unless it must meet renewing clients in every phase.
const PAUSE: Duration = Duration::from_secs(1);

impl Script {
    /// Sets each step's start, and the time that follows from it if no step has to wait for another.
    pub(super) fn schedule_steps(
        &mut self,
        omitted: &Omitted,
        environment: &Environment,
        choose: &mut dyn FnMut(&Range) -> Duration,
    ) {
        self.steps.sort_by_key(|step| step.position);
        for (step, of_step) in self.steps.iter_mut().zip(&omitted.steps) {
            step.start = of_step.start.unwrap_or(Start::AfterEnd(Duration::ZERO));
            step.round = of_step.round;
            step.position = Some(of_step.first);
        }
        let interval = self.renew_interval(environment);
        let first_fault = self.steps.iter().position(|step| step.action.is_harmful());
        let for_leases = self.longest_wait();
        // The first fault comes within each stated hold.
        let set_up = &self.steps[..first_fault.map_or(0, |fault| fault + 1)];
        let holds = set_up.iter().filter_map(ScriptStep::stated_hold).filter(|it| !it.is_zero());
        let for_holds = share(holds, set_up.len() + 1).min(for_leases);
        let ramp_up = |herd: &Herd, is_default| {
            if is_default && herd.leases > 1 { herd.start + herd.over } else { Duration::ZERO }
        };
        let herds = self.herds.iter().zip(&omitted.over);
        let started = herds.map(|(herd, over)| ramp_up(herd, *over)).min().unwrap_or_default();

        let running = self.running();
        let mut over = running;
        let mut began = running.max(environment.start_up);
        for (number, (step, of_step)) in self.steps.iter_mut().zip(&omitted.steps).enumerate() {
            if of_step.start.is_none() {
                let is_set_up = Some(number) <= first_fault;
                let longest = if is_set_up { for_holds } else { for_leases };
                let wait = choose(&step.default_wait(interval, longest, is_set_up));
                step.start = Start::AfterEnd(environment.start_up.saturating_sub(over) + wait);
            }
            began = match step.start {
                Start::Fixed => step.at,
                Start::AfterEffect(gap) => began.saturating_add(gap),
                Start::AfterEnd(gap) => over.saturating_add(gap),
            };
            // The cap keeps the sums from overflowing. The caller refuses such a time.
            began = began.min(2 * LONGEST);
            over = over.max(began + step.time_to_end());
            step.at = began;
            step.is_early = step.action.is_harmful() && step.length().is_some() && began < started;
        }
        self.steps.sort_by_key(|step| step.at);
        // Sorting may have put a step with a fixed time between a step and the one that it counts from.
        let mut previous = running;
        for step in &mut self.steps {
            if let Start::AfterEffect(gap) = &mut step.start {
                *gap = step.at.saturating_sub(previous);
            }
            previous = step.at;
        }
    }

    /// The longest renew interval of any client.
    pub(super) fn renew_interval(&self, environment: &Environment) -> Option<Duration> {
        let min_ttl = self.config.slowest().min_ttl.as_duration();
        let herds = self.herds.iter().filter(|it| it.renews()).map(|it| it.renew_interval(min_ttl));
        let sessions = self.ttls_of_sessions().chain(environment.ttl);
        herds.chain(sessions.map(|ttl| third(ttl.max(min_ttl)))).max()
    }

    /// The longest default wait. Together they take at most half the TTL of a lease that nothing renews.
    pub(crate) fn longest_wait(&self) -> Duration {
        let min_ttl = self.config.slowest().min_ttl.as_duration();
        let herds = self.herds.iter().filter(|it| !it.renews()).map(|it| it.ttl.as_duration());
        let waits = self.steps.iter().filter(|it| matches!(it.start, Start::AfterEnd(_))).count();
        share(herds.chain(self.ttls_of_grants()).map(|ttl| ttl.max(min_ttl)), 2 * (waits + 1))
    }

    pub(crate) fn pause(&self) -> Duration {
        PAUSE.min(self.longest_wait())
    }

    /// When the last client of a herd has started.
    pub(crate) fn running(&self) -> Duration {
        self.herds.iter().map(|it| it.start + it.over).max().unwrap_or_default()
    }

    /// When the clients run and the steps are over, if no step has to wait for another.
    pub(crate) fn steps_end(&self) -> Duration {
        self.steps.iter().map(|it| it.at + it.time_to_end()).fold(self.running(), Duration::max)
    }

    /// Whether the time of any step counts from another.
    pub(crate) fn derives_start_times(&self) -> bool {
        self.steps.iter().any(|step| step.start != Start::Fixed)
    }

    /// Says when each step begins, over all seeds. The key is its position.
    pub(crate) fn describe_start_times(&self) -> BTreeMap<Option<usize>, String> {
        let names = self.name_steps();
        let latest = self.highest().steps_by_position();
        let last_rounds = [self, self.highest()]
            .map(|it| BTreeMap::from_iter(it.steps.iter().map(|step| (step.position, step))));
        let mut start_times = BTreeMap::new();
        let mut previous: Option<&ScriptStep> = None;
        for step in self.steps_by_position().into_values().filter(|step| !step.is_copy) {
            let highest = latest[&step.position];
            let mut start_time = match previous.filter(|_| step.start != Start::Fixed) {
                None => format!("at {}", between(step.at, highest.at)),
                Some(it) => describe_wait([step, highest], it, &names[&it.position]),
            };
            let last = last_rounds.each_ref().map(|steps| steps[&step.position]);
            if let more @ 1.. = last[0].round {
                let wait = describe_wait(last, last[0], "the previous round");
                start_time += &format!("; then {more} more, each {wait}");
            }
            start_times.insert(step.position, start_time);
            previous = Some(step);
        }
        start_times
    }

    /// Says from what an expectation's time counts, unless that is fixed.
    pub(crate) fn describe_check(&self, expect: &ScriptExpect) -> Option<String> {
        let highest = self.highest();
        let time = gaps(expect.start, highest.expects[expect.position].start)?;
        if let Start::AfterEnd(_) = expect.start {
            return Some(format!("checked once a primary has served for {time} after the steps"));
        }
        let last = self.steps.last()?.position;
        let step = if last == highest.steps.last()?.position {
            self.name_steps().remove(&last)?
        } else {
            "the last step".to_owned()
        };
        Some(match expect.to {
            Some(_) => format!("checked for {time} from {step} on"),
            None => format!("checked {time} after {step}"),
        })
    }

    /// Gives each step a name of its own, such as "the second crash in line 4". The key is its position.
    pub(crate) fn name_steps(&self) -> BTreeMap<Option<usize>, String> {
        const ORDINALS: [&str; 5] = ["first", "second", "third", "fourth", "fifth"];
        let mut totals = BTreeMap::<_, usize>::new();
        for step in self.steps.iter().filter(|step| !step.is_copy) {
            *totals.entry((step.line, step.noun())).or_default() += 1;
        }
        let mut counts = BTreeMap::<_, usize>::new();
        let mut names = BTreeMap::new();
        for (position, step) in self.steps_by_position() {
            let key @ (line, noun) = (step.line, step.noun());
            let count = counts.entry(key).or_default();
            *count += usize::from(!step.is_copy);
            let name = match ORDINALS.get(count.saturating_sub(1)) {
                _ if totals.get(&key) == Some(&1) => format!("the {noun}"),
                Some(ordinal) => format!("the {ordinal} {noun}"),
                None => format!("{noun} number {count}"),
            };
            names.insert(position, format!("{name} in line {line}"));
        }
        names
    }
}

/// This part of the shortest of some times, or no limit if there are none.
fn share(times: impl Iterator<Item = Duration>, parts: usize) -> Duration {
    let parts = u32::try_from(parts).unwrap_or(u32::MAX);
    times.min().map_or(Duration::MAX, |time| whole_millis(time / parts))
}

/// Says how long a step waits, given its lowest and its highest draw.
fn describe_wait([step, highest]: [&ScriptStep; 2], previous: &ScriptStep, name: &str) -> String {
    let time = gaps(step.start, highest.start).unwrap_or_default();
    match (highest.start, previous.start) {
        (Start::AfterEffect(Duration::ZERO), _) => format!("together with {name}"),
        (Start::AfterEffect(_), _) => format!("{time} after {name} took effect"),
        (_, Start::AfterEnd(_)) if previous.time_to_end().is_zero() => {
            format!("{time} after {name}")
        }
        (_, Start::AfterEnd(_)) => format!("{time} after {name} is over"),
        _ => format!("{time} after the earlier steps are over and the clients are running"),
    }
}

fn gaps(lowest: Start, highest: Start) -> Option<String> {
    let [one, other] = [lowest, highest].map(|start| match start {
        Start::Fixed => None,
        Start::AfterEffect(gap) | Start::AfterEnd(gap) => Some(gap),
    });
    Some(between(one.min(other)?, one.max(other)?))
}

impl ScriptStep {
    /// The `hold` of a recipe, unless it lasts until the end.
    pub(super) fn stated_hold(&self) -> Option<Duration> {
        Some(self.action.recipe()?.hold?.0).filter(|hold| *hold < LONGEST)
    }

    /// The range of the wait before this step, among clients that renew at this `interval`.
    fn default_wait(&self, interval: Option<Duration>, longest: Duration, is_first: bool) -> Range {
        let is_fault = self.action.is_harmful();
        let is_call = !is_fault && (self.action.is_request() || self.action.recipe().is_some());
        // The clients' renews bunch at their ticks, so the start times of a single interval would miss some phases.
        let long = interval.filter(|_| !is_call).map(|interval| 4 * interval);
        let most = long.unwrap_or(PAUSE).min(longest);
        let least = match long {
            Some(_) if is_first || !is_fault => whole_millis(most / 4),
            _ if is_fault => Duration::ZERO,
            _ => most,
        };
        Range::unnamed(least, most)
    }

    /// How long after it has taken effect the step is over. One that never ends holds up no other.
    pub(crate) fn time_to_end(&self) -> Duration {
        let length = if let Some(Fault::Trigger(spec)) = self.action.fault() {
            let faults = spec.faults.iter().filter_map(Fault::span);
            faults.chain(spec.hold).chain(spec.restart_after).max().map(|span| span.0)
        } else {
            self.length()
        };
        length.filter(|length| *length < LONGEST).unwrap_or_default()
    }

    /// Whether the step is only armed when it begins, and takes effect later.
    pub(crate) fn is_armed(&self) -> bool {
        match self.action.fault() {
            Some(Fault::Crash(Crash { when, .. })) => *when != CrashWhen::Now,
            Some(Fault::Client(fault)) => fault.on.is_some(),
            Some(Fault::Trigger(_) | Fault::FailSync { .. } | Fault::Lose { .. }) => true,
            _ => matches!(self.action, Instruction::Inject(_)),
        }
    }

    /// Whether the step takes effect when a lease expires.
    pub(crate) fn awaits_expiry(&self) -> bool {
        match self.action.fault() {
            Some(Fault::Trigger(spec)) => matches!(spec.on, Window::Expiry | Window::Deletion),
            Some(Fault::Lose { loss, .. }) => *loss == Loss::Revokes,
            _ => false,
        }
    }

    fn noun(&self) -> &str {
        match self.action.fault() {
            Some(Fault::Client(_)) => "client fault",
            _ => self.action.name(),
        }
    }
}
