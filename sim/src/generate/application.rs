//! Scenarios for a user's application.

use std::time::Duration;

use lessor::MemberId;

use super::clients::{client_faults, client_step, longest_fault_ms, single_cut_offs};
use super::draw::Draw;
use super::faults::Limits;
use super::servers::add_server_faults;
use super::step;
use crate::scenario::client_fault::{ClientAction, ClientFault, ClientWindow};
use crate::scenario::deployment::Settings;
use crate::scenario::operation::{Activity, Workload};
use crate::scenario::{Ending, FaultKind, MemberClock, PartName, Script, ScriptStep, Span};

/// Adds faults to the first two thirds of an empty scenario. All are within what the engine tolerates: no lost disk,
/// no restore, no clock step. Most seeds use the modelled log, which is several times cheaper.
pub(crate) fn for_application(
    empty: &Script,
    seed: u64,
    clients: &[String],
    has_servers: bool,
    is_on_raft: bool,
) -> Script {
    use FaultKind::{Block, Crash, Delay, Isolate, Kill, Noise, Partition, Pause, SlowDisk, Stop};
    let draw = &mut Draw::stream(seed, "application");
    let until = Duration::from_secs(empty.duration.as_secs() * 2 / 3);
    let mut scenario = Script {
        name: format!("seed-{seed}"),
        seed,
        deployment: Settings::of_seed(seed),
        may_miss: true,
        forwards: empty.members > 1,
        ending: Some(Ending { at: until, core: Vec::new() }),
        steps: client_faults(draw, clients, until),
        ..empty.clone()
    };
    scenario.clocks.bound_ppm = 200;
    let clocks = &mut Draw::stream(seed, "application/clocks");
    let drift = |number| MemberClock {
        member: MemberId(number),
        offset: Duration::ZERO,
        drift_ppm: clocks.rate(200),
    };
    scenario.clocks.members = (1..=empty.members.into()).map(drift).collect();
    scenario.network.latency = draw.span_ms(1, 10);
    scenario.upkeep.election_timeout = Some(Duration::from_secs(1));
    scenario.upkeep.compact_every = draw.chance(30).then_some(5);
    let limits = Limits { members: empty.members, until, operations: 3 };
    for _ in 0..draw.below(5) {
        let kind = draw
            .pick(&[Crash, Kill, Stop, Pause, SlowDisk, Isolate, Partition, Block, Delay, Noise]);
        if empty.members > 1 || !kind.is_link_fault() {
            kind.inject(draw, &limits, &mut scenario.steps);
        }
    }
    scenario.steps.extend(single_cut_offs(draw, clients, empty.members, until));
    let draw = Draw::stream(seed, "application/environment");
    Environment { draw, clients, until, steps: &mut scenario.steps }.add_faults();
    if has_servers {
        add_server_faults(
            &mut Draw::stream(seed, "application/servers"),
            clients,
            &limits,
            &mut scenario.steps,
        );
    }
    scenario.steps.sort_by_key(|step| step.at);
    match empty.members {
        _ if is_on_raft => scenario.on_log(PartName::RAFT),
        1 if !has_servers => scenario.on_log(PartName::LOCAL),
        // The modelled log cannot make a snapshot of an application's tables.
        _ if seed % 10 == 9 || empty.store == PartName::APPLICATION => {
            scenario.on_log(PartName::RAFT)
        }
        _ => scenario,
    }
}

/// Draws the faults of what surrounds a process. Most wait for the use of an API, and so cost other applications nothing.
struct Environment<'a> {
    draw: Draw,
    clients: &'a [String],
    until: Duration,
    steps: &'a mut Vec<ScriptStep>,
}

