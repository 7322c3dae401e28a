//! Designs the experiment for a file in the short form: its log, the [start times](super::start_times) of its steps, its
//! length and its checks. This follows the draw of the file's ranges, so that each seed's times fit its TTLs.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use lessor::{Config, LeaseId, Request};

use crate::model::State;

use super::capability::check_raft_election_timeout;
use super::condition::attaches;
use super::omitted::{CheckTime, Omitted};
use super::ranges::Range;
use super::recipe::DEFAULT_TTL;
use super::script::Stated;
use super::span::between;
use super::{
    Condition, Instruction, LONGEST, Need, PartName, ScenarioError, Script, ScriptExpect,
    ScriptStep, Span, Start, check,
};

/// What the defaults need to know of the testbed or the program that runs a file.
#[derive(Clone, Debug)]
pub(crate) struct Environment {
    pub(crate) members: u8,
    /// The user's host and store.
    pub(crate) host: Option<PartName>,
    pub(crate) store: Option<PartName>,
    /// The log in place of Raft.
    pub(crate) log: Option<PartName>,
    /// The settings that the file's `[config]` changes, in place of those of `lessor-server`.
    pub(crate) config: Option<Config>,
    pub(crate) min_duration: Duration,
    /// The TTL of a program's leases.
    pub(crate) ttl: Option<Duration>,
    /// How long a program's clients take until they all run.
    pub(crate) start_up: Duration,
}

impl Default for Environment {
    fn default() -> Self {
        Self {
            members: 3,
            host: None,
            store: None,
            log: None,
            config: None,
            min_duration: Duration::ZERO,
            ttl: None,
            start_up: Duration::ZERO,
        }
    }
}

/// A lookup is a request, so one at the very end would get no response.
pub(crate) const LOOKUP_TIME: Duration = Duration::from_secs(1);
/// A run does not wait for a longer `hold`, because each seed would take many times as long.
const LONGEST_AWAITED_HOLD: Duration = Duration::from_secs(600);

impl Script {
    /// Whether the file leaves out a key whose default may depend on the environment.
    pub(crate) fn has_defaults(&self) -> bool {
        self.ranges.as_ref().is_some_and(|it| it.omitted.any)
    }

    /// The file on the environment's host and store, unless it names others.
    pub(crate) fn with_default_parts(
        &self,
        environment: &Environment,
    ) -> Result<Self, ScenarioError> {
        let Some(stated) = self.stated else { return Ok(self.clone()) };
        let host =
            environment.host.clone().filter(|_| !stated.host && self.host == PartName::DRIVER);
        let store =
            environment.store.clone().filter(|_| !stated.store && self.offers(&[Need::Redb]));
        if let Some(ranges) = self.ranges.as_ref().filter(|_| host.is_some() || store.is_some()) {
            let Environment { host, store, .. } = environment.clone();
            let environment = Environment { host, store, ..ranges.environment.clone() };
            let parsed = check::parse(Path::new(&self.name), &ranges.text, &environment)?;
            return Ok(Self { name: self.name.clone(), seed: self.seed, ..parsed });
        }
        Ok(Self {
            forwards: self.forwards && (stated.forwards || host.is_none()),
            host: host.unwrap_or(self.host.clone()),
            store: store.unwrap_or(self.store.clone()),
            ..self.clone()
        })
    }

    /// Makes the scenario's file name its host and store, even if they are the built-in ones.
    pub(crate) fn state_parts(&mut self) {
        self.stated = Some(Stated { host: true, store: true, forwards: true });
    }

    /// The file with the defaults for this environment. Call it before moving the file to another log.
    pub(crate) fn in_environment(&self, environment: &Environment) -> Result<Self, ScenarioError> {
        let Some(ranges) = self.ranges.as_ref().filter(|_| self.has_defaults()) else {
            return Ok(self.clone());
        };
        let parsed = check::parse(Path::new(&self.name), &ranges.text, environment)?;
        Ok(Self { name: self.name.clone(), seed: self.seed, ..parsed })
    }

    /// Moves a file that names no log from the modelled one to the best that it can use.
    pub(super) fn fill_log(self, environment: &Environment) -> Result<Self, String> {
        // A custom host's own seeds run on the modelled log, so it may not work on Raft.
        let needs_model =
            self.host != PartName::DRIVER || self.deployment.late_roles || self.deployment.bridged;
        let needs_raft = self.steps.iter().any(|step| !self.supports(&step.action));
        let log = match &environment.log {
            Some(log) => log,
            None if needs_model && !needs_raft => return Ok(self),
            None => {
                check_raft_election_timeout(self.upkeep.election_timeout)?;
                &PartName::RAFT
            }
        };
        let is_log_required = self.is_log_required;
        let movable = Self { is_log_required: false, ..self };
        Ok(Self { is_log_required, ..movable.moved_to(log).unwrap_or(movable) })
    }

