//! A scenario as it unfolds: its steps and herds, the log, the disks, the oracle and the trace.
//!
//! It decides everything that happens and does nothing of it: it is told the time and what it asked
//! for, and says what must be done as [`HostAction`]s. No clock, no thread, no madsim.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use lessor::{Config, Entry, Instant, MemberId};
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::SeedableRng;

use crate::env::consensus::{Consensus, OwnLog};
use crate::env::disk::FaultyDisk;
use crate::env::lessee::Lessee;
use crate::env::packet::Content;
use crate::env::raft::{Note, Raft};
use crate::judge::{Event, Finding, Kind, OverBy, Registry, Role};
use crate::model::clock::Clock;
use crate::record::events::{Detail, EventLog};
use crate::record::recorder::WithRole;
use crate::record::trace::Focus;
use crate::scenario::{self, Expectation, FaultKind, PartName, Script};

use self::agenda::{Agenda, Due};
use self::audit::Audit;
use self::calls::Calls;
use self::clients::Clients;
use self::deployment::Deployment;
use self::elections::Elections;
use self::guard::Herds;
use self::health::Vitals;
use self::injected::Injected;
use self::injectors::Injectors;
use self::links::Links;
use self::machine::{Machines, Process};
use self::report::Findings;
use self::watch::Watch;

mod action;
mod agenda;
mod audit;
mod calls;
mod clients;
mod deployment;
mod elections;
mod ending;
mod expect;
mod group;
mod guard;
mod health;
mod inject;
mod injected;
mod injectors;
mod links;
mod machine;
mod member;
mod obligations;
mod process;
mod recorded;
mod report;
mod streams;
#[cfg(test)]
mod tests;
mod watch;

pub(crate) use self::action::{ClientTask, HostAction};
pub(crate) use self::deployment::Restored;
pub(crate) use self::recorded::Recorded;
pub use self::recorded::Recording;
pub(crate) use self::streams::{Pipe, Readable, Written};

/// A scenario that is being replayed.
pub(crate) struct World {
    scenario: Arc<Script>,
    /// Virtual time since the start, as it was told last.
    now: Duration,
    phase: Phase,
    /// When it is stopped, before its end.
    until: Option<Duration>,
    /// When the RNGs switch to another seed, until they have.
    fork: Option<Fork>,
    agenda: Agenda,
    /// When the host will next call `advance` by itself.
    armed: Duration,
    actions: VecDeque<HostAction>,

    log: Consensus,
    machines: Machines,
    links: Links,
    deployment: Deployment,
    herds: Herds,
    calls: Calls,
    clients: Clients,
    injected: Injected,
    injectors: Injectors,
    elections: Elections,
    /// RNG for disks, custom logs and new stores.
    random: ChaCha8Rng,
    logs: ChaCha8Rng,
    stores: ChaCha8Rng,

    /// Whether the log begins anew where the first store that is opened ends.
    restores: bool,
    vitals: Vitals,
    audit: Option<Audit>,

    watch: Watch,
    findings: Findings,
}

/// A time after which a run continues with another RNG seed.
#[expect(missing_docs, reason = "the names say it all")]
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Fork {
    pub at: Duration,
    pub seed: u64,
}

/// How far a run is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Phase {
    /// Faults happen.
    Faulty,
    /// The ending has begun: faults are over for its core.
    Healed,
    /// The scenario's time is up, and its workload has stopped.
    Audit,
    /// It has ended, or was stopped.
    Over,
}

impl World {
    /// The world before the first moment of a scenario.
    #[must_use]
    pub(crate) fn new(scenario: &Script) -> Self {
        let log = if scenario.log_name == PartName::MODELLED {
            let compact_every = scenario.upkeep.compact_every;
            let random = stream(scenario.seed, RAFT);
            let raft = Raft::new(scenario.members, scenario.log, compact_every, random);
            Consensus::Modelled(Box::new(raft))
        } else {
            Consensus::Own(OwnLog::default())
        };
        let mut world = Self {
            now: Duration::ZERO,
            phase: Phase::Faulty,
            until: None,
            fork: None,
            armed: Duration::ZERO,
            agenda: Agenda::default(),
            actions: VecDeque::new(),
            machines: Machines::new(scenario),
            links: Links::new(scenario.network, stream(scenario.seed, NETWORK)),
            deployment: Deployment::new(scenario),
            herds: Herds::default(),
            calls: Calls::default(),
            clients: Clients::default(),
            injected: Injected::default(),
            injectors: Injectors::default(),
            elections: Elections::new(stream(scenario.seed, ELECTIONS)),
            random: stream(scenario.seed, DISKS),
            logs: stream(scenario.seed, LOGS),
            stores: stream(scenario.seed, STORES),
            restores: false,
            vitals: Vitals::new(scenario),
            audit: None,
            watch: Watch::new(scenario),
            findings: Findings::default(),
            scenario: Arc::new(scenario.clone()),
            log,
        };
        world.plan_scenario();
        for member in world.members() {
            world.boot(member);
        }
        world
    }

