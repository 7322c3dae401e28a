//! The state of a simulation run. It does no I/O: the host gives it the time and what has happened, and executes its
//! [`HostAction`]s.
//!
//! The state lives in the types of [`parts`] and [`clients`]. The other files coordinate them, one concern each.

use std::time::Duration;

use lessor::{Config, Instant, MemberId, Request};

use self::audit::resources::Levels;
use self::clients::Clients;
use self::own_parts::OwnParts;
pub(crate) use self::own_parts::Sharing;
use self::parts::agenda::{Agenda, ClientDue, Due};
use self::parts::calls::{Caller, Calls};
use self::parts::deployment::Deployment;
use self::parts::expectations::Expectations;
use self::parts::faults::Faults;
use self::parts::health::HealthMonitor;
use self::parts::herds::Herds;
use self::parts::log::Log;
use self::parts::machines::Machines;
use self::parts::network::Network;
use self::parts::observers::Observers;
use self::parts::roles::Roles;
use self::parts::run::{Phase, Run};
use self::parts::steps::{Steps, Task};
use self::scheduler::StepScheduler;
use crate::env::lessee::Lessee;
use crate::judge::parts::Parts;
use crate::judge::{Event, Finding, Kind, Registry, Role, Topic};
use crate::record::events::Detail;
use crate::record::recorder::WithRole;
use crate::record::trace::{Focus, Line};
use crate::scenario::{Condition, Instruction, Origin, Script, Start};

mod audit;
mod clients;
mod database_server;
mod ending;
mod expect;
mod health;
mod inject;
mod injectors;
mod lifecycle;
mod member;
mod messages;
mod operations;
mod own_parts;
mod parts;
mod recorded;
mod reopen;
mod replication;
mod report;
mod requests;
mod roles;
mod scheduler;
mod store;
mod streams;
mod tap;
#[cfg(test)]
mod tests;

pub(crate) use self::clients::{CallFault, Summary};
pub(crate) use self::clients::{Life, renewed};
pub use self::clients::{Severity, UNRENEWED_LEASE, Warning};
pub(crate) use self::operations::Restored;
pub(crate) use self::parts::action::{ClientTask, HostAction};
pub(crate) use self::parts::pipe::{Endpoint, Pipe, Readable, Route, Written};
pub use self::parts::run::Fork;
pub(crate) use self::recorded::Recorded;
pub use self::recorded::Recording;
pub(crate) use self::reopen::Recovered;
pub(crate) use self::report::REQUIREMENTS;

pub(crate) const UNSERVED: &str =
    "no member served it; let the faults end, or state the `answer` that you expect";

/// A scenario that is being run.
pub(crate) struct World {
    scenario: Script,
    run: Run,
    agenda: Agenda,

    log: Log,
    machines: Machines,
    network: Network,
    deployment: Deployment,

    steps: Steps,
    scheduler: Option<StepScheduler>,
    expectations: Expectations,
    roles: Roles,
    faults: Faults,
    herds: Herds,
    pub(crate) clients: Clients,
    calls: Calls,
    own: OwnParts,

    health: HealthMonitor,
    levels: Levels,
    observers: Observers,
}

impl World {
    pub(crate) fn new(scenario: &Script) -> Self {
        let drawn = scenario.drawn();
        let scenario = &drawn;
        let setup =
            [(scenario.summary(), Topic::Setup), (scenario.describe_triggers(), Topic::Routine)];
        let mut world = Self {
            run: Run::default(),
            agenda: Agenda::default(),
            log: Log::new(scenario),
            machines: Machines::new(scenario),
            network: Network::new(scenario),
            deployment: Deployment::new(scenario),
            steps: Steps::new(scenario),
            scheduler: None,
            expectations: Expectations::default(),
            roles: Roles::new(scenario.seed),
            faults: Faults::default(),
            herds: Herds::new(scenario.seed),
            clients: Clients::default(),
            calls: Calls::default(),
            own: OwnParts::new(),
            health: HealthMonitor::new(scenario),
            levels: Levels::default(),
            observers: Observers::new(scenario),
            scenario: drawn,
        };
        // What a trigger injects has lines of its own.
        for (lines, topic) in setup {
            for words in lines {
                let line = Line { at: Duration::ZERO, member: None, kind: "setup", words };
                world.observers.recorder_mut().show(line, topic.into());
            }
        }
        match world.scenario.times_from {
            Origin::Start => world.plan_scenario(),
            Origin::FirstPrimary => {
                _ = world.agenda.plan(Duration::ZERO, Due::FirstPrimary(Duration::ZERO));
            }
        }
        for member in world.members() {
            world.boot(member);
        }
        world
    }

