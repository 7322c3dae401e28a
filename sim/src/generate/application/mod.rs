//! Scenarios for a user's application. Their faults end after two thirds of the run.

use std::time::Duration;

use lessor::MemberId;

use self::calibration::Calibration;
use self::kinds::kind_of;
use self::servers::{add_behaviours, add_member_changes, add_server_faults};
use self::targeted::{Targeted, member_faults};
use super::clients::{client_faults, client_step, correlated, longest_fault_ms, single_cut_offs};
use super::draw::Draw;
use super::swarm::faults::Limits;
use super::{add_stress, step};
use crate::scenario::behaviour::{Behaviour, Occurrence};
use crate::scenario::client_fault::{ClientAction, ClientFault, ClientWindow};
use crate::scenario::deployment::Settings;
use crate::scenario::operation::{Activity, Procedure, Workload};
use crate::scenario::{Ending, MemberClock, PartName, Script, ScriptStep, Span};

pub(super) mod calibration;
pub(super) mod kinds;
mod rotation;
mod servers;
mod targeted;

/// Elections take as long as in production, with a third of the heartbeats.
const ELECTION_TICKS: u32 = 3;

/// A test's description of its application and its cluster.
pub(crate) struct Deployed {
    /// The cluster's shape, without faults.
    pub(crate) empty: Script,
    pub(crate) clients: Vec<String>,
    /// Whether the members run a server program.
    pub(crate) has_servers: bool,
    pub(crate) is_on_raft: bool,
    /// The behaviours of etcd that the servers can imitate.
    pub(crate) behaviours: &'static [Behaviour],
    /// The kinds of faults that the test does not want.
    pub(crate) left_out: Vec<String>,
}

/// Draws the names of a seed's episodes, with a function that returns a number below its argument.
pub(crate) type Plan = fn(&mut dyn FnMut(u32) -> u32) -> Vec<&'static str>;

impl Deployed {
    /// Returns an empty calibration, and the scenario whose run fills it in.
    pub(crate) fn calibration(&self) -> (Calibration, Script) {
        let calibration = Calibration::new(self.limits().until);
        let mut steps = vec![await_leader()];
        steps.extend(calibration.steps(&self.clients));
        steps.retain(|step| !self.leaves_out(step));
        (calibration, self.scenario(0, steps))
    }

    /// Returns the scenario without faults.
    pub(crate) fn baseline(&self) -> Script {
        let mut scenario = self.scenario(0, vec![await_leader()]);
        "no-faults".clone_into(&mut scenario.name);
        "The run without faults. Commit this file: its test replays it first."
            .clone_into(&mut scenario.story);
        scenario.deployment.election_ticks = ELECTION_TICKS;
        scenario
    }

    /// Generates a scenario that tests the application, with faults aimed at the windows in the calibration.
    pub(crate) fn targeted(&self, seed: u64, calibration: &Calibration) -> Script {
        let mut draw = Draw::stream(seed, "application/faults");
        let mut steps = Vec::from_iter(draw.chance(90).then(await_leader));
        let clients = &self.clients;
        let limits = self.limits();
        let has_servers = self.has_servers;
        let has_connections = self.needs_raft();
        Targeted {
            draw,
            calibration,
            clients,
            limits,
            has_servers,
            has_connections,
            steps: &mut steps,
        }
        .add_faults(seed);
        let mut scenario = self.scenario(seed, steps);
        scenario.deployment.election_ticks = ELECTION_TICKS;
        add_behaviours(&mut scenario, self.behaviours, self.limits().until);
        scenario.steps.retain(|step| !self.leaves_out(step));
        scenario
    }

    pub(crate) fn leaves_out(&self, step: &ScriptStep) -> bool {
        kind_of(&step.action).is_some_and(|kind| self.leaves_out_kind(kind))
    }

    pub(crate) fn leaves_out_kind(&self, kind: &str) -> bool {
        self.left_out.iter().any(|it| it == kind)
    }

    /// Generates a scenario that tests the members. It may have any fault, and may lower these knobs.
    pub(crate) fn swarm(&self, seed: u64, knobs: &[lessor::internal::knobs::Knob]) -> Script {
        let draw = &mut Draw::stream(seed, "application/faults");
        let clients = &self.clients;
        let limits = self.limits();
        let Limits { members, until, .. } = limits;
        let mut steps = Vec::from_iter(draw.chance(90).then(await_leader));
        steps.extend(client_faults(draw, clients, until));
        for _ in 0..draw.below(5) {
            let kind = draw.pick(&Vec::from_iter(member_faults()));
            if members > 1 || !kind.is_link_fault() {
                kind.inject(draw, &limits, &mut steps);
            }
        }
        steps.extend(single_cut_offs(draw, clients, members, until));
        if draw.chance(50) {
            let common = draw.pick(&[None, None, Some(ClientAction::Kill)]);
            steps.extend(correlated(draw, clients, until, common));
        }
        if draw.chance(40) {
            steps.push(start_up_fault(draw, clients, until));
        }
        if self.has_servers {
            add_server_faults(draw, clients, &limits, &mut steps);
        }
        let mut scenario = self.scenario(seed, steps);
        if self.has_servers {
            add_member_changes(&mut scenario);
        }
        add_stress(&mut scenario, knobs);
        scenario
    }