    fn plan_scenario(&mut self) {
        let scenario = self.scenario.clone();
        for (number, step) in scenario.steps.iter().enumerate() {
            self.agenda.plan(step.at, Due::Step(number));
        }
        for (number, expect) in scenario.expects.iter().enumerate() {
            if let Expectation::At { at, .. } = expect.what {
                self.agenda.plan(at, Due::Expect(number));
            }
        }
        let rate = scenario.clocks.lessees_ppm;
        let lessees = scenario.herds.iter().flat_map(|herd| Lessee::herd(herd, rate));
        for (number, (at, lessee)) in lessees.enumerate() {
            self.agenda.plan(at, Due::Lessee(number));
            self.herds.lessees.push(lessee);
        }
        if scenario.runs_raft_host() {
            self.agenda.plan(Duration::ZERO, Due::Health);
        }
        if let Some(ending) = &scenario.ending {
            self.agenda.plan(ending.at, Due::Ending);
        }
    }

    /// The settings of a member.
    #[must_use]
    pub(crate) fn config(&self, member: MemberId) -> &Config {
        self.scenario.config.of(member)
    }

    /// Has it show more than what is always shown.
    pub(crate) fn look_at(&mut self, focus: &Focus) {
        self.watch.recorder.look_at(focus);
        for (member, machine) in self.machines.iter() {
            machine.disk.note_operations(focus.sees_disk(member));
        }
    }

    pub(crate) fn hash_only(&mut self) {
        self.watch.recorder.hash_only = true;
    }

    /// Builds the registered checkers. Call it before the first event.
    pub(crate) fn set_checkers(&mut self, registry: &Registry) {
        self.watch.oracle.set_checkers(registry, &self.scenario);
    }

    /// Has it write its events as data.
    pub(crate) fn record_events(&mut self, detail: &Detail) {
        self.watch.events =
            Some(Box::new(EventLog::new(&(&*self.scenario).into(), detail.clone())));
    }

    /// Has it stop at a moment, before its end if that is later. Nothing of the end is judged then.
    pub(crate) fn stop_at(&mut self, until: Duration) {
        let duration = self.scenario.duration;
        self.until = Some(until).filter(|at| *at < duration || *at > duration && self.has_audit());
    }

    /// Reseeds the RNGs after a given time.
    pub(crate) fn fork(&mut self, fork: Fork) {
        self.fork = Some(fork);
    }

    /// How many numbers the executor is to draw and forget, so that its RNG diverges too.
    pub(crate) fn poll_fork(&mut self) -> Option<u64> {
        let Fork { seed, .. } = self.fork.take_if(|fork| self.now > fork.at)?;
        self.random = stream(seed, DISKS);
        self.elections.draw_from(stream(seed, ELECTIONS));
        self.logs = stream(seed, LOGS);
        self.stores = stream(seed, STORES);
        self.links.draw_from(stream(seed, NETWORK));
        self.order(|raft, _| raft.draw_from(stream(seed, RAFT)));
        Some(1 + seed % 1_009)
    }

    /// Tells it the time, which whatever it is told next happens at.
    pub(crate) fn set_now(&mut self, now: Duration) {
        self.now = now;
    }

    /// Does what is due.
    pub(crate) fn advance(&mut self) {
        while !self.has_ended()
            && let Some(due) = self.agenda.pop_due(self.now)
        {
            match due {
                Due::Step(step) => self.step(step),
                Due::Expect(position) => self.expect(position),
                Due::Lessee(_) | Due::AskAgain(_) if self.phase == Phase::Audit => {}
                Due::Lessee(number) => self.act(number),
                Due::AskAgain(step) => self.ask_of_step(step, true),
                Due::GiveUp(call) => self.give_up(call),
                Due::Resume(member, process) => self.resume(member, process),
                Due::Over(step) => self.over(step),
                Due::Send(packet) => self.hand_over(packet),
                Due::Arrive(packet, process) => self.arrive(packet, process),
                Due::Injector(step) => self.wake_injector(step),
                Due::Health => {
                    self.update_health();
                    self.agenda.plan(self.now + health::SAMPLE_INTERVAL, Due::Health);
                }
                Due::Client(due) => self.client_due(due),
                Due::Ending => self.begin_ending(),
                Due::Probe(number) => self.send_probe(number),
                Due::Audit => self.continue_audit(),
                Due::Elect => self.hold_election(),
                Due::Revive(member) => self.revive(member),
            }
        }
        self.log.advance(self.now);
        self.settle();
        if self.until.is_some_and(|until| self.now >= until) && !self.has_ended() {
            self.phase = Phase::Over;
            self.watch.oracle.tell_deviation();
            self.watch.recorder.finish(self.now);
        }
        if self.now >= self.scenario.duration && self.phase != Phase::Audit && !self.has_ended() {
            self.time_is_up();
        }
    }

