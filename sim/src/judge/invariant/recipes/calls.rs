//! The built-in clients' calls in progress, and their sessions.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use lessor::{LeaseId, LogIndex, Request};

use super::history::History;
use crate::judge::{RecipeEvent, Subject};
use crate::model::queue::Queue;
use crate::model::recipe::{Call, Method, Outcome};
use crate::model::text;

#[derive(Default)]
pub(crate) struct Calls {
    pub(super) now: Duration,
    pub(super) history: History,
    /// Sessions on which `close` was called.
    pub(super) closed: BTreeSet<LeaseId>,
    /// Sessions whose tickets another caller has tried to detach.
    pub(super) evicted: BTreeSet<LeaseId>,
    /// Clients that have stopped their handle.
    pub(super) stopped: BTreeSet<String>,
    active: BTreeMap<u64, Active>,
    /// The sessions of running processes, each with its client.
    sessions: BTreeMap<LeaseId, String>,
    /// Orders events that have the same time.
    sequence: u64,
}

/// A call in progress. It stays active until its result, such as a guard, is released.
#[derive(Clone)]
pub(crate) struct Active {
    pub(super) id: u64,
    pub(super) client: String,
    pub(super) call: Call,
    pub(super) began: Moment,
    pub(super) queued: Option<Moment>,
    pub(super) acquired: Option<(Moment, LogIndex)>,
    /// The time from the call's start to its latest result, on the client's clock.
    pub(super) elapsed: Duration,
    /// Whether another caller may have detached its ticket.
    pub(super) is_evicted: bool,
    /// Whether a quota has rejected a request that this call may have sent.
    pub(super) is_over_quota: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Moment {
    sequence: u64,
    at: Duration,
    /// The log's last committed entry.
    pub(super) index: LogIndex,
}

impl Calls {
    /// Forgets what depends on the old log. Clients run on, so their closed sessions and stopped handles stay so.
    pub(super) fn handle_restore(&mut self) {
        let Self { now, closed, stopped, .. } = std::mem::take(self);
        *self = Self { now, closed, stopped, ..Self::default() };
    }

    /// Whether the session's process runs and the log has not revoked its lease.
    pub(super) fn is_live(&self, lease: LeaseId) -> bool {
        self.sessions.contains_key(&lease) && !self.history.is_revoked(lease)
    }

    /// Whether nothing but the call itself can have removed its items. Only such intact calls have guarantees.
    pub(super) fn is_intact(&self, call: &Active) -> bool {
        !call.is_evicted && call.call.lease.is_some_and(|lease| self.is_live(lease))
    }

    /// The other intact calls that wait for or hold a lock or election, including those of the same session.
    pub(super) fn contenders(&self, own: &Active, queue: &Queue) -> impl Iterator<Item = &Active> {
        self.active.values().filter(move |other| {
            other.id != own.id
                && other.call.method.contends_for() == Some(queue)
                && self.is_intact(other)
        })
    }

    pub(super) fn returns(&self, id: u64, elapsed: Duration) -> Option<Active> {
        self.active.get(&id).map(|call| Active { elapsed, ..call.clone() })
    }

    pub(super) fn update(&mut self, client: &str, event: &RecipeEvent<'_>) {
        self.sequence += 1;
        let now = Moment { sequence: self.sequence, at: self.now, index: self.history.applied() };
        match *event {
            RecipeEvent::Began(id, call) => self.begin(id, client, call, now),
            RecipeEvent::Queued(id) => {
                self.active.entry(id).and_modify(|call| call.queued = Some(now));
            }
            RecipeEvent::Returned(_, &Outcome::Opened(lease), _) => {
                self.sessions.insert(lease, client.to_owned());
            }
            RecipeEvent::Returned(id, &Outcome::Acquired(token), _) => {
                self.active.entry(id).and_modify(|call| call.acquired = Some((now, token)));
            }
            RecipeEvent::OverQuota(request) => {
                for call in self.active.values_mut().filter(|call| call.client == client) {
                    call.is_over_quota |= may_send(&call.call, request);
                }
            }
            RecipeEvent::Ended(id) => drop(self.active.remove(&id)),
            RecipeEvent::Exited => {
                self.active.retain(|_, call| call.client != client);
                self.sessions.retain(|_, owner| owner != client);
                self.stopped.remove(client);
            }
            _ => {}
        }
    }

    fn begin(&mut self, id: u64, client: &str, call: &Call, began: Moment) {
        let of_session = |other: &Active| other.call.lease == call.lease;
        // An eviction reads the tickets at some time before it ends, and its detach names only the tickets that it
        // read.
        let evicts = |other: &Active| matches!(other.call.method, Method::Evict);
        let is_evicted = self.active.values().any(|other| of_session(other) && evicts(other));
        match call.method {
            Method::Close => self.closed.extend(call.lease),
            Method::Stop => drop(self.stopped.insert(client.to_owned())),
            Method::Evict => {
                for other in self.active.values_mut().filter(|other| of_session(other)) {
                    other.is_evicted = true;
                }
                self.evicted.extend(call.lease);
            }
            _ => {}
        }
        let client = client.to_owned();
        let call = call.clone();
        let active = Active {
            id,
            client,
            call,
            began,
            queued: None,
            acquired: None,
            elapsed: Duration::ZERO,
            is_evicted,
            is_over_quota: false,
        };
        self.active.insert(id, active);
    }
}

fn may_send(call: &Call, request: &Request) -> bool {
    if let (Request::Claim { id, items }, Some(queue)) = (request, call.method.contends_for()) {
        return call.lease == Some(*id)
            && items.iter().filter_map(Queue::parse).any(|(of, _)| of == *queue);
    }
    matches!((request, &call.method), (Request::Grant { .. }, Method::Open(_)))
}

impl Active {
    /// The call's client, its lease and its queue, and the moments at which it began, queued and acquired.
    pub(super) fn subjects(&self) -> impl Iterator<Item = Subject> {
        let moments = [Some(self.began), self.queued, self.acquired.map(|(moment, _)| moment)];
        let moments = moments.into_iter().flatten().map(|moment| Subject::Event(moment.at));
        Subject::of_call(&self.call).chain([Subject::Client(self.client.clone())]).chain(moments)
    }
}

/// One session can make the same call twice, so the text has the call's number and start.
impl fmt::Display for Active {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { id, client, call, began, .. } = self;
        write!(f, "{client}: {call} [call {id}, begun at {}]", text::moment(began.at))
    }
}
