//! The clients of an application: their requests in flight, their locks, and the faults that wait for a window.

// The clients' state, which does not depend on `World`.
mod client;
mod locks;
mod recipes;
mod storage;
mod summary;

// The methods of `World` that use that state.
mod application;
mod faults;
mod hosts;
mod io;
mod servers;
mod status;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Index, IndexMut};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use lessor::internal::simulation::QUEUES;
use lessor::{Item, LeaseId, LogIndex, MemberId, Request};

pub(crate) use self::client::CallFault;
use self::client::Client;
use self::locks::Locks;
pub(super) use self::recipes::Recipes;
pub(crate) use self::summary::{Life, Summary};
pub use self::summary::{Severity, UNRENEWED_LEASE, Warning};
use crate::generate::Calibration;
use crate::generate::draw::Draw;
use crate::model::text::name_of_request;
use crate::record::fulfilment::Contender;
use crate::record::trace::shortened;
use crate::scenario::Script;
use crate::scenario::client_fault::{ClientFault, ClientWindow};
use crate::scenario::recipe::CLIENTS;
use crate::world::{Endpoint, Pipe};

#[derive(Default)]
pub(crate) struct Clients {
    names: Vec<String>,
    /// Whether the clients are a user's, rather than the built-in ones.
    are_of_user: bool,
    /// Whether a client has installed a handler for SIGTERM. All clients share it, so each signal reaches them all.
    catch_sigterm: bool,
    /// The behaviours of etcd that the servers imitate, each with its end time.
    imitated: BTreeMap<String, Duration>,
    /// Empty until the clients are created.
    all: Vec<Client>,
    /// Faults that wait for their window, each with its step.
    armed: Vec<(usize, ClientFault)>,
    /// Faults that have begun, and have yet to change anything.
    latent: Vec<faults::Latent>,
    /// Set in the calibration run, which records the windows that the clients reach.
    calibration: Option<Arc<Mutex<Calibration>>>,
    /// Filled at the end of a run.
    summary: Arc<Mutex<Summary>>,
    /// How many turns the clients' processes have had. Counted only if the test allows crashes.
    turns: u64,
    /// The turns in which an earlier replay has called `exit`, with the code.
    exits: BTreeMap<u64, i32>,
    /// Whether each client's first start waits for a leader.
    await_leader: bool,
    pending: BTreeMap<u64, Pending>,
    /// The leases that clients have asked to revoke.
    revoked: BTreeSet<LeaseId>,
    last_request: u64,
    /// The client that last acquired a lock.
    holder: usize,
    locks: Locks,
    /// The operations of the built-in clients; `None` for a user's clients.
    recipes: Option<Recipes>,
}

/// A request whose client awaits the response.
pub(crate) struct Pending {
    pub(crate) client: usize,
    /// The client's member when it sent the request.
    pub(crate) member: MemberId,
    pub(crate) name: &'static str,
    /// The request, if it [is shown](is_shown).
    pub(crate) write: Option<Request>,
    /// The lease, if the request is a renew.
    pub(crate) renewed: Option<LeaseId>,
}

impl Clients {
    pub(crate) fn set_names(&mut self, names: Vec<String>) {
        self.names = names;
    }

    pub(crate) fn set_calibration(&mut self, calibration: Arc<Mutex<Calibration>>) {
        self.calibration = Some(calibration);
    }

    fn calibration(&self, record: impl FnOnce(&mut Calibration)) {
        if let Some(calibration) = &self.calibration {
            record(&mut calibration.lock().unwrap_or_else(PoisonError::into_inner));
        }
    }

    /// How many clients are up.
    pub(crate) fn running(&self) -> usize {
        self.all.iter().filter(|client| client.is_up()).count()
    }

    /// When the last client of a user's program has returned, if all have.
    pub(crate) fn left_at(&self) -> Option<Duration> {
        if !self.are_of_user || self.running() > 0 {
            return None;
        }
        let times = (0..self.all.len()).map(|client| self.life(client, |life| life.returned_at));
        times.collect::<Option<Vec<_>>>()?.into_iter().max()
    }

    /// Reads or updates the record of a client's processes.
    pub(crate) fn life<T>(&self, client: usize, access: impl FnOnce(&mut Life) -> T) -> T {
        let mut summary = self.summary.lock().unwrap_or_else(PoisonError::into_inner);
        access(summary.lives.entry(self.names[client].clone()).or_default())
    }