    fn plan_scenario(&mut self) {
        for (number, step) in self.scenario.steps.iter().enumerate() {
            if step.start == Start::Fixed {
                self.agenda.plan(step.at, Due::Step(number));
            }
        }
        self.expectations = Expectations::new(&self.scenario);
        for number in 0..self.scenario.expects.len() {
            if self.scenario.expects[number].start == Start::Fixed {
                self.plan_expectation(number);
            }
        }
        self.scheduler = StepScheduler::new(&self.scenario, self.observers.fulfilment_mut().origin);
        self.run_scheduler();
        let scenario = &self.scenario;
        let rate = scenario.clocks.lessees_ppm;
        for herd in &scenario.herds {
            for (at, lessee) in Lessee::herd(herd, rate) {
                self.agenda
                    .plan(at, Due::HerdClient(self.herds.add(lessee.with_policy(herd.policy))));
            }
        }
        if scenario.runs_raft_host() {
            self.agenda.plan(Duration::ZERO, Due::Health);
        }
        if let Some(ending) = &scenario.ending {
            self.agenda.plan(ending.at, Due::Ending);
        }
    }

    fn plan_expectation(&mut self, number: usize) {
        let expect = &self.expectations[number].expect;
        if !matches!(expect.condition, Condition::Expired { .. }) {
            self.agenda.plan(expect.at, Due::Expect(number));
            if let Some(to) = expect.to {
                self.agenda.plan(to, Due::ExpectEnds(number));
            }
        }
    }

    /// The time of a timer that the [scheduler](scheduler) may have postponed.
    #[expect(clippy::wildcard_enum_match_arm, reason = "the others keep their times")]
    fn time_of(&self, due: &Due) -> Option<Duration> {
        match *due {
            Due::Expect(number) => Some(self.expectations[number].expect.at),
            Due::ExpectEnds(number) => self.expectations[number].expect.to,
            Due::Ending => self.scenario.ending.as_ref().map(|ending| ending.at),
            Due::Client(ClientDue::Finish) => self.scheduler.as_ref().map(|_| self.finish_at()),
            _ => None,
        }
    }

    pub(crate) fn scenario(&self) -> &Script {
        &self.scenario
    }

    fn parts(&self) -> Parts {
        self.observers.oracle().parts
    }

    fn parts_mut(&mut self) -> &mut Parts {
        &mut self.observers.oracle_mut().parts
    }

    pub(crate) fn config(&self, member: MemberId) -> &Config {
        self.scenario.config.of(member)
    }

    /// Adds the selected events to the trace.
    pub(crate) fn set_focus(&mut self, focus: &Focus) {
        self.observers.recorder_mut().look_at(focus);
        for member in self.machines.ids() {
            self.machines.storage(member).disk().note_operations(focus.sees_disk(member));
        }
    }

    pub(crate) fn hash_only(&mut self) {
        self.observers.recorder_mut().hash_only = true;
    }

    /// Skips the checks of the engine's properties, and the coverage.
    pub(crate) fn trust_engine(&mut self) {
        self.observers.oracle_mut().trust_engine();
    }

    /// Builds the registered checkers. Call it before the first event.
    pub(crate) fn set_checkers(&mut self, registry: &Registry) {
        self.observers.oracle_mut().set_checkers(registry, &self.scenario);
    }

    /// Enables the event log.
    pub(crate) fn record_events(&mut self, detail: &Detail) {
        self.observers.record_events(&self.scenario, detail);
    }

    /// Stops the run at `until`, unless it ends first. The final checks are then skipped.
    pub(crate) fn stop_at(&mut self, until: Duration) {
        let duration = self.scenario.duration;
        let is_early = self.scenario.times_from != Origin::Start
            || until < duration
            || until > duration && self.has_audit();
        self.run.stop_at(is_early.then_some(until));
    }

    /// Calls the debugger's breakpoint at this step.
    pub(crate) fn break_at(&mut self, step: u64) {
        self.observers.break_at(step);
    }

