//! The built-in clients: their operations, their calls in progress, and what blocks those.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use lessor::driver::WatchEvent;
use lessor::{Item, LeaseId, LogIndex};

use crate::generate::draw_recipes;
use crate::judge::ClusterEvent;
use crate::model::queue::{Place, Queue};
use crate::model::recipe::{Call, Method, Outcome, Pending, RecipeEvent};
use crate::scenario::PartName;
use crate::scenario::recipe::{CLIENTS, Recipe};
use crate::world::agenda::ClientDue;
use crate::world::{ClientTask, HostAction, World};

#[derive(Default)]
pub(super) struct Recipes {
    scripts: [Script; CLIENTS.len()],
    calls: BTreeMap<u64, Active>,
    last_call: u64,
    /// How each session released each token of a queue, and without a token, how it last gave up a wait there.
    departures: BTreeMap<(LeaseId, Queue, Option<LogIndex>), String>,
}

#[derive(Default)]
struct Script {
    is_started: bool,
    /// Operations that the process has not taken, because it is paused or down.
    due: VecDeque<Recipe>,
    running: usize,
    /// Of the current process.
    sessions: BTreeSet<LeaseId>,
}

struct Active {
    client: usize,
    call: Call,
    since: Duration,
    is_holding: bool,
}

impl World {
    /// The first built-in client that has not finished its operations, and what it waits for; or else an item that a
    /// running client has left in a queue. Once the faults have ended, this must become `None`.
    pub(crate) fn pending_recipe(&self) -> Option<Pending> {
        let recipes = self.clients.recipes.as_ref()?;
        // A holder or an observer waits for a timer or for the client's other calls, and a waiter for a holder.
        let rank = |active: &&Active| match &active.call.method {
            method if active.is_holding || matches!(method, Method::Observe(_)) => 2,
            method => u8::from(method.contends_for().is_some()),
        };
        if let Some(active) = recipes.calls.values().min_by_key(rank) {
            let Active { client, call, since, is_holding } = active;
            let verb = if *is_holding { "holds" } else { "waits in" };
            let text = format!("{} {verb} {call}, called at {since:.3?}", CLIENTS[*client]);
            let queue = call.method.contends_for().filter(|_| !is_holding);
            return Some(match queue.and_then(|queue| self.blocker(recipes, queue)) {
                Some(item) => Pending {
                    text: format!("{text}; the queue is held up by {}", item.text),
                    ..item
                },
                None => Pending { text, lease: call.lease },
            });
        }
        let is_busy = |script: &Script| script.running > 0 || !script.due.is_empty();
        if let Some(client) = recipes.scripts.iter().position(is_busy) {
            let text = format!("{} has operations that it has not begun", CLIENTS[client]);
            return Some(Pending { text, lease: None });
        }
        let mut items = Queue::items(&self.watch.oracle.agreed_state().holders);
        let (queue, _, item, lease) = items.find(|(.., lease)| recipes.owner(**lease).is_some())?;
        let left = recipes.describe(&queue, item, *lease);
        Some(Pending { text: format!("{queue} has no caller, but still {}", left.text), ..left })
    }

    /// How many operations the built-in clients have yet to finish.
    pub(in crate::world) fn unfinished_recipes(&self) -> usize {
        let scripts = self.clients.recipes.iter().flat_map(|recipes| &recipes.scripts);
        scripts.map(|script| script.running + script.due.len()).sum()
    }

    /// The item that is most likely to block a waiter: one whose session has left the queue, or else the first.
    fn blocker(&self, recipes: &Recipes, queue: &Queue) -> Option<Pending> {
        let has_caller = |lease: LeaseId| {
            let mut calls = recipes.calls.values().map(|active| &active.call);
            calls.any(|call| call.lease == Some(lease) && call.method.contends_for() == Some(queue))
        };
        let items = Queue::items(&self.watch.oracle.agreed_state().holders);
        let (_, _, item, lease) = items
            .filter(|(of, place, ..)| of == queue && !matches!(place, Place::Announcement(..)))
            .min_by_key(|(_, place, _, lease)| (has_caller(**lease), *place))?;
        Some(recipes.describe(queue, item, *lease))
    }

    /// Gives the built-in clients the operations that the seed has from now until the faults end.
    pub(in crate::world) fn start_recipes(&mut self) -> bool {
        for (at, recipe) in draw_recipes(&self.scenario, self.now) {
            self.plan_client(at - self.now, ClientDue::Recipe(Box::new(recipe)));
        }
        self.prepare_recipes()
    }

    /// Hands an operation to its client, which starts with its first. Returns whether the run has built-in clients.
    pub(in crate::world) fn start_recipe(&mut self, recipe: Recipe) -> bool {
        self.prepare_recipes();
        let Some(recipes) = &mut self.clients.recipes else { return false };
        let client = recipe.client().expect("it was validated");
        let script = &mut recipes.scripts[client];
        script.due.push_back(recipe);
        if !std::mem::replace(&mut script.is_started, true) {
            self.client_due(ClientDue::Start(client));
        } else {
            self.actions.push_back(HostAction::Client(ClientTask::Operate(client)));
        }
        true
    }