    fn count_exit(&self, now: Duration, client: usize, error: Option<&str>) {
        let Some(error) = error else {
            return self.life(client, |life| life.returned_at = Some(now));
        };
        let error = shortened(&error.replace(char::is_control, " "), 400);
        self.life(client, |life| {
            life.failures += 1;
            life.last_error.clone_from(&error);
            life.longest_failed = life.longest_failed.max(now - life.last_start);
        });
        let mut summary = self.summary.lock().unwrap_or_else(PoisonError::into_inner);
        *summary.errors.entry(error).or_default() += 1;
    }

    /// Whether the run must go on, because the final conditions have not been checked. A busy client can delay that check.
    pub(crate) fn awaits_final_checks(&self) -> bool {
        self.are_of_user && !self.summary.lock().unwrap_or_else(PoisonError::into_inner).is_complete
    }

    pub(crate) fn summary(&self) -> Arc<Mutex<Summary>> {
        self.summary.clone()
    }

    pub(crate) fn set_exits(&mut self, exits: BTreeMap<u64, i32>) {
        self.exits = exits;
    }

    #[cfg_attr(
        not(all(tokio_unstable, target_os = "linux")),
        allow(dead_code, reason = "system calls are simulated only on Linux, with tokio")
    )]
    pub(crate) fn turns(&self) -> u64 {
        self.turns
    }

    pub(crate) fn imitate(&mut self, behaviour: &str, until: Duration) {
        let end = self.imitated.entry(behaviour.to_owned()).or_default();
        *end = until.max(*end);
    }

    pub(crate) fn imitation_left(&self, now: Duration, behaviour: &str) -> Duration {
        self.imitated.get(behaviour).map_or(Duration::ZERO, |until| until.saturating_sub(now))
    }

    pub(crate) fn names(&self) -> &[String] {
        &self.names
    }

    pub(crate) fn name(&self, client: usize) -> &str {
        &self.names[client]
    }

    pub(crate) fn position(&self, name: &str) -> Option<usize> {
        self.names.iter().position(|it| it == name)
    }

    /// Makes a user's clients wait for a leader before their first start. Returns whether the run has such clients.
    pub(crate) fn await_leader(&mut self) -> bool {
        self.await_leader = self.are_of_user;
        self.await_leader
    }

    pub(crate) fn awaits_leader(&self, client: usize) -> bool {
        self.await_leader && self.all[client].starts() == 0
    }

    pub(crate) fn are_of_user(&self) -> bool {
        self.are_of_user
    }

    pub(crate) fn recipes(&self) -> Option<&Recipes> {
        self.recipes.as_ref()
    }

    pub(crate) fn built_in(&mut self) -> &mut Recipes {
        self.recipes.as_mut().expect("a built-in client runs")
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
            self.all.push(Client::new(scenario, name, draw, self.are_of_user));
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
        let id = self.next_request();
        let state = &mut self.all[client];
        let write = is_shown(request).then(|| request.clone());
        let name = name_of_request(request);
        self.pending.insert(
            id,
            Pending { client, member: state.member(), name, write, renewed: renewed(request) },
        );
        (id, state.latency(now) + state.take_delay())
    }

    /// The latency of a link with a client at one end. Like TCP, a link that is cut off delivers late.
    pub(crate) fn latency(&mut self, now: Duration, from: Endpoint, to: Endpoint) -> Duration {
        let ((Endpoint::Client(client), _) | (_, Endpoint::Client(client))) = (from, to) else {
            unreachable!("one end is a client")
        };
        self.held_for(now, from, to) + self.all[client].hop()
    }

    /// How long until the clients' faults let bytes pass between two machines.
    pub(crate) fn held_for(&self, now: Duration, from: Endpoint, to: Endpoint) -> Duration {
        let left = |client: &Client| match from.member().or(to.member()) {
            Some(member) => client.cut_off_left(now, member),
            None if from == to => Duration::ZERO,
            None => client.partition_left(now),
        };
        self.among((from, to)).map(left).max().unwrap_or_default()
    }

    pub(crate) fn is_unreachable(&self, now: Duration, from: Endpoint, to: Endpoint) -> bool {
        self.among((from, to)).any(|client| !client.disconnect_left(now).is_zero())
    }

    pub(crate) fn was_disconnected(&self, pipe: &Pipe) -> bool {
        self.among(pipe.ends()).any(|client| client.faults.disconnected_at > pipe.opened())
    }

    pub(crate) fn is_half_open(&self, pipe: &Pipe) -> bool {
        let (from, to) = pipe.ends();
        from != to
            && self.among(pipe.ends()).any(|client| client.faults.silenced_at > pipe.opened())
    }

    fn among(&self, (from, to): (Endpoint, Endpoint)) -> impl Iterator<Item = &Client> {
        let client = |end| if let Endpoint::Client(it) = end { Some(&self.all[it]) } else { None };
        client(from).into_iter().chain(client(to))
    }

    pub(crate) fn next_request(&mut self) -> u64 {
        self.last_request += 1;
        self.last_request
    }

    pub(crate) fn acquire(&mut self, client: usize, name: &Item, token: LogIndex) {
        self.holder = client;
        if let Some(previous) = self.locks.acquire(client, name, token) {
            self.all[previous].set_successor(client);
        }
    }

    /// The names of the clients that believe that they hold a lock.
    pub(crate) fn holders_of(&self, lock: &Item) -> Vec<&str> {
        let holders = (0..self.all.len()).filter(|client| self.locks.has_guard(*client, lock));
        holders.map(|client| self.name(client)).collect()
    }

    /// How many clients hold or await a lock.
    pub(crate) fn contenders(&self, lock: &Item) -> usize {
        let waits = |client| self.locks.waits().any(|it| it.client == client && it.lock == lock);
        (0..self.all.len()).filter(|it| self.locks.has_guard(*it, lock) || waits(*it)).count()
    }

    /// The clients that have acquired a lock at any time, and those that await it now.
    pub(crate) fn contest(&self, lock: &Item) -> BTreeSet<Contender> {
        let acquirers =
            self.locks.acquirers(lock).map(|it| Contender::HasAcquired(self.name(it).into()));
        let waits = self.locks.waits().filter(|it| it.lock == lock);
        acquirers.chain(waits.map(|it| Contender::Waits(self.name(it.client).into()))).collect()
    }

    pub(crate) fn has_revoked(&self, lease: LeaseId) -> bool {
        self.revoked.contains(&lease)
    }

    pub(crate) fn was_acquired(&self, lock: &Item) -> bool {
        self.locks.was_acquired(lock)
    }

    /// The clients whose held calls this client's call has now overtaken.
    pub(crate) fn take_overtaken(&mut self, client: usize) -> impl Iterator<Item = usize> {
        let all = self.all.iter_mut().enumerate();
        all.filter_map(move |(other, state)| state.take_successor(client).then_some(other))
    }

    /// The client that a fault names, or else the last holder.
    pub(crate) fn target_of(&self, fault: &ClientFault) -> Option<usize> {
        let named = fault.client.as_ref().map(|name| self.position(name));
        named.unwrap_or(Some(self.holder)).filter(|_| !self.all.is_empty())
    }

    /// Removes and returns the armed fault, if any, that fires when this client enters this window.
    pub(crate) fn trigger(
        &mut self,
        client: usize,
        window: ClientWindow,
        call: Option<&str>,
    ) -> Option<(usize, ClientFault)> {
        let position = self.armed.iter().position(|(_, fault)| {
            fault.on == Some(window)
                && (fault.call.is_none() || fault.call.as_deref() == call)
                && fault.client.as_ref().is_none_or(|name| *name == self.names[client])
                && (fault.holder != Some(true) || self.holder == client)
        })?;
        if let Some(skip @ 1..) = &mut self.armed[position].1.skip {
            *skip -= 1;
            return None;
        }
        Some(self.armed.remove(position))
    }

    /// Whether a fault or the calibration needs to know when one of the client's tasks wakes.
    pub(crate) fn watches_awaits(&self, now: Duration, client: usize) -> bool {
        self.all[client].is_stalled(now)
            || self.calibration.is_some()
            || self.armed.iter().any(|(_, fault)| fault.on == Some(ClientWindow::Await))
    }
}

impl Index<usize> for Clients {
    type Output = Client;

    fn index(&self, client: usize) -> &Client {
        &self.all[client]
    }
}

impl IndexMut<usize> for Clients {
    fn index_mut(&mut self, client: usize) -> &mut Client {
        &mut self.all[client]
    }
}

/// Whether a request changes items other than those of locks and elections.
pub(crate) fn is_shown(request: &Request) -> bool {
    if let Request::Attach { items, .. }
    | Request::Detach { items, .. }
    | Request::Claim { items, .. } = request
    {
        items.first().is_some_and(|item| !item.key().starts_with(QUEUES))
    } else {
        matches!(request, Request::Revoke { .. })
    }
}

/// The lease that a request renews.
pub(crate) fn renewed(request: &Request) -> Option<LeaseId> {
    request.lease().filter(|_| matches!(request, Request::Renew { .. }))
}