    /// Generates a scenario of operator episodes. Each episode has its own seed, so that removing one does not change
    /// the random choices of the others.
    pub(crate) fn episodes(
        &self,
        seed: u64,
        knobs: &[lessor::internal::knobs::Knob],
        plan: Plan,
    ) -> Script {
        let mut draw = Draw::stream(seed, "episodes");
        let names = plan(&mut |bound| draw.below(bound));
        let episode = |name: &str| {
            let episode =
                Procedure::OperatorEpisode { name: name.to_owned(), seed: draw.below(1 << 30) };
            step(Duration::ZERO, Activity::Admin(episode).once())
        };
        let mut scenario = self.scenario(seed, names.into_iter().map(episode).collect());
        let all = lessor::internal::knobs::ALL
            .iter()
            .chain(lessor_raft::internal::knobs::ALL)
            .chain(knobs);
        scenario.deployment.knobs = lessor::internal::knobs::draw(all, || draw.bits());
        scenario
    }

    /// Moves a user's file to Raft, if the application needs that.
    pub(crate) fn on_own_log(&self, file: &Script) -> Result<Script, String> {
        let needs_raft = self.needs_raft() || self.empty.store == PartName::APPLICATION;
        let log = if needs_raft { &PartName::RAFT } else { &file.log_name };
        file.moved_to(log).map_err(|why| format!("the test runs on {log}, but {why}"))
    }

    /// Gives a user's file what the application's own seeds have: its store, forwarding and elections.
    pub(crate) fn equip(&self, file: &mut Script) {
        if self.empty.store == PartName::APPLICATION {
            file.store = PartName::APPLICATION;
        }
        file.forwards |= self.has_servers;
        if file.log_name == PartName::MODELLED {
            file.upkeep.election_timeout.get_or_insert(Duration::from_secs(1));
        }
    }

    /// Adds the behaviours of etcd that the seed of a user's file draws. A transient one is a fault, which only the file
    /// itself may add.
    pub(crate) fn imitate(&self, file: &mut Script) {
        let is_wanted = |it: &&Behaviour| {
            !self.leaves_out_kind(it.name) && !matches!(it.occurrence, Occurrence::Transient)
        };
        let wanted = Vec::from_iter(self.behaviours.iter().filter(is_wanted).copied());
        add_behaviours(file, &wanted, file.faults_end());
    }

    /// Whether the runs are long enough for a fault that outlasts a lease with this TTL.
    pub(crate) fn outlasts(&self, ttl: Duration) -> bool {
        targeted::can_outlast(self.limits().until, ttl)
    }

    fn limits(&self) -> Limits {
        let until = Duration::from_secs(self.empty.duration.as_secs() * 2 / 3);
        Limits { members: self.empty.members, until, operations: 3 }
    }

    /// Whether every seed must run on Raft. The modelled log cannot take a snapshot of an application's tables.
    fn needs_raft(&self) -> bool {
        let has_tables = self.empty.store == PartName::APPLICATION;
        self.is_on_raft || self.has_servers || has_tables && self.empty.members > 1
    }

    /// Builds a scenario from these steps. Most seeds use the modelled log, which is several times cheaper than Raft.
    fn scenario(&self, seed: u64, mut steps: Vec<ScriptStep>) -> Script {
        let draw = &mut Draw::stream(seed, "application");
        let members = self.empty.members;
        steps.sort_by_key(|step| step.at);
        let mut scenario = Script {
            name: format!("seed-{seed}"),
            seed,
            deployment: Settings::of_seed(seed),
            may_miss: true,
            forwards: members > 1,
            ending: Some(Ending { at: self.limits().until, core: Vec::new() }),
            steps,
            ..self.empty.clone()
        };
        scenario.network.latency = draw.span_ms(1, 10);
        scenario.upkeep.election_timeout = Some(Duration::from_secs(1));
        scenario.upkeep.compact_every = draw.chance(30).then_some(5);
        scenario.clocks.bound_ppm = 200;
        let drift = |number| MemberClock {
            member: MemberId(number),
            offset: Duration::ZERO,
            drift_ppm: draw.rate(200),
        };
        scenario.clocks.members = (1..=members.into()).map(drift).collect();
        match members {
            _ if self.needs_raft() => scenario.on_log(PartName::RAFT),
            1 => scenario.on_log(PartName::LOCAL),
            _ if seed % 10 == 9 => scenario.on_log(PartName::RAFT),
            _ => scenario,
        }
    }
}

fn await_leader() -> ScriptStep {
    step(Duration::ZERO, Activity::Client(Workload::AwaitLeader {}).once())
}

/// Draws a fault at one of a client's first requests, because some code runs only once, at start-up.
fn start_up_fault(draw: &mut Draw, clients: &[String], until: Duration) -> ScriptStep {
    use ClientAction::{CutOff, Kill, Pause};
    let action = draw.weighted(&[(3, Pause), (1, CutOff), (1, Kill)]);
    let client = Some(draw.pick(clients));
    let skip = Some(draw.below(3));
    let lasts = Span(draw.span_ms(100, longest_fault_ms(until)));
    let on = Some(ClientWindow::Request);
    client_step(
        Duration::ZERO,
        &ClientFault { on, skip, ..ClientFault::new(action, lasts, client) },
    )
}
