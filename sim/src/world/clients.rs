//! The processes of an application: their clocks, and their links to the members.

use std::collections::BTreeMap;
use std::time::Duration;

use lessor::driver::simulation::QUEUES;
use lessor::{Item, MemberId, Request, RequestError, Response};

use super::World;
use super::action::{ClientTask, HostAction};
use super::agenda::{ClientDue, Due};
use super::calls::Caller;
use crate::generate::draw::Draw;
use crate::judge::RecipeEvent;
use crate::model::clock::Clock;
use crate::scenario::client_fault::{ClientFault, ClientWindow};

mod faults;
mod recipes;

#[derive(Default)]
pub(super) struct Clients {
    pub(super) names: std::sync::Arc<[String]>,
    /// Whether they are a user's, rather than the built-in ones.
    pub(super) are_of_user: bool,
    /// Empty until they are started.
    all: Vec<ClientState>,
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
    recipes: Option<recipes::Recipes>,
}

struct ClientState {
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

impl World {
    pub(crate) fn set_clients(&mut self, names: Vec<String>) {
        self.clients.names = names.into();
    }

    /// Starts a user's clients.
    pub(crate) fn start_application(&mut self) {
        self.clients.are_of_user = true;
        self.start_clients();
        let left = self.scenario.duration.saturating_sub(self.now + Duration::from_millis(2));
        self.plan_client(left, ClientDue::Finish);
    }

