//! The processes of an application: their clocks, their connections to members, and their faults.

use std::collections::BTreeMap;
use std::time::Duration;

use lessor::driver::simulation::QUEUES;
use lessor::{Item, MemberId, Request};

use super::machines::Machines;
use super::recipes::Recipes;
use crate::generate::draw::Draw;
use crate::model::clock::Clock;
use crate::scenario::Script;
use crate::scenario::client_fault::{ClientAction, ClientFault, ClientWindow};
use crate::scenario::recipe::CLIENTS;

#[derive(Default)]
pub(crate) struct Clients {
    names: Vec<String>,
    /// Whether they are a user's, rather than the built-in ones.
    are_of_user: bool,
    /// Empty until they are started.
    all: Vec<Client>,
    /// Faults that wait for their window.
    armed: Vec<ClientFault>,
    /// Requests whose client awaits a response: the client, its member at the time, and the item of a claim.
    pending: BTreeMap<u64, (usize, MemberId, Option<Item>)>,
    last_request: u64,
    /// The client that acquired last.
    holder: usize,
    /// The same by lock, election or item.
    holders: BTreeMap<Item, usize>,
    /// Only if they are the built-in clients.
    recipes: Option<Recipes>,
}

pub(crate) struct Client {
    clock: Clock,
    /// For the application, and for its links.
    random: (Draw, Draw),
    /// The member that it is connected to.
    member: MemberId,
    /// The member whose redirect it has followed, until a request is served.
    redirected_by: Option<MemberId>,
    is_up: bool,
    paused_until: Duration,
    cut_off_until: Duration,
    /// For the next task that wakes.
    stalled_until: Duration,
    /// Of its next request or resource call.
    delay: Duration,
    /// The same for a resource call that its successor can release.
    hold: Duration,
    /// Has taken a lock from it since that call.
    successor: Option<usize>,
}

impl Clients {
    pub(crate) fn set_names(&mut self, names: Vec<String>) {
        self.names = names;
    }

    pub(crate) fn name(&self, client: usize) -> &str {
        &self.names[client]
    }

    pub(crate) fn len(&self) -> usize {
        self.all.len()
    }

    pub(crate) fn get(&self, client: usize) -> &Client {
        &self.all[client]
    }

    pub(crate) fn get_mut(&mut self, client: usize) -> &mut Client {
        &mut self.all[client]
    }

    pub(crate) fn are_of_user(&self) -> bool {
        self.are_of_user
    }

    pub(crate) fn recipes(&self) -> Option<&Recipes> {
        self.recipes.as_ref()
    }

    pub(crate) fn recipes_mut(&mut self) -> Option<&mut Recipes> {
        self.recipes.as_mut()
    }

    /// Creates a user's clients. Returns the delay until each starts.
    pub(crate) fn create_application(&mut self, scenario: &Script) -> Vec<Duration> {
        self.are_of_user = true;
        self.create(scenario)
    }

    /// Creates the built-in clients, if the run has them. An application's own clients take their place.
    pub(crate) fn prepare_recipes(&mut self, scenario: &Script) -> Option<&mut Recipes> {
        if self.all.is_empty() && self.names == CLIENTS && scenario.has_recipes() {
            self.recipes = Some(Recipes::default());
            self.create(scenario);
        }
        self.recipes.as_mut()
    }

    /// A built-in client gets no start delay, because it starts with its first operation.
    fn create(&mut self, scenario: &Script) -> Vec<Duration> {
        let mut delays = Vec::new();
        for name in &self.names {
            let mut draw = Draw::stream(scenario.seed, &format!("links/{name}"));
            delays.extend(self.recipes.is_none().then(|| draw.span_ms(1, 200)));
            self.all.push(Client {
                clock: Clock::new(draw.span(0, 86_400), draw.rate(scenario.clocks.bound_ppm)),
                member: draw.member(scenario.members),
                random: (Draw::stream(scenario.seed, &format!("client/{name}")), draw),
                redirected_by: None,
                is_up: false,
                paused_until: Duration::ZERO,
                cut_off_until: Duration::ZERO,
                stalled_until: Duration::ZERO,
                delay: Duration::ZERO,
                hold: Duration::ZERO,
                successor: None,
            });
        }
        delays
    }

    /// Returns the request's ID, and how long it takes to reach the cluster.
    pub(crate) fn send(
        &mut self,
        now: Duration,
        client: usize,
        request: &Request,
    ) -> (u64, Duration) {
        let claimed = if let Request::Claim { items, .. } = request { items.first() } else { None };
        let claimed = claimed.filter(|item| !item.key().starts_with(QUEUES)).cloned();
        let state = &mut self.all[client];
        self.last_request += 1;
        self.pending.insert(self.last_request, (client, state.member, claimed));
        (self.last_request, state.latency(now) + std::mem::take(&mut state.delay))
    }

    pub(crate) fn take_request(&mut self, id: u64) -> Option<(usize, MemberId, Option<Item>)> {
        self.pending.remove(&id)
    }