    /// Reseeds the RNGs after a given time.
    pub(crate) fn fork(&mut self, fork: Fork) {
        self.run.fork_at(fork);
    }

    /// How many numbers the executor is to draw and discard, so that its RNG diverges too.
    pub(crate) fn poll_fork(&mut self) -> Option<u64> {
        let seed = self.run.poll_fork()?;
        self.machines.reseed(seed);
        self.network.reseed(seed);
        self.log.reseed(seed);
        self.roles.reseed(seed);
        self.herds.reseed(seed);
        Some(1 + seed % 1_009)
    }

    /// Sets the virtual time of the calls that follow.
    pub(crate) fn set_now(&mut self, now: Duration) {
        if self.expectations.is_watching {
            self.watch_until(now);
        }
        self.run.set_now(now);
    }

    fn now(&self) -> Duration {
        self.run.now()
    }

    /// Handles all timers that are due.
    pub(crate) fn advance(&mut self) {
        while !self.has_ended()
            && let Some(due) = self.agenda.pop_due(self.now())
        {
            if let Some(later) = self.time_of(&due).filter(|time| *time > self.now()) {
                self.agenda.plan(later, due);
                continue;
            }
            match due {
                Due::FirstPrimary(waited) => self.await_first_primary(waited),
                Due::Step(step) => {
                    self.step(step);
                    self.run_scheduler();
                }
                Due::Scheduler => self.run_scheduler(),
                Due::Expect(number) => self.begin_expectation(number),
                Due::ExpectEnds(number) => self.end_expectation(number),
                Due::HerdClient(_) | Due::Retry(_) if self.run.phase() == Phase::Audit => {}
                Due::HerdClient(number) => self.run_herd_client(number),
                Due::Retry(step) => self.retry_step(step),
                Due::Promote(step, member) => {
                    self.add_step(step, Instruction::request(Some(member), Request::Promote));
                }
                Due::Timeout(call) => self.handle_call_timeout(call),
                Due::Resume(member, process) => self.resume(member, process),
                Due::Restart(member, process) => self.end_downtime(member, process),
                Due::FaultEnds(step) => self.expire_fault(step),
                Due::Send(packet) => self.transmit(packet),
                Due::Arrive(packet, process) => self.arrive(packet, process),
                Due::Injector(step) => self.wake_injector(step),
                Due::Health => {
                    self.update_health();
                    self.agenda.plan(self.now() + health::SAMPLE_INTERVAL, Due::Health);
                }
                Due::Client(due) => self.client_due(due),
                Due::Ending => self.begin_ending(),
                Due::Probe(number) => self.send_probe(number),
                Due::ReadBack => self.send_read(),
                Due::Audit => self.continue_audit(),
                Due::Elect(at) => self.hold_election(at),
                Due::Revive(member) => self.revive(member),
            }
        }
        self.log.consensus_mut().advance(self.run.now());
        self.drain_log();
        if self.run.until().is_some_and(|until| self.now() >= until) && !self.has_ended() {
            self.run.stop();
            self.observers.report_deviation();
            self.observers.recorder_mut().finish(self.run.now());
        }
        if self.now() >= self.time_up_at()
            && self.run.phase() != Phase::Audit
            && !self.has_ended()
            && !self.clients.awaits_final_checks()
        {
            self.time_is_up();
        }
    }

    /// How long the host may sleep before it calls [`advance`](Self::advance).
    pub(crate) fn arm_timer(&mut self) -> Duration {
        let at = self.poll_timeout().max(self.now() + Duration::from_micros(1));
        self.agenda.arm(at);
        at - self.now()
    }

    /// Whether the host must wake up before its timer.
    pub(crate) fn needs_host(&self) -> bool {
        self.agenda.has_actions() || self.has_ended() || self.poll_timeout() < self.agenda.armed()
    }

    fn poll_timeout(&self) -> Duration {
        let next =
            self.agenda.poll_timeout().into_iter().chain(self.log.consensus().poll_timeout());
        let end = (self.run.phase() != Phase::Audit).then(|| self.time_up_at());
        next.chain(end).chain(self.run.until()).min().unwrap_or_default()
    }

    /// Marks a run that the host has left before its end as stopped, so that it cannot be clean.
    pub(crate) fn stop_unless_ended(&mut self) {
        if !self.has_ended() {
            self.run.stop_at(Some(self.now()));
        }
    }