    /// How long the host may sleep before it calls [`advance`](Self::advance).
    pub(crate) fn arm_timer(&mut self) -> Duration {
        self.armed = self.poll_timeout().max(self.now + Duration::from_micros(1));
        self.armed - self.now
    }

    /// Whether the host must wake up before its timer.
    pub(crate) fn needs_host(&self) -> bool {
        !self.actions.is_empty() || self.has_ended() || self.poll_timeout() < self.armed
    }

    fn poll_timeout(&self) -> Duration {
        let next = self.agenda.poll_timeout().into_iter().chain(self.log.poll_timeout());
        let end = (self.phase != Phase::Audit).then_some(self.scenario.duration);
        next.chain(end).chain(self.until).min().unwrap_or_default()
    }

    /// Ends a run that was cancelled, so that its tasks end too.
    pub(crate) fn abandon(&mut self) {
        self.phase = Phase::Over;
    }

    /// The next thing to be done.
    pub(crate) fn poll_action(&mut self) -> Option<HostAction> {
        self.actions.pop_front()
    }

    /// Whether the scenario is over, or something was wrong: what would follow proves nothing.
    #[must_use]
    pub(crate) fn has_ended(&self) -> bool {
        self.phase == Phase::Over || !self.watch.oracle.violations().is_empty()
    }

    /// A member's clock: each has an epoch and a rate of its own.
    #[must_use]
    pub(crate) fn clock(&self, member: MemberId) -> Clock {
        self.machines.of(member).clock
    }

    /// A member's disk.
    #[must_use]
    pub(crate) fn disk(&self, member: MemberId) -> FaultyDisk {
        self.machines.of(member).disk.clone()
    }

    /// Where a member's log keeps itself, if it is a custom log.
    #[must_use]
    pub(crate) fn log_disk(&self, member: MemberId) -> FaultyDisk {
        self.machines.of(member).log_disk.clone()
    }

    /// Whether each member has its log in the file of its leases.
    #[must_use]
    pub(crate) fn log_is_in_store(&self) -> bool {
        self.scenario.log_is_in_store()
    }

    /// The numbers of all members that have not left the group.
    pub(crate) fn members(&self) -> impl Iterator<Item = MemberId> + use<> {
        self.machines.members().collect::<Vec<_>>().into_iter()
    }

    /// Those that found the group.
    #[must_use]
    pub(crate) fn founders(&self) -> Vec<MemberId> {
        self.deployment.founders.clone()
    }

    /// Whether a member's machine has lost its power.
    #[must_use]
    pub(crate) fn power_is_off(&self, member: MemberId) -> bool {
        self.machines.of(member).disk.power_is_off()
    }

    /// Tells all that judge, count and write that something happens.
    fn emit(&mut self, member: Option<MemberId>, kind: Kind<'_>) {
        let clock = member.map_or(Instant::ZERO, |member| self.clock(member).read(self.now));
        self.emit_event(&Event { now: self.now, member, clock, kind });
    }

    /// The same of a member, at a moment of its clock.
    fn emit_at(&mut self, clock: Instant, member: MemberId, kind: Kind<'_>) {
        self.emit_event(&Event { now: self.now, member: Some(member), clock, kind });
    }

    fn emit_event(&mut self, event: &Event<'_>) {
        self.watch.judge(event);
        let member = event.member.map(|member| self.with_role(member));
        let clock = event.member.map(|member| self.machines.of(member).clock);
        self.watch.write(event, member, clock);
        self.call_injectors(None, |injector, context| {
            injector.on_event(context, event);
            false
        });
    }