    /// Replaces the placeholders of all times. `choose` draws the waits before the steps.
    pub(super) fn fill_times(
        &mut self,
        omitted: &Omitted,
        environment: &Environment,
        choose: &mut dyn FnMut(&Range) -> Duration,
    ) -> Result<(), String> {
        let min_ttl = self.config.slowest().min_ttl.as_duration();
        for (herd, _) in self.herds.iter_mut().zip(&omitted.over).filter(|(_, over)| **over) {
            herd.over = herd.renew_interval(min_ttl).min(self.duration - herd.start);
        }
        self.schedule_steps(omitted, environment, choose);
        let over = self.steps_end().max(environment.start_up);
        let began = self.steps.last().map_or(Duration::ZERO, |step| step.at);
        let pause = self.pause();
        let has_time = omitted.duration || over + pause < self.duration;
        // These checks share one moment, so that they describe one state of the leases.
        let is_soon = has_time
            && self.expects.iter().any(|expect| {
                omitted.check_time(expect.position) == CheckTime::Omitted
                    && self.has_unrenewed_subject(&expect.condition, environment)
            });
        let starts = Vec::from_iter(self.expects.iter().map(|expect| {
            let condition = &expect.condition;
            let is_on_leases = condition.reads_store() || condition.lease().is_some();
            match omitted.check_time(expect.position) {
                CheckTime::Stated(start) => start,
                CheckTime::Omitted if is_soon && is_on_leases => Start::AfterEnd(pause),
                CheckTime::Omitted | CheckTime::Eventually | CheckTime::Throughout => Start::Fixed,
            }
        }));

        let mut needed = if omitted.step_at { over } else { began };
        let end = self.steps_end();
        for (expect, start) in self.expects.iter_mut().zip(starts) {
            expect.start = start;
            match start {
                Start::Fixed => {}
                Start::AfterEffect(_) => expect.count_from(began),
                Start::AfterEnd(_) => expect.count_from(end),
            }
            needed = needed.max(expect.to.unwrap_or(expect.at));
        }
        if omitted.duration {
            let ends = self
                .herds
                .iter()
                .filter_map(|it| it.until)
                .chain(self.ending.iter().map(|it| it.at));
            let settled = ends.fold(over, Duration::max)
                + 2 * self.longest_ttl(environment)
                + 5 * self.election_timeout()
                + self.rebuild_wait();
            self.duration = settled.max(needed + LOOKUP_TIME).max(environment.min_duration);
        }
        if omitted.duration && self.duration > LONGEST {
            return Err("the steps and two TTLs take more than 30d; give a `duration`, and each step an `at`".to_owned());
        }
        if !omitted.duration && self.duration < needed {
            let [duration, needed] = [self.duration, needed].map(Span);
            return Err(format!(
                "`duration` is {duration}, but the steps and checks can take {needed} or more; remove it"
            ));
        }
        if omitted.duration {
            // The holders of one lock take turns, and a fault may delay them all.
            let holds = self.steps.iter().filter_map(ScriptStep::stated_hold);
            let holds: Duration = holds.filter(|hold| *hold <= LONGEST_AWAITED_HOLD).sum();
            self.duration = LONGEST.min(self.duration + holds);
        }
        self.fill_end(omitted);
        Ok(())
    }

    fn longest_ttl(&self, environment: &Environment) -> Duration {
        let herds = self.herds.iter().map(|it| it.ttl.as_duration());
        let longest = herds.chain(self.ttls_of_steps()).chain(environment.ttl).max();
        longest.unwrap_or(DEFAULT_TTL).max(self.config.slowest().min_ttl.as_duration())
    }

    /// The TTLs of the grants and of the built-in clients' sessions.
    pub(super) fn ttls_of_steps(&self) -> impl Iterator<Item = Duration> {
        self.ttls_of_grants().chain(self.ttls_of_sessions())
    }

    pub(super) fn ttls_of_grants(&self) -> impl Iterator<Item = Duration> {
        self.grants().map(|(_, ttl)| ttl)
    }

    pub(super) fn ttls_of_sessions(&self) -> impl Iterator<Item = Duration> {
        let mut clients = BTreeSet::new();
        self.steps.iter().filter_map(|step| step.action.recipe()).filter_map(move |recipe| {
            let default = clients.insert(recipe.client()).then_some(DEFAULT_TTL);
            recipe.ttl.map(|ttl| ttl.0).or(default)
        })
    }

    fn grants(&self) -> impl Iterator<Item = (Option<LeaseId>, Duration)> {
        self.steps.iter().filter_map(|step| {
            let Instruction::Request {
                request: request @ (Request::Grant { ttl, .. } | Request::GrantOnce { ttl, .. }),
                ..
            } = &step.action
            else {
                return None;
            };
            Some((request.lease(), ttl.as_duration()))
        })
    }

