//! Runs the steps and checks whose times count from earlier steps, and postpones the end by the time that they wait.

use std::time::Duration;

use lessor::MemberId;

use super::World;
use super::parts::agenda::{Due, Slot};
use super::parts::expectations::Tracked;
use crate::record::fulfilment::Times;
use crate::scenario::trigger::RoleFilter;
use crate::scenario::variables::Selector;
use crate::scenario::{Herd, LOOKUP_TIME, Script, Start};

/// How often the world looks whether what it waits for has happened.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

pub(super) struct StepScheduler {
    /// The first step that is not planned.
    next: usize,
    /// The planned steps whose end is not known.
    open: Vec<usize>,
    /// The latest end of all other steps so far.
    over: Duration,
    /// When the scenario expects the last step to be over. The fixed times from then on move with it.
    expected_end: Duration,
    is_over: bool,
    /// The expectations that are not planned.
    checks: Vec<usize>,
    /// The primary that serves since the steps are over, and since when.
    serving: Option<(MemberId, Duration)>,
    /// How long a step may hold up the next. It is the time that the scenario allows for settling after its steps.
    timeout: Duration,
    /// How long an armed fault may hold up a default wait, if less. It may need the next step to take effect.
    grace: Option<Duration>,
    poll: Option<Slot>,
}

/// A moment, or else when to look for it again.
type Awaited = Result<Duration, Duration>;

impl StepScheduler {
    /// Returns `None` if all times of the scenario are fixed.
    pub(super) fn new(scenario: &Script, origin: Duration) -> Option<Self> {
        let is_relative = |number: &usize| scenario.expects[*number].start != Start::Fixed;
        let checks = Vec::from_iter((0..scenario.expects.len()).filter(is_relative));
        if checks.is_empty() && !scenario.derives_start_times() {
            return None;
        }
        let expected_end = scenario.steps_end().max(origin);
        let settling = scenario.duration.saturating_sub(expected_end);
        let has_clients = scenario.herds.iter().any(Herd::renews) || scenario.has_recipes();
        let may_wait = has_clients && scenario.longest_wait() == Duration::MAX;
        Some(Self {
            next: 0,
            open: Vec::new(),
            over: scenario.running().max(origin),
            expected_end,
            is_over: false,
            checks,
            serving: None,
            timeout: settling.max(10 * scenario.election_timeout()),
            grace: (!may_wait).then(|| scenario.pause()),
            poll: None,
        })
    }
}

impl World {
    /// Plans the steps and checks whose times have become known.
    pub(super) fn run_scheduler(&mut self) {
        let Some(mut scheduler) = self.scheduler.take() else { return };
        scheduler.poll.take().into_iter().for_each(|slot| self.agenda.cancel(slot));
        let poll = match self.plan_steps(&mut scheduler) {
            Ok(true) => self.plan_checks(&mut scheduler),
            // A step that begins calls this function.
            Ok(false) => None,
            Err(poll) => Some(poll),
        };
        if let Some(poll) = poll {
            self.postpone_end(&mut scheduler, poll);
            self.run_until(poll);
            scheduler.poll = Some(self.agenda.plan(poll, Due::Scheduler));
        }
        self.scheduler = Some(scheduler);
    }

    /// Returns whether all steps have begun, or when to look again.
    fn plan_steps(&mut self, scheduler: &mut StepScheduler) -> Result<bool, Duration> {
        loop {
            let number = scheduler.next;
            let previous = number.checked_sub(1);
            let start = self.scenario.steps.get(number).map(|step| step.start);
            if start != Some(Start::Fixed) && previous.is_some_and(|it| self.began(it).is_none()) {
                return Ok(false);
            }
            let at = match (start, previous) {
                (None, _) => return Ok(true),
                (Some(Start::Fixed), _) => None,
                (Some(Start::AfterEffect(gap)), None) => Some(scheduler.over + gap),
                (Some(Start::AfterEffect(Duration::ZERO)), Some(_)) => Some(self.now()),
                (Some(Start::AfterEffect(gap)), Some(it)) => {
                    Some(self.await_effect(scheduler, it)? + gap)
                }
                (Some(Start::AfterEnd(gap)), _) => Some(self.await_turn(scheduler, number)? + gap),
            };
            if let Some(at) = at.map(|at| at.max(self.now())) {
                self.postpone_end(scheduler, at);
                self.scenario.steps[number].at = at;
                self.agenda.plan(at, Due::Step(number));
            }
            scheduler.open.push(number);
            scheduler.next += 1;
        }
    }

