//! The built-in clients: their operations, their calls in progress, and what blocks those.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use lessor::driver::WatchEvent;
use lessor::{Item, LeaseId, LogIndex};

use crate::judge::{Subject, Topic};
use crate::model::State;
use crate::model::queue::{Place, Queue};
use crate::model::recipe::{Call, Method, Outcome, Pending, RecipeEvent};
use crate::record::tag::Tag;
use crate::scenario::recipe::{CLIENTS, Recipe};

#[derive(Default)]
pub(crate) struct Recipes {
    scripts: [Script; CLIENTS.len()],
    calls: BTreeMap<u64, Active>,
    last_call: u64,
    /// Describes how each session released each token of a queue. The entry without a token describes the last wait
    /// that the session abandoned there.
    departures: BTreeMap<(LeaseId, Queue, Option<LogIndex>), String>,
}

#[derive(Default)]
struct Script {
    is_started: bool,
    /// Operations that the process has not taken, because it is paused or down.
    due: VecDeque<Recipe>,
    running: usize,
    /// The leases of the sessions that the current process has opened.
    sessions: BTreeSet<LeaseId>,
}

struct Active {
    client: usize,
    call: Call,
    since: Duration,
    is_holding: bool,
}

impl Recipes {
    /// Queues an operation. Returns whether it is the client's first.
    pub(crate) fn push(&mut self, client: usize, recipe: Recipe) -> bool {
        self.scripts[client].due.push_back(recipe);
        !std::mem::replace(&mut self.scripts[client].is_started, true)
    }

    /// The client's next operation, which then counts as running.
    pub(crate) fn take(&mut self, client: usize) -> Option<Recipe> {
        let script = &mut self.scripts[client];
        script.due.pop_front().inspect(|_| script.running += 1)
    }

    pub(crate) fn finish(&mut self, client: usize) {
        // The process may have been killed in this very poll.
        self.scripts[client].running = self.scripts[client].running.saturating_sub(1);
    }

    /// How many operations are queued or running.
    pub(crate) fn unfinished(&self) -> usize {
        self.scripts.iter().map(|script| script.running + script.due.len()).sum()
    }

    pub(crate) fn next_call(&mut self) -> u64 {
        self.last_call += 1;
        self.last_call
    }

    /// The first built-in client that has not finished its operations, and what it waits for; or else an item that a
    /// running client has left in a queue. Once the faults have ended, this must become `None`.
    pub(crate) fn pending(&self, state: &State) -> Option<Pending> {
        // A holder or an observer waits for a timer or for the client's other calls, and a waiter for a holder.
        let rank = |active: &&Active| match &active.call.method {
            method if active.is_holding || matches!(method, Method::Observe(_)) => 2,
            method => u8::from(method.contends_for().is_some()),
        };
        if let Some(active) = self.calls.values().min_by_key(rank) {
            let Active { client, call, since, is_holding } = active;
            let verb = if *is_holding { "holds" } else { "waits in" };
            let text = format!("{} {verb} {call}, called at {since:.3?}", CLIENTS[*client]);
            let queue = call.method.contends_for().filter(|_| !is_holding);
            return Some(match queue.and_then(|queue| self.blocker(state, queue)) {
                Some(item) => Pending {
                    text: format!("{text}; the queue is held up by {}", item.text),
                    ..item
                },
                None => Pending { text, lease: call.lease },
            });
        }
        let is_busy = |script: &Script| script.running > 0 || !script.due.is_empty();
        if let Some(client) = self.scripts.iter().position(is_busy) {
            let text = format!("{} has operations that it has not begun", CLIENTS[client]);
            return Some(Pending { text, lease: None });
        }
        let mut items = Queue::items(&state.holders);
        let (queue, _, item, lease) = items.find(|(.., lease)| self.owner(**lease).is_some())?;
        let left = self.describe(&queue, item, *lease);
        Some(Pending { text: format!("{queue} has no caller, but still {}", left.text), ..left })
    }

    /// What an event's line is about.
    pub(crate) fn tag(&self, event: &RecipeEvent<'_>) -> Tag {
        if let RecipeEvent::Began(_, call) = event {
            return Tag::new(Topic::Call, Subject::of_call(call));
        }
        let RecipeEvent::Returned(id, outcome, _) = event else { return Tag::default() };
        let call = self.calls.get(id).into_iter().flat_map(|active| Subject::of_call(&active.call));
        let opened =
            if let Outcome::Opened(lease) = outcome { Some(Subject::Lease(*lease)) } else { None };
        let topic = if matches!(outcome, Outcome::Failed(_)) { Topic::Error } else { Topic::Call };
        Tag::new(topic, call.chain(opened))
    }

    /// Returns the event's line in the trace.
    pub(crate) fn handle_event(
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
                    // The trace already has an `acquire` line for this.
                    (Outcome::Acquired(_), _) => {
                        active.is_holding = true;
                        return None;
                    }
                    // The trace already has `apply` lines for this.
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
            RecipeEvent::Queued(_)
            | RecipeEvent::OverQuota(_)
            | RecipeEvent::LaggedEarly { .. } => None,
        }
    }

    /// The item that is most likely to block a waiter: one whose session has left the queue, or else the first.
    fn blocker(&self, state: &State, queue: &Queue) -> Option<Pending> {
        let has_caller = |lease: LeaseId| {
            let mut calls = self.calls.values().map(|active| &active.call);
            calls.any(|call| call.lease == Some(lease) && call.method.contends_for() == Some(queue))
        };
        let items = Queue::items(&state.holders);
        let (_, _, item, lease) = items
            .filter(|(of, place, ..)| of == queue && !matches!(place, Place::Announcement(..)))
            .min_by_key(|(_, place, _, lease)| (has_caller(**lease), *place))?;
        Some(self.describe(queue, item, *lease))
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