    /// Returns whether the run has built-in clients. An application's own clients take their place.
    pub(super) fn prepare_recipes(&mut self) -> bool {
        if self.clients.all.is_empty()
            && *self.clients.names == CLIENTS
            && self.scenario.has_recipes()
        {
            self.clients.recipes = Some(Recipes::default());
            self.start_clients();
        }
        self.clients.recipes.is_some()
    }

    /// The client's next operation, which then counts as running.
    pub(crate) fn take_recipe(&mut self, client: usize) -> Option<Recipe> {
        self.client_pause(client)?;
        let script = &mut self.clients.recipes.as_mut()?.scripts[client];
        script.due.pop_front().inspect(|_| script.running += 1)
    }

    pub(crate) fn finish_recipe(&mut self, client: usize) {
        if let Some(recipes) = &mut self.clients.recipes {
            // The process may have been killed in this very poll.
            let running = &mut recipes.scripts[client].running;
            *running = running.saturating_sub(1);
        }
    }

    pub(crate) fn next_recipe_call(&mut self) -> u64 {
        let recipes = self.clients.recipes.as_mut().expect("a built-in client runs");
        recipes.last_call += 1;
        recipes.last_call
    }

    /// Whether the checkers can tell why a watch lags. A custom host need not show its snapshots.
    pub(crate) fn checks_lags(&self) -> bool {
        self.clients.recipes.is_some() && self.scenario.host == PartName::DRIVER
    }

    /// Shortens a hold, so that it ends about when the faults do.
    pub(crate) fn limit_hold(&self, hold: Duration) -> Duration {
        hold.min(self.scenario.recipes_end().saturating_sub(self.now).max(LATE_HOLD))
    }

    /// Shows an event in the trace, and then has it checked.
    pub(crate) fn recipe_event(&mut self, client: usize, event: &RecipeEvent<'_>) {
        let Some(recipes) = &mut self.clients.recipes else { return };
        if let Some(text) = recipes.handle_event(self.now, client, event) {
            self.client_note(client, "operation", &text);
        }
        let member = Some(self.clients.all[client].member);
        self.observe_cluster(member, &ClusterEvent::Recipe(CLIENTS[client], event));
    }
}

impl Recipes {
    /// Returns the event's line in the trace.
    fn handle_event(
        &mut self,
        now: Duration,
        client: usize,
        event: &RecipeEvent<'_>,
    ) -> Option<String> {
        match *event {
            RecipeEvent::Began(id, call) => {
                self.calls.insert(
                    id,
                    Active { client, call: call.clone(), since: now, is_holding: false },
                );
                if let Method::Unlock(queue, token) | Method::Drop(queue, token) = &call.method {
                    let departure = call.lease.map(|lease| (lease, queue.clone(), Some(*token)));
                    self.departures.extend(departure.zip(Some(format!("{call} at {now:.3?}"))));
                }
                Some(call.to_string())
            }
            RecipeEvent::Returned(id, outcome, _) => {
                let active = self.calls.get_mut(&id)?;
                let call = &active.call;
                match (outcome, call.lease.zip(call.method.contends_for())) {
                    // The `acquire` line says it.
                    (Outcome::Acquired(_), _) => {
                        active.is_holding = true;
                        return None;
                    }
                    // The `apply` lines say it.
                    (Outcome::Watched(_, event), _)
                        if !matches!(event, WatchEvent::Holders(_) | WatchEvent::Lagged) =>
                    {
                        return None;
                    }
                    (Outcome::Opened(lease), _) => {
                        self.scripts[client].sessions.insert(*lease);
                    }
                    (_, Some((lease, queue))) if !active.is_holding => {
                        let departure = format!("{call}: {outcome} at {now:.3?}");
                        self.departures.insert((lease, queue.clone(), None), departure);
                    }
                    _ => {}
                }
                Some(format!("{call}: {outcome}"))
            }
            RecipeEvent::Ended(id) => self.calls.remove(&id).and(None),
            RecipeEvent::Exited => {
                self.calls.retain(|_, active| active.client != client);
                let script = &mut self.scripts[client];
                (script.running, script.sessions) = Default::default();
                None
            }
            RecipeEvent::Queued(_) | RecipeEvent::LaggedEarly { .. } => None,
        }
    }

    fn owner(&self, lease: LeaseId) -> Option<&'static str> {
        let client = self.scripts.iter().position(|script| script.sessions.contains(&lease))?;
        Some(CLIENTS[client])
    }

    fn describe(&self, queue: &Queue, item: &Item, lease: LeaseId) -> Pending {
        let owner = self.owner(lease).unwrap_or("an ended process");
        let token = Queue::parse(item).and_then(|(_, place)| match place {
            Place::Ticket(token) | Place::Announcement(token, _) => Some(token),
            Place::Arrival => None,
        });
        let departure = |token| self.departures.get(&(lease, queue.clone(), token));
        let cause = match (token.and(departure(token)), departure(None)) {
            (Some(release), _) => format!(", although it was released by {release}"),
            (None, Some(wait)) => format!(", whose last abandoned wait there was {wait}"),
            (None, None) => String::new(),
        };
        Pending {
            text: format!("item {item} of {owner}'s lease {lease}{cause}"),
            lease: Some(lease),
        }
    }
}

/// Long enough for a second holder to overlap.
const LATE_HOLD: Duration = Duration::from_millis(20);
