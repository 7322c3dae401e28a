//! Chooses when the steps without a fixed time begin, and says so in words.

use std::collections::BTreeMap;
use std::time::Duration;

use lessor::{LeaseId, Request};

use super::defaults::whole_millis;
use super::omitted::{CheckTime, Omitted, Start};
use super::ranges::Range;
use super::span::between;
use super::{Fault, Instruction, LONGEST, Script, ScriptExpect, ScriptStep};

/// The pause before a step that sets something up, and the first fault's margin before that ends.
const SET_UP_PAUSE: Duration = Duration::from_secs(1);

/// The moments of one draw.
#[derive(Default)]
pub(super) struct Schedule {
    /// When the last step is over, or has begun if it never ends.
    pub(super) over: Duration,
    /// By how much a deadline has shortened the first fault's wait. Another draw may lack that deadline.
    pub(super) slack: Duration,
    /// The wait before each step without a fixed time, by position.
    pub(super) waits: BTreeMap<Option<usize>, Wait>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Wait {
    least: Duration,
    most: Duration,
    /// `most` without the deadlines, if the wait depends on any.
    unbounded: Option<Duration>,
    /// When a wait that depends on deadlines begins.
    since: Duration,
}

/// When the leases that nothing renews, and the holds, end.
#[derive(Default)]
struct Deadlines {
    /// The TTL and the end of each lease that a later step can name.
    named: BTreeMap<LeaseId, (Duration, Duration)>,
    others: Vec<Duration>,
}

impl Wait {
    fn new(least: Duration, most: Duration) -> Self {
        Self { least, most, unbounded: None, since: Duration::ZERO }
    }

    /// The wait over all draws, given that of the lowest and that of the highest.
    pub(super) fn up_to(self, highest: Self, has_ranges: bool) -> Self {
        match highest.unbounded.filter(|_| has_ranges || self.since != highest.since) {
            // A deadline comes closer as a draw grows, and then passes, so the extreme draws do not bound the wait.
            Some(most) => Self::new(Duration::ZERO, most),
            None => Self::new(self.least, highest.most),
        }
    }
}

impl Deadlines {
    fn handle_step(&mut self, step: &ScriptStep, min_ttl: Duration) {
        self.others.extend(step.stated_hold().map(|hold| step.at + hold));
        let Instruction::Request { request, .. } = &step.action else { return };
        if let Request::Grant { ttl, .. } | Request::GrantOnce { ttl, .. } = request {
            let ttl = ttl.as_duration().max(min_ttl);
            match request.lease() {
                Some(id) => _ = self.named.insert(id, (ttl, step.at + ttl)),
                None => self.others.push(step.at + ttl),
            }
        } else if let Request::Renew { id } = request {
            self.named.entry(*id).and_modify(|(ttl, end)| *end = step.at + *ttl);
        } else if let Request::Revoke { id } = request {
            self.named.remove(id);
        }
    }

    /// Shortens a wait that begins `now`, so that it ends before each deadline that is still ahead.
    fn bound(&self, now: Duration, wait: Wait) -> Wait {
        let ends = || self.named.values().map(|(_, end)| end).chain(&self.others);
        let left = ends().filter_map(|end| end.checked_sub(now + SET_UP_PAUSE));
        let most = left.filter(|left| !left.is_zero()).fold(wait.most, Duration::min);
        let unbounded = ends().next().and(Some(wait.most));
        Wait { least: whole_millis(most / 4), most, unbounded, since: now }
    }
}

impl Script {
    /// Sets the moments, for clients that are `running` from that time on, and renew at this `interval`.
    pub(super) fn schedule_steps(
        &mut self,
        omitted: &Omitted,
        running: Duration,
        interval: Duration,
        choose: &mut dyn FnMut(&Range) -> Duration,
    ) -> Schedule {
        let min_ttl = self.config.slowest().min_ttl.as_duration();
        let unrenewed = self.herds.iter().filter(|herd| herd.describe_client().is_none());
        let others = unrenewed.map(|it| it.start + it.ttl.as_duration().max(min_ttl)).collect();
        let mut deadlines = Deadlines { others, ..Deadlines::default() };
        // The clients' renews bunch at their ticks, so the moments of a single interval would miss some phases.
        let usual = Wait::new(interval, 4 * interval);
        let mut schedule = Schedule { over: running, ..Schedule::default() };
        let mut began = Duration::ZERO;
        let mut has_fault = false;
        self.steps.sort_by_key(|step| step.position);
        for group in self.steps.chunk_by_mut(|_, next| next.is_copy) {
            let step = &group[0];
            let Some(of_step) = omitted.of_step(step.position) else { continue };
            let wait = match of_step.start {
                Start::Stated => None,
                Start::After(gap) => Some(Wait::new(gap, gap)),
                Start::Omitted => Some(match (has_fault, step.action.is_harmful()) {
                    (false, false) if step.sets_up() => Wait::new(SET_UP_PAUSE, SET_UP_PAUSE),
                    (false, true) => deadlines.bound(schedule.over, usual),
                    (true, true) => Wait::new(Duration::ZERO, usual.most),
                    (_, false) => usual,
                }),
            };
            began = wait.map_or(step.at, |Wait { least, most, unbounded, .. }| {
                schedule.slack += unbounded.map_or(Duration::ZERO, |it| it - most);
                let from = if of_step.start == Start::Omitted { schedule.over } else { began };
                from.saturating_add(choose(&Range::unnamed(least, most)))
            });
            // The cap keeps the sums from overflowing. The caller refuses such a time if it matters.
            began = began.min(2 * LONGEST);
            let length = step.length().filter(|_| of_step.endless.is_none()).unwrap_or_default();
            schedule.over = schedule.over.max(began + length).min(2 * LONGEST);
            schedule.waits.extend(wait.map(|wait| (step.position, wait)));
            has_fault |= step.action.is_harmful();
            group.iter_mut().for_each(|step| step.at = began);
            deadlines.handle_step(&group[0], min_ttl);
        }
        self.steps.sort_by_key(|step| step.at);
        schedule
    }