    /// Ends the run with a violation that no event has caused.
    pub(crate) fn report_violation(&mut self, finding: impl Into<Finding>) {
        if !self.has_ended() {
            self.watch.oracle.report(self.now, finding.into());
            self.watch.write_violations(self.now);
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

    /// As what a member runs, if it does.
    fn role(&self, member: MemberId) -> Role {
        if self.watch.oracle.is_primary(member) {
            Role::Primary
        } else if self.log.leader() == Some(member) {
            Role::Leader
        } else {
            Role::Follower
        }
    }

    fn step(&mut self, step: usize) {
        if let Some(injection) = self.scenario.steps[step].action.injection().cloned() {
            return self.start_injector(step, &injection);
        }
        if step >= self.original_steps() {
            self.injectors.pending_steps -= 1;
            if self.phase != Phase::Faulty {
                return;
            }
        }
        match self.scenario.steps[step].action.clone() {
            scenario::Instruction::Request { .. } => self.ask_of_step(step, false),
            scenario::Instruction::Inject(_) => unreachable!(),
            scenario::Instruction::Fault(fault) => {
                self.fault(step, &fault);
                self.update_health();
            }
        }
        self.settle();
    }

    fn boot(&mut self, member: MemberId) {
        let machine = self.machines.of_mut(member);
        machine.since = self.now;
        machine.process = Process::Opening;
        machine.processes += 1;
        machine.inherited = machine.committing;
        (machine.resigned, machine.log_fails, machine.is_failing) = (false, false, false);
        machine.heard_by.clear();
        machine.highest_reading = Instant::ZERO;
        self.actions.push_back(HostAction::Boot(member));
    }

    fn down(&mut self, member: MemberId) {
        // It may not have saved what it has heard.
        for other in self.members() {
            self.machines.of_mut(other).heard_by.remove(&member);
        }
        let machine = self.machines.of_mut(member);
        machine.process = Process::Down;
        machine.paused = false;
        machine.inbox.clear();
        let ended = self.injected.lasting.process_ended(member);
        self.are_over(&ended, OverBy::Process);
        let all_down = self.machines.iter().all(|(_, machine)| !machine.is_started());
        self.emit(Some(member), Kind::Down { all: all_down && self.machines.len() > 1 });
        self.log.crash(self.now, member);
        self.update_health();
        if self.phase != Phase::Faulty {
            self.agenda.plan(self.now + REVIVAL, Due::Revive(member));
        }
    }

    /// Takes what the log has to say, and hands on what it has for the members.
    fn settle(&mut self) {
        for note in self.log.take_notes() {
            self.note(&note);
        }
        let seen = self.watch.oracle.last_committed();
        let entries: Vec<Entry> = self.log.committed_after(seen).cloned().collect();
        for entry in &entries {
            self.emit(None, Kind::Committed(entry));
        }
        while let Some((member, event)) = self.log.poll_event() {
            self.actions.push_back(HostAction::Deliver(member, event));
        }
        while let Some(envelope) = self.log.poll_message() {
            self.post(Content::Raft(envelope));
        }
        self.watch_leader();
    }

    /// Orders the modelled log about, if the scenario has that.
    fn order(&mut self, order: impl FnOnce(&mut Raft, Duration)) {
        if let Some(raft) = self.log.modelled() {
            order(raft, self.now);
        }
    }

    /// Something happened to the log.
    fn note(&mut self, note: &Note) {
        let member = match note {
            Note::Elected { leader, .. } => {
                self.injected.election_ends(*leader, true);
                None
            }
            Note::Deposed { .. } => None,
            Note::Lost { member, .. } => {
                self.injected.has_effect(FaultKind::Lose);
                self.vitals.record.disturb(self.now);
                Some(*member)
            }
            Note::Repeated => {
                self.injected.has_effect(FaultKind::Repeat);
                None
            }
            Note::NotElected { candidate, .. } => {
                self.injected.election_ends(*candidate, false);
                None
            }
            Note::Overwritten { member, .. }
            | Note::Installed { member, .. }
            | Note::Fenced { member, .. } => Some(*member),
        };
        self.emit(member, Kind::Log(note));
        if let Note::Elected { leader, .. } = note {
            self.check_election(*leader);
        }
        if let Note::Elected { .. } | Note::Deposed { .. } = note {
            self.update_health();
        }
    }

    /// Whether a member's machine or process is gone, while its driver does not know yet.
    fn is_dead(&self, member: MemberId) -> bool {
        !self.machines.is_started(member)
    }
}

/// A named RNG stream from a scenario's seed.
fn stream(seed: u64, stream: u64) -> ChaCha8Rng {
    let mut random = ChaCha8Rng::seed_from_u64(seed);
    random.set_stream(stream);
    random
}

/// The RNG streams.
const RAFT: u64 = 1;
const DISKS: u64 = 2;
const ELECTIONS: u64 = 3;
const NETWORK: u64 = 4;
const LOGS: u64 = 5;
const STORES: u64 = 6;
const TUNING: u64 = 7;
/// After this time a member of the core that ended is started again.
const REVIVAL: Duration = Duration::from_millis(500);