    /// An application's clients start soon. A built-in client starts with its first operation.
    pub(super) fn start_clients(&mut self) {
        for (client, name) in self.clients.names.clone().iter().enumerate() {
            let mut draw = Draw::stream(self.scenario.seed, &format!("links/{name}"));
            if self.clients.recipes.is_none() {
                self.plan_client(draw.span_ms(1, 200), ClientDue::Start(client));
            }
            self.clients.all.push(ClientState {
                clock: Clock::new(draw.span(0, 86_400), draw.rate(self.scenario.clocks.bound_ppm)),
                member: draw.member(self.scenario.members),
                random: (Draw::stream(self.scenario.seed, &format!("client/{name}")), draw),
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
    }

    pub(crate) fn client_clock(&self, client: usize) -> Clock {
        self.clients.all[client].clock
    }

    pub(crate) fn client_random(&mut self, client: usize) -> u64 {
        self.clients.all[client].random.0.bits()
    }

    /// How long until the client may run; `None` if it may not run again.
    pub(crate) fn client_pause(&self, client: usize) -> Option<Duration> {
        let state = &self.clients.all[client];
        (state.is_up && !self.has_ended()).then(|| state.paused_until.saturating_sub(self.now))
    }

    pub(crate) fn client_cut_off(&self, client: usize) -> Duration {
        self.clients.all[client].cut_off_until.saturating_sub(self.now)
    }

    /// The running member that serves a client. A refused connection makes it try the next.
    pub(crate) fn client_member(&mut self, client: usize) -> Option<MemberId> {
        let member = self.clients.all[client].member;
        if !self.machines.is_up(member) {
            self.reconnect(client, None);
        }
        Some(self.clients.all[client].member).filter(|member| self.machines.is_up(*member))
    }

    /// Returns the number under which the response comes.
    pub(crate) fn client_sends(&mut self, client: usize, request: Request) -> u64 {
        let is_renew = matches!(request, Request::Renew { .. });
        self.client_reaches(
            client,
            if is_renew { ClientWindow::Renew } else { ClientWindow::Request },
        );
        let claimed =
            if let Request::Claim { items, .. } = &request { items.first() } else { None };
        let claimed = claimed.filter(|item| !item.key().starts_with(QUEUES)).cloned();
        self.clients.last_request += 1;
        let id = self.clients.last_request;
        self.clients.pending.insert(id, (client, self.clients.all[client].member, claimed));
        let latency =
            self.client_latency(client) + std::mem::take(&mut self.clients.all[client].delay);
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
        self.watch.recorder.record(self.now, None, "state", state);
    }

    /// A restore restarts every process, and so ends all sessions.
    pub(super) fn restart_clients(&mut self) {
        for client in 0..self.clients.all.len() {
            self.kill_client(client, Some(RESTART_DELAY));
        }
    }

    pub(super) fn client_answered(
        &mut self,
        client: usize,
        id: u64,
        answer: Result<Response, RequestError>,
    ) {
        let latency = self.client_latency(client);
        self.plan_client(latency, ClientDue::Respond(id, answer));
    }

    /// After this time a request returns `Unknown`, although it may still arrive.
    pub(super) fn client_timeout(&self) -> Duration {
        let log = self.scenario.log;
        Duration::from_secs(2) + 2 * (log.commit + log.apply + log.confirm) + self.round_trips()
    }

    pub(super) fn client_due(&mut self, due: ClientDue) {
        match due {
            ClientDue::Start(client) => {
                self.clients.all[client].is_up = true;
                self.client_note(client, "process", "starts");
                self.actions.push_back(HostAction::Client(ClientTask::Start(client)));
            }
            ClientDue::Recipe(recipe) => drop(self.start_recipe(*recipe)),
            ClientDue::Arrive { client, id, request } => match self.client_member(client) {
                None => {
                    self.client_answered(
                        client,
                        id,
                        Err(RequestError::NotPrimary { leader: None }),
                    );
                }
                member => self.ask(Caller::Client(client, id), member, request, false),
            },
            ClientDue::Respond(id, mut answer) => {
                let Some((client, member, claimed)) = self.clients.pending.remove(&id) else {
                    return;
                };
                if answer == Err(RequestError::Stopped) {
                    // The member has stopped, not the client.
                    answer = Err(RequestError::NotPrimary { leader: None });
                }
                if let (Some(item), Ok(Response::Applied { index })) = (claimed, &answer) {
                    self.client_acquires(client, &item, *index, None);
                }
                let state = &mut self.clients.all[client];
                match answer {
                    // A late failure says nothing about the member that it has moved to.
                    _ if state.member != member => {}
                    Ok(_) | Err(RequestError::Refused(_)) => state.redirected_by = None,
                    Err(RequestError::NotPrimary { leader }) => self.reconnect(client, leader),
                    Err(_) => self.reconnect(client, None),
                }
                self.actions.push_back(HostAction::Client(ClientTask::Respond(id, answer)));
            }
            ClientDue::Finish => self.actions.push_back(HostAction::Client(ClientTask::Finish)),
        }
    }

    fn kill_client(&mut self, client: usize, restart_after: Option<Duration>) {
        if std::mem::take(&mut self.clients.all[client].is_up) {
            self.recipe_event(client, &RecipeEvent::Exited);
            self.actions.push_back(HostAction::Client(ClientTask::Kill(client)));
            if let Some(delay) = restart_after {
                self.plan_client(delay, ClientDue::Start(client));
            }
        }
    }

    /// Follows one redirect, and if that fails goes on from the member that gave it. Otherwise an isolated member's stale
    /// redirect could keep the client from ever reaching the others.
    fn reconnect(&mut self, client: usize, to: Option<MemberId>) {
        let ClientState { member, redirected_by, .. } = &mut self.clients.all[client];
        let next = match (redirected_by.take(), to) {
            (None, Some(_)) => {
                *redirected_by = Some(*member);
                to
            }
            (from, _) => self.machines.next_up(from.unwrap_or(*member)),
        };
        if let Some(next) = next.filter(|next| next != member) {
            *member = next;
            self.actions.push_back(HostAction::Client(ClientTask::Reconnect(client)));
        }
    }

    /// Like TCP, a link that is cut off delivers late.
    fn client_latency(&mut self, client: usize) -> Duration {
        self.client_cut_off(client) + self.clients.all[client].random.1.span_ms(1, 5)
    }

    fn note_until(
        &mut self,
        client: usize,
        what: &'static str,
        text: &str,
        until: Option<Duration>,
    ) {
        if self.has_ended() {
            return;
        }
        let name = &self.clients.names[client];
        let text = text.replace(char::is_control, " ");
        let kind = if what == "fault" { what } else { "client" };
        self.watch.recorder.record(self.now, None, kind, format!("{name}: {text}"));
        if let Some(events) = &mut self.watch.events {
            events.client(self.now, name, what, &text, until);
        }
    }

    fn plan_client(&mut self, delay: Duration, due: ClientDue) {
        self.agenda.plan(self.now.saturating_add(delay), Due::Client(due));
    }
}

const RESTART_DELAY: Duration = Duration::from_secs(1);
