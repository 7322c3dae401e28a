//! Runs an application's clients, or the built-in ones, against the cluster.

use std::time::Duration;

use lessor::{Item, LeaseId, LogIndex, MemberId, Request, RequestError, Response};

use super::parts::agenda::{ClientDue, Due};
use super::parts::calls::Caller;
use super::{ClientTask, HostAction, World};
use crate::generate::draw_recipes;
use crate::judge::{ClusterEvent, RecipeEvent};
use crate::model::clock::Clock;
use crate::scenario::PartName;
use crate::scenario::client_fault::{ClientAction, ClientFault, ClientWindow};
use crate::scenario::recipe::{CLIENTS, Recipe};

impl World {
    pub(crate) fn set_clients(&mut self, names: Vec<String>) {
        self.clients.set_names(names);
    }

    /// Starts a user's clients.
    pub(crate) fn start_application(&mut self) {
        let delays = self.clients.create_application(&self.scenario);
        for (client, delay) in delays.into_iter().enumerate() {
            self.plan_client(delay, ClientDue::Start(client));
        }
        let left = self.scenario.duration.saturating_sub(self.now() + Duration::from_millis(2));
        self.plan_client(left, ClientDue::Finish);
    }

    pub(crate) fn client_clock(&self, client: usize) -> Clock {
        self.clients.get(client).clock()
    }

    pub(crate) fn client_random(&mut self, client: usize) -> u64 {
        self.clients.get_mut(client).draw()
    }

    /// How long until the client may run; `None` if it may not run again.
    pub(crate) fn client_pause(&self, client: usize) -> Option<Duration> {
        let state = self.clients.get(client);
        (state.is_up() && !self.has_ended()).then(|| state.pause_left(self.now()))
    }

    pub(crate) fn client_cut_off(&self, client: usize) -> Duration {
        self.clients.get(client).cut_off_left(self.now())
    }

    /// The running member that serves a client. A refused connection makes it try the next.
    pub(crate) fn client_member(&mut self, client: usize) -> Option<MemberId> {
        let member = self.clients.get(client).member();
        if !self.machines.is_up(member) {
            self.reconnect(client, None);
        }
        Some(self.clients.get(client).member()).filter(|member| self.machines.is_up(*member))
    }

    /// Returns the number under which the response comes.
    pub(crate) fn client_sends(&mut self, client: usize, request: Request) -> u64 {
        let is_renew = matches!(request, Request::Renew { .. });
        let window = if is_renew { ClientWindow::Renew } else { ClientWindow::Request };
        self.client_reaches(client, window);
        let (id, latency) = self.clients.send(self.now(), client, &request);
        self.plan_client(latency, ClientDue::Arrive { client, id, request });
        self.plan_client(self.client_timeout(), ClientDue::Respond(id, Err(RequestError::Unknown)));
        id
    }

    /// Like a supervisor, restarts a client that fails.
    pub(crate) fn client_exits(&mut self, client: usize, error: Option<String>) {
        let text = error.as_ref().map_or("exits".to_owned(), |error| format!("fails: {error}"));
        self.client_note(client, "process", &text);
        self.kill_client(client, error.map(|_| RESTART_DELAY));
    }

    /// Adds a line to the trace and to the client's lane.
    pub(crate) fn client_note(&mut self, client: usize, what: &'static str, text: &str) {
        self.note_until(client, what, text, None);
    }

    pub(crate) fn application_ends(&mut self, state: String) {
        self.observers.recorder_mut().record(self.run.now(), None, "state", state);
    }

    /// A restore restarts every process, and so ends all sessions.
    pub(super) fn restart_clients(&mut self) {
        for client in 0..self.clients.len() {
            self.kill_client(client, Some(RESTART_DELAY));
        }
    }

    pub(super) fn client_answered(
        &mut self,
        client: usize,
        id: u64,
        answer: Result<Response, RequestError>,
    ) {
        let latency = self.clients.get_mut(client).latency(self.run.now());
        self.plan_client(latency, ClientDue::Respond(id, answer));
    }

    /// After this time a request returns `Unknown`, although it may still arrive.
    pub(super) fn client_timeout(&self) -> Duration {
        let log = self.scenario.log;
        Duration::from_secs(2)
            + 2 * (log.commit + log.apply + log.confirm)
            + self.network.round_trips()
    }