    /// Returns when to look again, unless all checks are planned and the end is known.
    fn plan_checks(&mut self, scheduler: &mut StepScheduler) -> Option<Duration> {
        let mut polls = Vec::new();
        if !scheduler.is_over {
            match self.await_end(scheduler, None) {
                Ok(end) => {
                    self.postpone_end(scheduler, end);
                    scheduler.is_over = true;
                }
                Err(poll) => polls.push(poll),
            }
        }
        for number in std::mem::take(&mut scheduler.checks) {
            let moment = match self.expectations[number].expect.start {
                Start::AfterEnd(gap) => self.await_service(scheduler, number, gap),
                Start::AfterEffect(_) | Start::Fixed => {
                    self.await_effect(scheduler, scheduler.next - 1)
                }
            };
            match moment {
                Ok(moment) => {
                    let expect = &mut self.expectations[number].expect;
                    expect.count_from(moment);
                    let end = expect.to.unwrap_or(expect.at);
                    self.run_until(end + LOOKUP_TIME);
                    self.plan_expectation(number);
                }
                Err(poll) => {
                    polls.push(poll);
                    scheduler.checks.push(number);
                }
            }
        }
        polls.into_iter().min()
    }

    fn began(&self, step: usize) -> Option<Duration> {
        Some(self.faults.outcomes.get(step)?.began)
    }

    /// When a fault has taken effect, or the attempt was sent that served a request.
    pub(super) fn took_effect_at(&self, step: usize) -> Option<Duration> {
        let outcome = self.faults.outcomes.get(step)?;
        let step = &self.scenario.steps[step];
        let waits = step.is_armed() || step.action.is_request();
        (outcome.had_effect() || !waits).then_some(outcome.began)
    }

    pub(super) fn over_at(&self, number: usize) -> Option<Duration> {
        let step = &self.scenario.steps[number];
        let ends_by_itself = step.downtime.is_none() && !step.action.is_request();
        let start = self.took_effect_at(number).filter(|_| ends_by_itself);
        self.steps.end(number).or(start.map(|start| start + step.time_to_end()))
    }

    /// The moment at which the scheduler goes on without a step, once that has come.
    fn await_timeout(&self, scheduler: &StepScheduler, step: usize) -> Awaited {
        let deadline = self.began(step).map(|began| {
            if self.scenario.steps[step].action.is_request() && !self.steps.is_retried(step) {
                began + self.scenario.config.slowest().request_timeout + self.client_timeout()
            } else {
                began.max(scheduler.over) + scheduler.timeout
            }
        });
        deadline.filter(|deadline| *deadline <= self.now()).ok_or(self.now() + POLL_INTERVAL)
    }

    fn await_effect(&self, scheduler: &mut StepScheduler, step: usize) -> Awaited {
        self.close_steps(scheduler);
        self.took_effect_at(step).map_or_else(|| self.await_timeout(scheduler, step), Ok)
    }

    fn close_steps(&self, scheduler: &mut StepScheduler) {
        let StepScheduler { open, over, .. } = scheduler;
        open.retain(|step| self.over_at(*step).inspect(|end| *over = *end.max(over)).is_none());
    }

    /// When all planned steps are over. A fault that is still armed after the `grace` counts as over.
    fn await_end(&mut self, scheduler: &mut StepScheduler, grace: Option<Duration>) -> Awaited {
        self.close_steps(scheduler);
        let mut end = scheduler.over;
        for &number in &scheduler.open {
            let step = &self.scenario.steps[number];
            let is_idle =
                step.is_armed() && !step.awaits_expiry() && self.took_effect_at(number).is_none();
            let passed = self.began(number).zip(grace.filter(|_| is_idle)).map(|(at, it)| at + it);
            if let Some(passed) = passed.filter(|passed| *passed <= self.now()) {
                end = end.max(passed);
            } else {
                end = end.max(self.await_timeout(scheduler, number)?);
                self.steps.set_end(number, end);
            }
        }
        Ok(end)
    }