    pub(crate) fn acquire(&mut self, client: usize, name: &Item) {
        self.holder = client;
        if let Some(previous) = self.holders.insert(name.clone(), client) {
            self.all[previous].successor = Some(client);
        }
    }

    /// The clients whose held calls this client's call has now overtaken.
    pub(crate) fn take_overtaken(&mut self, client: usize) -> impl Iterator<Item = usize> {
        self.all.iter_mut().enumerate().filter_map(move |(other, state)| {
            state.successor.take_if(|successor| *successor == client).map(|_| other)
        })
    }

    /// The client that a fault names, or else the last holder.
    pub(crate) fn target_of(&self, fault: &ClientFault) -> Option<usize> {
        let position = |name| self.names.iter().position(|it| it == name);
        fault.client.as_ref().map_or(Some(self.holder), position).filter(|_| !self.all.is_empty())
    }

    pub(crate) fn arm(&mut self, fault: ClientFault) {
        self.armed.push(fault);
    }

    /// A client enters a window. Returns the fault that has waited for this.
    pub(crate) fn trigger(&mut self, client: usize, window: ClientWindow) -> Option<ClientFault> {
        let position = self.armed.iter().position(|fault| {
            fault.on == Some(window)
                && fault.client.as_ref().is_none_or(|name| *name == self.names[client])
                && (fault.holder != Some(true) || self.holder == client)
        })?;
        if let Some(skip @ 1..) = &mut self.armed[position].skip {
            *skip -= 1;
            return None;
        }
        Some(self.armed.remove(position))
    }

    pub(crate) fn watches_awaits(&self, now: Duration, client: usize) -> bool {
        self.all[client].stalled_until > now
            || self.armed.iter().any(|fault| fault.on == Some(ClientWindow::Await))
    }
}

impl Client {
    pub(crate) fn clock(&self) -> Clock {
        self.clock
    }

    pub(crate) fn member(&self) -> MemberId {
        self.member
    }

    pub(crate) fn draw(&mut self) -> u64 {
        self.random.0.bits()
    }

    pub(crate) fn is_up(&self) -> bool {
        self.is_up
    }

    /// Returns whether it was up.
    pub(crate) fn set_up(&mut self, is_up: bool) -> bool {
        std::mem::replace(&mut self.is_up, is_up)
    }

    pub(crate) fn pause_left(&self, now: Duration) -> Duration {
        self.paused_until.saturating_sub(now)
    }

    pub(crate) fn cut_off_left(&self, now: Duration) -> Duration {
        self.cut_off_until.saturating_sub(now)
    }

    pub(crate) fn take_stall(&mut self) -> Duration {
        std::mem::take(&mut self.stalled_until)
    }

    /// Like TCP, a link that is cut off delivers late.
    pub(crate) fn latency(&mut self, now: Duration) -> Duration {
        self.cut_off_left(now) + self.random.1.span_ms(1, 5)
    }

    /// For a call of the resource: the time there, the longest time that it is then held, and the time back.
    pub(crate) fn call_latencies(&mut self) -> [Duration; 3] {
        let Self { random: (_, draw), delay, hold, .. } = self;
        [draw.span_ms(1, 20) + std::mem::take(delay), std::mem::take(hold), draw.span_ms(1, 20)]
    }

    /// Its member has served a request.
    pub(crate) fn served(&mut self) {
        self.redirected_by = None;
    }

    /// Follows one redirect, and if that fails goes on from the member that gave it. Otherwise an isolated member's stale
    /// redirect could keep the client from ever reaching the others. Returns whether its member has changed.
    pub(crate) fn reconnect(&mut self, to: Option<MemberId>, machines: &Machines) -> bool {
        let next = match (self.redirected_by.take(), to) {
            (None, Some(_)) => {
                self.redirected_by = Some(self.member);
                to
            }
            (from, _) => machines.next_up(from.unwrap_or(self.member)),
        };
        next.is_some_and(|next| std::mem::replace(&mut self.member, next) != next)
    }

    /// Applies a fault, and returns its description. Killing the process is left to the caller.
    pub(crate) fn inject(
        &mut self,
        action: ClientAction,
        lasts: Duration,
        until: Duration,
    ) -> &'static str {
        match action {
            ClientAction::Pause => {
                self.paused_until = self.paused_until.max(until);
                "paused"
            }
            ClientAction::CutOff => {
                self.cut_off_until = self.cut_off_until.max(until);
                "cut off"
            }
            ClientAction::Delay => {
                self.delay = lasts;
                "next message delayed"
            }
            ClientAction::Overtake => {
                (self.cut_off_until, self.hold, self.successor) =
                    (self.cut_off_until.max(until), lasts, None);
                "next call held back, cut off"
            }
            ClientAction::Stall => {
                self.stalled_until = until;
                "one task stalled"
            }
            ClientAction::Kill => "killed, down",
        }
    }
}