    pub(super) fn client_due(&mut self, due: ClientDue) {
        match due {
            ClientDue::Start(client) => {
                self.clients.get_mut(client).set_up(true);
                self.client_note(client, "process", "starts");
                self.push_task(ClientTask::Start(client));
            }
            ClientDue::Recipe(recipe) => drop(self.start_recipe(*recipe)),
            ClientDue::Arrive { client, id, request } => match self.client_member(client) {
                None => self.client_answered(client, id, NO_LEADER),
                member => self.send_request(Caller::Client(client, id), member, request, false),
            },
            // The member has stopped, not the client.
            ClientDue::Respond(id, Err(RequestError::Stopped)) => self.respond(id, NO_LEADER),
            ClientDue::Respond(id, answer) => self.respond(id, answer),
            ClientDue::Finish => self.push_task(ClientTask::Finish),
        }
    }

    fn respond(&mut self, id: u64, answer: Result<Response, RequestError>) {
        let Some((client, member, claimed)) = self.clients.take_request(id) else { return };
        if let (Some(item), Ok(Response::Applied { index })) = (claimed, &answer) {
            self.client_acquires(client, &item, *index, None);
        }
        match answer {
            // A late failure says nothing about the member that it has moved to.
            _ if self.clients.get(client).member() != member => {}
            Ok(_) | Err(RequestError::Refused(_)) => self.clients.get_mut(client).served(),
            Err(RequestError::NotPrimary { leader }) => self.reconnect(client, leader),
            Err(_) => self.reconnect(client, None),
        }
        self.push_task(ClientTask::Respond(id, answer));
    }

    fn kill_client(&mut self, client: usize, restart_after: Option<Duration>) {
        if self.clients.get_mut(client).set_up(false) {
            self.recipe_event(client, &RecipeEvent::Exited);
            self.push_task(ClientTask::Kill(client));
            if let Some(delay) = restart_after {
                self.plan_client(delay, ClientDue::Start(client));
            }
        }
    }

    fn reconnect(&mut self, client: usize, to: Option<MemberId>) {
        if self.clients.get_mut(client).reconnect(to, &self.machines) {
            self.push_task(ClientTask::Reconnect(client));
        }
    }

    fn note_until(
        &mut self,
        client: usize,
        what: &'static str,
        text: &str,
        until: Option<Duration>,
    ) {
        if !self.has_ended() {
            self.observers.note_client(self.now(), self.clients.name(client), what, text, until);
        }
    }

    fn plan_client(&mut self, delay: Duration, due: ClientDue) {
        self.agenda.plan(self.now().saturating_add(delay), Due::Client(due));
    }

    fn push_task(&mut self, task: ClientTask) {
        self.agenda.push_action(HostAction::Client(task));
    }

    // Faults of clients, and the windows that they wait for.

    pub(crate) fn client_acquires(
        &mut self,
        client: usize,
        name: &Item,
        token: LogIndex,
        lease: Option<LeaseId>,
    ) {
        let lease = lease.map_or(String::new(), |lease| format!(" (lease {lease})"));
        self.client_note(client, "acquire", &format!("acquires {name} with token {token}{lease}"));
        self.clients.acquire(client, name);
        self.client_reaches(client, ClientWindow::Acquire);
    }

    pub(crate) fn client_reaches(&mut self, client: usize, window: ClientWindow) {
        if let Some(fault) = self.clients.trigger(client, window) {
            self.inject_client_fault(client, &fault);
        }
    }

    /// Whether [`client_wakes`](Self::client_wakes) has anything to do.
    pub(crate) fn watches_awaits(&self, client: usize) -> bool {
        self.clients.watches_awaits(self.now(), client)
    }

    /// A task is about to continue from an `await`. Returns the time until which it must not.
    pub(crate) fn client_wakes(&mut self, client: usize) -> Duration {
        self.client_reaches(client, ClientWindow::Await);
        self.clients.get_mut(client).take_stall()
    }

    /// A client calls the resource. Returns the time there, the longest time that it is then held, and the time back.
    pub(crate) fn client_calls(&mut self, client: usize) -> [Duration; 3] {
        self.client_reaches(client, ClientWindow::Call);
        self.clients.get_mut(client).call_latencies()
    }