    /// When the earlier steps are over and, if this one is aimed at the leader, there is a primary.
    fn await_turn(&mut self, scheduler: &mut StepScheduler, step: usize) -> Awaited {
        let grace = scheduler.grace.filter(|_| !self.clients.are_of_user());
        let end = self.await_end(scheduler, grace)?;
        let is_leader = |it: &Selector| {
            matches!(it, Selector::Role(RoleFilter::Leader | RoleFilter::Primary, _))
        };
        if !self.shows_roles() || !self.scenario.steps[step].variables.members.iter().any(is_leader)
        {
            Ok(end)
        } else if self.now() < end {
            Err(end)
        } else if self.running_primary().is_some() || self.now() >= end + scheduler.timeout {
            Ok(self.now())
        } else {
            Err(self.now() + POLL_INTERVAL)
        }
    }

    /// Since when one primary has served after the steps, once that is `length` ago.
    fn await_service(
        &mut self,
        scheduler: &mut StepScheduler,
        check: usize,
        length: Duration,
    ) -> Awaited {
        let end = self.await_end(scheduler, scheduler.grace)?;
        if self.now() < end || !self.shows_roles() {
            return if self.shows_roles() { Err(end) } else { Ok(end) };
        }
        let primary = self.running_primary().filter(|primary| self.can_lead(*primary));
        scheduler.serving =
            scheduler.serving.filter(|(member, since)| Some(*member) == primary && *since >= end);
        scheduler.serving = scheduler.serving.or(primary.map(|primary| (primary, self.now())));
        let applied = |member| self.observers.oracle().stored(member).map(|state| state.applied);
        let has_served = scheduler.serving.is_some_and(|(primary, since)| {
            // The store of a member that has just restarted may lack what the cluster has.
            let lags = |it| self.are_connected(primary, it) && applied(it) < applied(primary);
            let reads_member = self.expectations[check].expect.member.is_some();
            self.now() >= since + length && !(reads_member && self.members().any(lags))
        });
        if has_served || self.now() >= end + scheduler.timeout + length {
            Ok(self.now() - length)
        } else {
            Err(self.now() + POLL_INTERVAL)
        }
    }

    /// Moves the fixed times after the steps, now that those last at least until `end`.
    fn postpone_end(&mut self, scheduler: &mut StepScheduler, end: Duration) {
        if !scheduler.is_over && end > scheduler.expected_end {
            self.postpone_from(scheduler.expected_end, end - scheduler.expected_end);
            scheduler.expected_end = end;
        }
    }

    /// Prolongs the run, if it would end before this time.
    fn run_until(&mut self, time: Duration) {
        self.postpone_from(self.scenario.duration, time.saturating_sub(self.scenario.duration));
    }

    /// The timers of the times that move are set again when they fire.
    fn postpone_from(&mut self, from: Duration, by: Duration) {
        let expects = self.expectations.iter_mut().map(|it| &mut it.expect);
        let checks = expects.filter(|it| it.start == Start::Fixed);
        let times = checks.flat_map(|it| [&mut it.at].into_iter().chain(&mut it.to));
        let times = times.chain(self.scenario.ending.as_mut().map(|ending| &mut ending.at));
        for time in times.chain([&mut self.scenario.duration]).filter(|time| **time >= from) {
            *time += by;
        }
    }

    /// When the scenario's time is up: at its duration, or else once its steps are over and its checks are settled. The
    /// final conditions of a user's program are checks too.
    pub(super) fn time_up_at(&self) -> Duration {
        let Script { duration, ends_early, ref ending, ref steps, .. } = self.scenario;
        let is_settled = ends_early
            && ending.is_none()
            && !self.clients.are_of_user()
            && self.expectations.is_watching
            && self.steps.are_answers_checked()
            && self.expectations.all().iter().all(Tracked::is_settled);
        let latest = |end: Duration, step| Some(end.max(self.over_at(step)?));
        let over = is_settled.then(|| (0..steps.len()).try_rfold(Duration::ZERO, latest));
        over.flatten().map_or(duration, |over| over.min(duration))
    }

    /// The times that the run has given the scenario, if any was not fixed.
    pub(super) fn times(&self) -> Option<Times> {
        self.scheduler.as_ref().map(|_| Times {
            steps: self.scenario.steps.iter().map(|step| step.at).collect(),
            expects: self
                .expectations
                .all()
                .iter()
                .map(|it| (it.expect.at, it.expect.to))
                .collect(),
            ending: self.scenario.ending.as_ref().map(|ending| ending.at),
            duration: self.scenario.duration,
        })
    }
}