    /// Whether the file leaves a step's moment to the defaults, or counts it from another step.
    pub(crate) fn derives_moments(&self) -> bool {
        self.ranges.as_ref().is_some_and(|it| !it.waits.is_empty())
    }

    /// Says when each step begins, over all seeds. The key is its position.
    pub(crate) fn describe_moments(&self) -> BTreeMap<Option<usize>, String> {
        let names = self.name_steps();
        let latest = self.highest().steps_by_position();
        let mut moments = BTreeMap::new();
        let mut previous: Option<&ScriptStep> = None;
        for step in self.steps_by_position().into_values().filter(|step| !step.is_copy) {
            let wait = self.ranges.as_ref().and_then(|it| it.waits.get(&step.position));
            let moment = match wait.zip(previous) {
                None => format!("at {}", between(step.at, latest[&step.position].at)),
                Some((wait, previous)) => {
                    self.describe_wait(*wait, step, (previous, &names[&previous.position]))
                }
            };
            moments.insert(step.position, moment);
            previous = Some(step);
        }
        moments
    }

    fn describe_wait(
        &self,
        wait: Wait,
        step: &ScriptStep,
        (previous, name): (&ScriptStep, &str),
    ) -> String {
        let time = between(wait.least, wait.most);
        let ends = previous.length().is_some_and(|length| length < LONGEST);
        match (self.start_of(step), self.start_of(previous)) {
            (Start::After(_), _) if wait.most.is_zero() => format!("together with {name}"),
            (Start::After(_), _) => format!("{time} after {name} began"),
            (_, Start::Omitted) if ends => format!("{time} after {name} is over"),
            (_, Start::Omitted) => format!("{time} after {name}"),
            (_, Start::Stated | Start::After(_)) => {
                format!("{time} after the earlier steps are over and the clients are running")
            }
        }
    }

    /// Says from which step an expectation's `within` counts.
    pub(crate) fn describe_within(&self, expect: &ScriptExpect) -> Option<String> {
        let CheckTime::Within(least) = self.ranges.as_ref()?.omitted.check_time(expect.position)
        else {
            return None;
        };
        let highest = self.highest();
        let time = between(least, highest.time_after_steps(&highest.expects[expect.position])?);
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

    /// How long after the last step began an expectation's check ends.
    pub(super) fn time_after_steps(&self, expect: &ScriptExpect) -> Option<Duration> {
        expect.to.unwrap_or(expect.at).checked_sub(self.steps.last()?.at)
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

    pub(super) fn start_of(&self, step: &ScriptStep) -> Start {
        let of_step = self.ranges.as_ref().and_then(|it| it.omitted.of_step(step.position));
        of_step.map_or(Start::Stated, |it| it.start)
    }
}

impl ScriptStep {
    /// The `hold` of a recipe, unless it lasts until the end.
    pub(super) fn stated_hold(&self) -> Option<Duration> {
        Some(self.action.recipe()?.hold?.0).filter(|hold| *hold < LONGEST)
    }

    fn sets_up(&self) -> bool {
        matches!(self.action, Instruction::Request { .. }) || self.action.recipe().is_some()
    }

    fn noun(&self) -> &str {
        match self.action.fault() {
            Some(Fault::Client(_)) => "client fault",
            _ => self.action.name(),
        }
    }
}
