//! Runs an application's clients, or the built-in ones, against the cluster.

use std::time::Duration;

use lessor::concurrency::Error;
use lessor::{MemberId, Request, RequestError, Response};

use super::Pending;
use super::client::Process;
use crate::generate::draw_recipes;
use crate::judge::{Kind, RecipeEvent, Topic};
use crate::model::recipe::Outcome;
use crate::model::text;
use crate::record::tag::Tag;
use crate::scenario::client_fault::ClientWindow;
use crate::scenario::recipe::{CLIENTS, Recipe};
use crate::scenario::{Origin, PartName};
use crate::world::parts::agenda::{ClientDue, Due};
use crate::world::parts::calls::Caller;
use crate::world::parts::guarantees::Renewer;
use crate::world::{ClientTask, HostAction, World};

impl World {
    /// Starts a user's clients.
    pub(crate) fn start_application(&mut self) {
        self.observers.add_application();
        let delays = self.clients.create_application(&self.scenario);
        for (client, delay) in delays.into_iter().enumerate() {
            self.plan_client(delay, ClientDue::Start(client));
        }
        if self.scenario.times_from == Origin::Start {
            self.plan_finish();
        }
    }

    /// Schedules the final checks of a user's clients, once the run's duration is known.
    pub(in crate::world) fn plan_finish(&mut self) {
        if self.clients.are_of_user() {
            self.plan_client(self.finish_at().saturating_sub(self.now()), ClientDue::Finish);
        }
    }

    /// When the final conditions are checked.
    pub(in crate::world) fn finish_at(&self) -> Duration {
        self.scenario.duration.saturating_sub(Duration::from_millis(2))
    }

    /// How long until the client may run; `None` if it may not run again.
    pub(crate) fn client_pause(&self, client: usize) -> Option<Duration> {
        let state = &self.clients[client];
        (state.is_up() && !self.has_ended()).then(|| state.pause_left(self.now()))
    }

    /// Returns the running member that serves a client. If its member is down, the client first tries the next one.
    pub(crate) fn client_member(&mut self, client: usize) -> Option<MemberId> {
        let member = self.clients[client].member();
        if !self.machines.is_up(member) {
            self.reconnect(client, None);
        }
        Some(self.clients[client].member()).filter(|member| self.machines.is_up(*member))
    }

    /// Sends a client's request. Returns the request ID, which the response carries.
    pub(crate) fn client_sends(&mut self, client: usize, request: Request) -> u64 {
        self.client_requests(client, &request);
        let (id, latency) = self.clients.send(self.now(), client, &request);
        self.plan_client(latency, ClientDue::Arrive { client, id, request });
        self.plan_client(self.client_timeout(), ClientDue::Respond(id, Err(RequestError::Unknown)));
        id
    }

    /// Like a supervisor, restarts a client that fails or was asked to stop.
    pub(crate) fn client_exits(&mut self, client: usize, error: Option<&str>) {
        let text = error.map_or("exits".to_owned(), |error| format!("fails: {error}"));
        let restarts = error.is_some() || self.clients[client].process() == Process::Stopping;
        let topic = if restarts { Topic::ClientProcess } else { Topic::Routine };
        self.client_note_about(client, "process", &text, topic.into());
        if !self.has_ended() {
            self.clients.count_exit(self.now(), client, error);
        }
        self.end_client(client, false, restarts.then_some(RESTART_DELAY));
    }

    /// Counts a turn of a client's process. If an earlier replay called `exit` in this turn, ends the process instead
    /// and returns false.
    pub(crate) fn client_takes_turn(&mut self, client: usize) -> bool {
        self.clients.turns += 1;
        let Some(code) = self.clients.exits.get(&self.clients.turns) else { return true };
        self.client_exits(client, Some(&format!("calls `process::exit({code})`")));
        false
    }

    /// Adds a line to the trace and to the client's lane.
    pub(crate) fn client_note(&mut self, client: usize, what: &'static str, text: &str) {
        let topic = match what {
            "fault" => Topic::Fault,
            "process" => Topic::ClientProcess,
            "log" => Topic::Log,
            _ => Topic::Call,
        };
        self.client_note_about(client, what, text, topic.into());
    }

    /// Like [`client_note`](Self::client_note), for a line whose lane does not say what it is about.
    pub(crate) fn client_note_about(
        &mut self,
        client: usize,
        what: &'static str,
        text: &str,
        tag: Tag,
    ) {
        self.note_until(client, (what, tag), text, None);
    }

    /// A restore restarts every process, and so ends all sessions.
    pub(in crate::world) fn restart_clients(&mut self) {
        for client in 0..self.clients.all.len() {
            self.end_client(client, false, Some(RESTART_DELAY));
        }
    }

    pub(in crate::world) fn client_answered(
        &mut self,
        client: usize,
        id: u64,
        answer: Result<Response, RequestError>,
    ) {
        self.plan_response(client, id, ClientDue::Respond(id, answer));
    }