    /// Whether a condition is about something that nothing renews, and that will therefore be gone at the end. The value
    /// that it expects must not matter here.
    fn has_unrenewed_subject(&self, condition: &Condition, environment: &Environment) -> bool {
        if let Condition::Leases(_) = condition {
            self.renew_interval(environment).is_none()
        } else if let Condition::Holder(item, _) | Condition::Key(item, _) = condition {
            let requests = self.steps.iter().filter_map(|step| step.action.as_request());
            let mut leases = requests.filter(|it| attaches(it, item)).filter_map(Request::lease);
            leases.any(|lease| self.is_unrenewed(lease))
                || self.herds.iter().any(|herd| herd.has_item(item) && !herd.renews())
        } else {
            condition.lease().is_some_and(|lease| self.is_unrenewed(lease))
        }
    }

    pub(crate) fn is_unrenewed(&self, lease: LeaseId) -> bool {
        match self.herd_of(lease) {
            Some(herd) => !herd.renews(),
            None => self.grants().any(|(id, _)| id == Some(lease)),
        }
    }

    /// How long a rebuild keeps the cluster down, unless a longer TTL prolongs that.
    fn rebuild_wait(&self) -> Duration {
        let mut operations = self.steps.iter().filter_map(|step| step.action.operation());
        let wait = || State::default().recovery_wait(&self.config.all);
        operations.any(|it| it.what.rebuilds()).then(wait).unwrap_or_default()
    }

    fn fill_end(&mut self, omitted: &Omitted) {
        let end = self.duration;
        self.ending.iter_mut().filter(|_| omitted.ending_at).for_each(|ending| ending.at = end);
        for expect in self.expects.iter_mut().filter(|it| it.start == Start::Fixed) {
            let is_lookup = matches!(expect.condition, Condition::Remaining { .. });
            match omitted.check_time(expect.position) {
                CheckTime::Omitted | CheckTime::Eventually => {
                    expect.at = if is_lookup { end.saturating_sub(LOOKUP_TIME) } else { end };
                }
                CheckTime::Throughout => expect.to = Some(end),
                CheckTime::Stated(_) => {}
            }
        }
        // Answers that other steps follow are premises, and the properties are then the question.
        let has_question = !self.expects.is_empty()
            || self.steps.last().is_some_and(|step| step.answer_id().is_some());
        let is_checked_at_end = |it: &ScriptExpect| {
            it.start == Start::Fixed
                && !matches!(omitted.check_time(it.position), CheckTime::Stated(_))
        };
        self.ends_early = omitted.duration
            && self.ending.is_none()
            && has_question
            && !self.expects.iter().any(is_checked_at_end);
    }

    /// Says in one line what the defaults are for this file, over all seeds.
    pub(crate) fn describe_defaults(&self) -> Option<String> {
        let ranges = self.ranges.as_ref()?;
        let omitted = &ranges.omitted;
        let range = |time: &dyn Fn(&Self) -> Option<Duration>| {
            let lowest = time(self)?;
            let highest = time(self.highest())?;
            Some(between(lowest.min(highest), lowest.max(highest)))
        };
        let over = range(&|it| {
            it.herds.iter().zip(&omitted.over).filter(|it| *it.1).map(|it| it.0.over).max()
        });
        let duration = range(&|it| omitted.duration.then_some(it.duration));
        let timeout = self.upkeep.election_timeout.filter(|_| omitted.election_timeout);
        let like = if self.defers_commits() { " as in lessor-server" } else { "" };
        let parts = [
            omitted.members.then(|| format!("a cluster of {}", self.founders().count())),
            omitted.log.then(|| format!("log {}{like}", self.log_name)),
            timeout.map(|it| format!("election timeout {}", Span(it))),
            ranges.environment.ttl.map(|it| format!("a TTL of {}", Span(it))),
            over.map(|it| format!("clients start within {it}")),
            duration.map(|it| {
                if self.ends_early {
                    "end after the last check".to_owned()
                } else {
                    format!("end at {it}")
                }
            }),
        ];
        parts.into_iter().flatten().reduce(|all, next| format!("{all}; {next}"))
    }
}

/// A third of a TTL, in the whole milliseconds that a file can state.
pub(super) fn third(ttl: Duration) -> Duration {
    whole_millis(ttl / 3)
}

/// Truncates a time, because a file holds no finer one, and a saved scenario must replay exactly as its seed ran.
pub(crate) fn whole_millis(time: Duration) -> Duration {
    Duration::new(time.as_secs(), time.subsec_millis() * 1_000_000)
}