impl Environment<'_> {
    fn add_faults(&mut self) {
        use ClientAction::{
            Delay, Disconnect, FailCalls, HangCalls, Kill, LoseResponses, Partition, Pause, Stop,
        };
        if self.draw.chance(90) {
            let action = Activity::Client(Workload::AwaitLeader {}).once();
            self.steps.insert(0, step(Duration::ZERO, action));
        }
        self.some(None, &[Stop]);
        self.some(Some(ClientWindow::TryCall), &[FailCalls, LoseResponses, HangCalls]);
        self.some(Some(ClientWindow::Write), &[Kill]);
        self.some(Some(ClientWindow::Send), &[Delay, Partition, Disconnect, Kill, Pause]);
        for _ in 0..self.count() {
            self.clock_step();
        }
        if self.draw.chance(50) {
            self.correlated();
        }
        if self.draw.chance(40) {
            self.start_up();
        }
    }

    fn some(&mut self, on: Option<ClientWindow>, actions: &[ClientAction]) {
        for _ in 0..self.count() {
            let (at, action) = (self.draw.moment(self.until), self.draw.pick(actions));
            let (client, lasts) = (self.target(), self.span());
            let skip = on.and(self.draw.pick(&[None, None, Some(1), Some(2)]));
            self.steps.push(client_step(
                at,
                &ClientFault { on, skip, ..ClientFault::new(action, lasts, client) },
            ));
        }
    }

    /// Some code runs only once, with a client's first requests.
    fn start_up(&mut self) {
        use ClientAction::{CutOff, Kill, Pause};
        let action = self.draw.weighted(&[(3, Pause), (1, CutOff), (1, Kill)]);
        let (client, skip) = (Some(self.draw.pick(self.clients)), Some(self.draw.below(3)));
        let (lasts, on) = (self.span(), Some(ClientWindow::Request));
        let fault = ClientFault { on, skip, ..ClientFault::new(action, lasts, client) };
        self.steps.push(client_step(Duration::ZERO, &fault));
    }

    /// A step misleads a client most while it cannot renew.
    fn clock_step(&mut self) {
        use ClientAction::{ClockBack, ClockForward, CutOff};
        let (at, client) = (self.draw.moment(self.until), self.target());
        let action = self.draw.pick(&[ClockBack, ClockBack, ClockForward]);
        let fault = ClientFault::new(action, self.long_span(), client);
        if self.draw.chance(60) {
            let holder = fault.client.is_none().then_some(true);
            let cut_off = ClientFault {
                action: CutOff,
                on: Some(ClientWindow::Clock),
                holder,
                ..fault.clone()
            };
            self.steps.push(client_step(at.saturating_sub(self.draw.span_ms(1, 2_000)), &cut_off));
        }
        self.steps.push(client_step(at, &fault));
    }

    /// Two or three clients fail at about the same time, whether they hold a lock or not.
    fn correlated(&mut self) {
        use ClientAction::{CutOff, Disconnect, Kill, Pause};
        let actions = [(3, Kill), (3, Disconnect), (2, Pause), (1, CutOff)];
        // A common cause, such as a power cut, hits them alike.
        let common = self.draw.chance(30).then(|| self.draw.weighted(&actions));
        let (start, mut left) = (self.draw.moment(self.until), self.clients.to_vec());
        for _ in 0..left.len().min(self.draw.pick(&[2, 2, 3])) {
            let client = self.draw.pick(&left);
            left.retain(|other| *other != client);
            let (action, delay) = match common {
                Some(action) => (action, Duration::ZERO),
                None => (self.draw.weighted(&actions), self.draw.span_ms(1, 2_000)),
            };
            let (lasts, client) = (self.long_span(), Some(client));
            let fault = ClientFault::new(action, lasts, client);
            self.steps.push(client_step((start + delay).min(self.until), &fault));
        }
    }

    fn count(&mut self) -> u32 {
        self.draw.pick(&[0, 0, 1, 1, 2, 3])
    }

    /// `None` leaves the choice to the window, or else to the last acquire.
    fn target(&mut self) -> Option<String> {
        self.draw.chance(40).then(|| self.draw.pick(self.clients))
    }

    fn span(&mut self) -> Span {
        if self.draw.chance(50) {
            self.long_span()
        } else {
            Span(self.draw.span_ms(100, longest_fault_ms(self.until)))
        }
    }

    /// Long enough to outlast a TTL.
    fn long_span(&mut self) -> Span {
        let longest = longest_fault_ms(self.until);
        Span(self.draw.span_ms(longest / 2, longest))
    }
}