    fn plan_response(&mut self, client: usize, id: u64, response: ClientDue) {
        let name = self.clients.pending.get(&id).map(|pending| pending.name);
        let delay = name.map_or(Duration::ZERO, |name| self.response_delay(client, name));
        let latency = self.clients[client].latency(self.run.now());
        self.plan_client(delay + latency, response);
    }

    /// Returns how long a fault delays a response to a client that has no simulated connection.
    pub(crate) fn response_delay(&mut self, client: usize, call: &str) -> Duration {
        self.client_reaches_in(client, ClientWindow::Response, Some(call));
        self.clients[client].take_response_delay()
    }

    /// The clients' request timeout. After it a request returns `Unknown`, although it may still reach the member.
    pub(in crate::world) fn client_timeout(&self) -> Duration {
        let log = self.scenario.log;
        Duration::from_secs(2)
            + 2 * (log.commit + log.apply + log.confirm)
            + self.network.round_trips()
    }

    /// A user's client waits until the scenario's times begin, so that the steps at 0 s precede its first connection.
    fn delays_start(&self, client: usize) -> bool {
        self.clients.are_of_user() && self.scenario.times_from == Origin::FirstPrimary
            || self.clients.awaits_leader(client) && self.primary().is_none()
    }

    pub(in crate::world) fn client_due(&mut self, due: ClientDue) {
        match due {
            ClientDue::Start(client) if self.delays_start(client) => {
                self.plan_client(LEADER_POLL_INTERVAL, ClientDue::Start(client));
            }
            ClientDue::Start(client) => {
                let mut text = match self.clients[client].start() {
                    0 => "starts".to_owned(),
                    lost => format!("starts; unsynced writes lost: {lost}"),
                };
                if let Some(directory) = &self.clients[client].directory {
                    let losses = directory.restart().unwrap_or_else(|error| panic!("{error}"));
                    text.extend(losses.iter().map(|loss| format!("; {loss}")));
                }
                self.clients.life(client, |life| {
                    life.last_start = self.now();
                    life.returned_at = None;
                });
                let is_restart = self.clients[client].starts() > 1;
                let topic = if is_restart { Topic::ClientProcess } else { Topic::Routine };
                self.client_note_about(client, "process", &text, topic.into());
                self.push_task(ClientTask::Start(client));
            }
            ClientDue::Resume(client) => {
                if self.clients[client].pause_left(self.now()).is_zero() {
                    self.push_task(ClientTask::Resume(client));
                }
            }
            ClientDue::Kill(client, start) => {
                let state = &self.clients[client];
                if state.starts() == start && state.is_up() {
                    self.client_note(client, "process", "killed after its grace period");
                    self.end_client(client, true, Some(RESTART_DELAY));
                }
            }
            ClientDue::Recipe(recipe) => drop(self.start_recipe(*recipe)),
            ClientDue::Arrive { client, id, request } => match self.client_member(client) {
                None => self.client_answered(client, id, NO_LEADER),
                Some(_) if self.quota_refuses(client, &request) => {
                    self.plan_response(client, id, ClientDue::RejectOverQuota(id));
                }
                member => self.send_request(Caller::Client(client, id), member, request, false),
            },
            // The member has stopped, not the client.
            ClientDue::Respond(id, Err(RequestError::Stopped)) => self.respond(id, NO_LEADER),
            ClientDue::Respond(id, answer) => self.respond(id, answer),
            ClientDue::RejectOverQuota(id) => {
                if let Some(Pending { client, member, .. }) = self.clients.pending.remove(&id) {
                    if self.clients[client].member() == member {
                        self.clients[client].served();
                    }
                    self.push_task(ClientTask::RejectOverQuota(id));
                }
            }
            ClientDue::Finish => self.push_task(ClientTask::Finish),
        }
    }

    fn respond(&mut self, id: u64, answer: Result<Response, RequestError>) {
        let Some(Pending { client, member, write, renewed, .. }) = self.clients.pending.remove(&id)
        else {
            return;
        };
        if let Some(lease) = renewed {
            self.client_renewed(client, lease, &answer);
        }
        if let Some(write) = write {
            self.note_write(client, &write, &answer);
        }
        match answer {
            // The client has moved to another member, about which this late response says nothing.
            _ if self.clients[client].member() != member => {}
            Ok(_) | Err(RequestError::Refused(_)) => self.clients[client].served(),
            Err(RequestError::NotPrimary { leader }) => self.reconnect(client, leader),
            Err(_) => self.reconnect(client, None),
        }
        self.push_task(ClientTask::Respond(id, answer));
    }

    pub(super) fn note_write(
        &mut self,
        client: usize,
        write: &Request,
        answer: &Result<Response, RequestError>,
    ) {
        if let (Request::Claim { items, .. }, Ok(Response::Applied { index })) = (write, answer) {
            self.client_acquires(client, &items[0], *index, None);
        } else if self.clients.are_of_user() {
            // The built-in clients report their own operations.
            let text = format!("{write}: {}", text::answer(answer));
            let topic = if answer.is_ok() { Topic::Call } else { Topic::Error };
            self.client_note_about(client, "operation", &text, Tag::of_request(topic, write));
        }
    }