    /// Ends a run that was cancelled, so that its tasks end too.
    pub(crate) fn cancel(&mut self) {
        self.run.stop();
    }

    pub(crate) fn poll_action(&mut self) -> Option<HostAction> {
        self.agenda.poll_action()
    }

    /// Whether the run is over or has a violation. Checks after a violation would prove nothing.
    pub(crate) fn has_ended(&self) -> bool {
        self.run.phase() == Phase::Over || !self.observers.oracle().findings().is_empty()
    }

    /// Whether the ending has not begun.
    fn allows_faults(&self) -> bool {
        self.run.phase() == Phase::Faulty
    }

    /// The numbers of all members that have not left the group.
    pub(crate) fn members(&self) -> impl Iterator<Item = MemberId> + use<> {
        self.machines.members().collect::<Vec<_>>().into_iter()
    }

    fn step(&mut self, step: usize) {
        if !self.resolve_step(step) {
            return;
        }
        if self.steps.is_optional_harm(step) && self.run.skips_harm(self.scenario.steps[step].at) {
            self.faults.outcomes.begin(self.run.now(), step, None, 1);
            self.faults.outcomes.record_effect(step);
            return self.steps.set_end(step, self.now() + self.scenario.steps[step].time_to_end());
        }
        let timeout = self.client_timeout();
        match self.steps.start(self.now(), step, self.allows_faults(), timeout) {
            None => return,
            Some(Task::Inject(injection)) => return self.start_custom(step, &injection),
            Some(Task::Operation(operation)) => return self.start_operation(step, &operation),
            Some(Task::Request(to)) => {
                self.faults.outcomes.begin(self.run.now(), step, None, 1);
                if self.steps.must_be_served(step) {
                    self.faults.outcomes.explain(step, UNSERVED);
                } else {
                    self.faults.outcomes.record_effect(step);
                }
                self.discount_idle_role_change(step, to);
                self.send_request(Caller::Step(step), to, self.steps.request(step), false);
            }
            Some(Task::Fault(fault)) if !fault.kind().is_primitive() => {
                return self.start_fault(step, &fault);
            }
            Some(Task::Fault(fault)) => {
                self.inject_fault(step, &fault);
                self.update_health();
            }
        }
        self.drain_log();
    }

    /// Passes an event to the observers and injectors.
    pub(crate) fn emit(&mut self, member: Option<MemberId>, kind: Kind<'_>) {
        let clock = member.map_or(Instant::ZERO, |member| self.clock(member).read(self.now()));
        self.emit_event(&Event { now: self.now(), member, clock, kind });
    }

    /// As `emit`, with a given reading of the member's clock.
    fn emit_at(&mut self, clock: Instant, member: MemberId, kind: Kind<'_>) {
        self.emit_event(&Event { now: self.now(), member: Some(member), clock, kind });
    }

    fn emit_event(&mut self, event: &Event<'_>) {
        self.observers.judge(event);
        let member = event.member.map(|member| self.with_role(member));
        let clock = event.member.map(|member| self.clock(member));
        self.observers.write(event, member, clock);
        self.call_injectors(None, |injector, context| {
            injector.on_event(context, event);
            false
        });
    }

    /// Ends the run with a violation that no event has caused.
    pub(crate) fn report_violation(&mut self, finding: Finding) {
        if !self.has_ended() {
            self.observers.report_violation(self.now(), finding);
        }
    }

    /// Passes an event to the checkers, but not to the trace or the injectors.
    pub(crate) fn check(&mut self, member: Option<MemberId>, kind: Kind<'_>) {
        if !self.has_ended() {
            let clock = member.map_or(Instant::ZERO, |member| self.clock(member).read(self.now()));
            self.observers.check(&Event { now: self.now(), member, clock, kind });
        }
    }

    /// A member, with the letter of its role.
    fn with_role(&self, member: MemberId) -> WithRole {
        let letter = match self.role(member) {
            _ if !self.machines.is_up(member) => '-',
            Role::Primary => 'P',
            Role::Leader => 'L',
            Role::Follower => 'F',
        };
        (member, letter)
    }

    fn role(&self, member: MemberId) -> Role {
        if self.observers.oracle().is_primary(member) || self.machines.process(member).is_primary()
        {
            Role::Primary
        } else if self.log.leader() == Some(member) {
            Role::Leader
        } else {
            Role::Follower
        }
    }
}