    pub(crate) fn call_arrives(&mut self, client: usize, label: &str, called: Duration) {
        let took = self.now() - called;
        let late = if took > Duration::from_millis(50) {
            format!(", {took:.1?} late")
        } else {
            String::new()
        };
        self.client_note(client, "call", &format!("{label} reaches the resource{late}"));
        for other in self.clients.take_overtaken(client) {
            self.agenda.push_action(HostAction::Client(ClientTask::ReleaseCalls(other)));
        }
    }

    /// Returns whether there is such a client.
    pub(super) fn inject_at_clients(&mut self, fault: ClientFault) -> bool {
        self.clients.prepare_recipes(&self.scenario);
        let Some(client) = self.clients.target_of(&fault) else { return false };
        if fault.on.is_some() {
            self.clients.arm(fault);
        } else {
            self.inject_client_fault(client, &fault);
        }
        true
    }

    fn inject_client_fault(&mut self, client: usize, fault: &ClientFault) {
        let healed = self.scenario.ending.as_ref().map_or(Duration::MAX, |ending| ending.at);
        let lasts = fault.lasts.0.min(healed.saturating_sub(self.now()));
        if lasts.is_zero() || !self.clients.get(client).is_up() {
            return;
        }
        let until = self.now().saturating_add(lasts);
        let what = self.clients.get_mut(client).inject(fault.action, lasts, until);
        if fault.action == ClientAction::Kill {
            self.kill_client(client, Some(lasts));
        }
        self.note_until(client, "fault", &format!("{what} for {lasts:.1?}"), Some(until));
    }

    // The built-in clients.

    /// Gives the built-in clients the operations that the seed has from now until the faults end.
    pub(super) fn start_recipes(&mut self) -> bool {
        for (at, recipe) in draw_recipes(&self.scenario, self.now()) {
            self.plan_client(at - self.now(), ClientDue::Recipe(Box::new(recipe)));
        }
        self.clients.prepare_recipes(&self.scenario).is_some()
    }

    /// Hands an operation to its client, which starts with its first. Returns whether the run has built-in clients.
    pub(super) fn start_recipe(&mut self, recipe: Recipe) -> bool {
        let Some(recipes) = self.clients.prepare_recipes(&self.scenario) else { return false };
        let client = recipe.client().expect("it was validated");
        if recipes.push(client, recipe) {
            self.client_due(ClientDue::Start(client));
        } else {
            self.push_task(ClientTask::Operate(client));
        }
        true
    }

    pub(crate) fn take_recipe(&mut self, client: usize) -> Option<Recipe> {
        self.client_pause(client)?;
        self.clients.recipes_mut()?.take(client)
    }

    pub(crate) fn finish_recipe(&mut self, client: usize) {
        if let Some(recipes) = self.clients.recipes_mut() {
            recipes.finish(client);
        }
    }

    pub(crate) fn next_recipe_call(&mut self) -> u64 {
        self.clients.recipes_mut().expect("a built-in client runs").next_call()
    }

    /// Whether the checkers can tell why a watch lags. A custom host need not show its snapshots.
    pub(crate) fn checks_lags(&self) -> bool {
        self.clients.recipes().is_some() && self.scenario.host == PartName::DRIVER
    }

    /// Shortens a hold, so that it ends about when the faults do.
    pub(crate) fn limit_hold(&self, hold: Duration) -> Duration {
        hold.min(self.scenario.recipes_end().saturating_sub(self.now()).max(LATE_HOLD))
    }

    /// Shows an event in the trace, and then has it checked.
    pub(crate) fn recipe_event(&mut self, client: usize, event: &RecipeEvent<'_>) {
        let Some(recipes) = self.clients.recipes_mut() else { return };
        if let Some(text) = recipes.handle_event(self.run.now(), client, event) {
            self.client_note(client, "operation", &text);
        }
        let member = Some(self.clients.get(client).member());
        self.observe_cluster(member, &ClusterEvent::Recipe(CLIENTS[client], event));
    }
}

const NO_LEADER: Result<Response, RequestError> = Err(RequestError::NotPrimary { leader: None });
const RESTART_DELAY: Duration = Duration::from_secs(1);
/// Long enough for a second holder to overlap.
const LATE_HOLD: Duration = Duration::from_millis(20);