    pub(super) fn end_client(
        &mut self,
        client: usize,
        is_crash: bool,
        restart_after: Option<Duration>,
    ) {
        if self.clients[client].end(is_crash) {
            self.clients.locks.remove(client);
            self.client_drops_guards(client, None);
            if let Some(guarantees) = &mut self.expectations.guarantees {
                guarantees.remove(Renewer::Client(client));
            }
            self.recipe_event(client, &RecipeEvent::Exited);
            self.push_task(ClientTask::Kill(client));
            if let Some(delay) = restart_after {
                self.plan_client(delay, ClientDue::Start(client));
            }
        }
    }

    fn reconnect(&mut self, client: usize, to: Option<MemberId>) {
        if self.clients[client].reconnect(to, &self.machines) {
            self.push_task(ClientTask::Reconnect(client));
        }
    }

    pub(super) fn note_until(
        &mut self,
        client: usize,
        what: (&'static str, Tag),
        text: &str,
        until: Option<Duration>,
    ) {
        if !self.has_ended() {
            let text = self.without_paths(text);
            self.observers.note_client(self.now(), self.clients.name(client), what, &text, until);
        }
    }

    pub(super) fn plan_client(&mut self, delay: Duration, due: ClientDue) {
        self.agenda.plan(self.now().saturating_add(delay), Due::Client(due));
    }

    pub(in crate::world) fn push_task(&mut self, task: ClientTask) {
        self.agenda.push_action(HostAction::Client(task));
    }

    // The built-in clients.

    /// Schedules the built-in clients' operations, which the seed determines, from now until the faults end.
    pub(in crate::world) fn start_recipes(&mut self) -> bool {
        for (at, recipe) in draw_recipes(&self.scenario, self.now()) {
            self.plan_client(at - self.now(), ClientDue::Recipe(Box::new(recipe)));
        }
        self.clients.prepare_recipes(&self.scenario).is_some()
    }

    /// Hands an operation to its client, and starts the client if this is its first. Returns whether the run has
    /// built-in clients.
    pub(in crate::world) fn start_recipe(&mut self, recipe: Recipe) -> bool {
        let Some(recipes) = self.clients.prepare_recipes(&self.scenario) else { return false };
        let client = recipe.client().expect("it was validated");
        if recipes.push(client, recipe) {
            self.client_due(ClientDue::Start(client));
        } else {
            self.push_task(ClientTask::Operate(client));
        }
        true
    }

    /// Makes each remote client take a lock, over the connections that have survived the faults.
    pub(in crate::world) fn audit_recipes(&mut self) {
        (0..self.clients.all.len()).for_each(|client| self.audit_client(client));
    }

    fn audit_client(&mut self, client: usize) {
        if self.run.audit().is_some() && self.has_streams() && self.clients[client].is_up() {
            let name = Some(CLIENTS[client].to_owned());
            self.start_recipe(Recipe { client: name.clone(), name, ..Recipe::default() });
        }
    }

    pub(crate) fn take_recipe(&mut self, client: usize) -> Option<Recipe> {
        self.client_pause(client)?;
        self.clients.recipes.as_mut()?.take(client)
    }

    /// Whether the checkers can tell why a watch lags. A custom host need not show its snapshots.
    pub(crate) fn checks_lags(&self) -> bool {
        self.clients.recipes().is_some() && self.scenario.host == PartName::DRIVER
    }

    /// Limits how long an operation holds, so that it ends about when the faults do.
    pub(crate) fn limit_hold(&self, hold: Duration) -> Duration {
        let mut left = self.scenario.recipes_end().saturating_sub(self.now());
        if !self.scenario.expects.is_empty() {
            // An expectation at that very time must not see the release, even from a client with a fast clock.
            left += left * self.scenario.clocks.bound_ppm / 1_000_000 + LATE_HOLD;
        }
        hold.min(left.max(LATE_HOLD))
    }

    /// Adds an event to the trace, and then passes it to the checkers.
    pub(crate) fn recipe_event(&mut self, client: usize, event: &RecipeEvent<'_>) {
        let Some(recipes) = self.clients.recipes.as_mut() else { return };
        let tag = recipes.tag(event);
        if let Some(text) = recipes.handle_event(self.run.now(), client, event) {
            self.client_note_about(client, "operation", &text, tag);
        }
        let member = Some(self.clients[client].member());
        self.check(member, Kind::Recipe(CLIENTS[client], event));
        // Retry the audit's lock, so that it stays pending until the cluster serves it.
        if let RecipeEvent::Returned(
            _,
            Outcome::Failed(Error::Unavailable(_) | Error::SessionLost(_)),
            _,
        ) = event
        {
            self.audit_client(client);
        }
    }
}

const NO_LEADER: Result<Response, RequestError> = Err(RequestError::NotPrimary { leader: None });
const RESTART_DELAY: Duration = Duration::from_secs(1);
const LEADER_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// The limit on a hold once the faults have ended. It is long enough for a second holder to overlap.
const LATE_HOLD: Duration = Duration::from_millis(20);
