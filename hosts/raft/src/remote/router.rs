//! Decides which member gets a client's calls, and what becomes of them when it fails. It does no I/O.
//!
//! The client is connected to all members, and each tells it who leads. So it moves as soon as the cluster has a new
//! leader, without waiting for a timeout at the old one.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use lessor::driver::proxy::{ProxyCall, REFUSED, Responder, Watcher};
use lessor::{Instant, LogIndex, MemberId, Request, RequestError, Response};
use tracing::warn;

use super::protocol::{
    Call, Cost, EventRecord, Load, MAX_WATCH_KEY_BYTES, MAX_WATCHES, Reply, ScopeRecord, View,
};

/// Nothing was done, and the caller may retry.
const NOT_SENT: RequestError = RequestError::NotPrimary { leader: None };

pub(super) struct Router {
    request_timeout: Duration,
    /// The open connections, by the position of their address.
    links: BTreeMap<usize, Link>,
    /// The link that gets new calls.
    target: Option<usize>,
    /// By the handle's ID.
    calls: BTreeMap<u64, Pending>,
    /// The calls that wait for a link or for room on it: renews, other requests and watches.
    waiting: [BTreeSet<u64>; 3],
    /// Of requests, the earliest first.
    deadlines: VecDeque<(Instant, u64)>,
    watches: usize,
    /// A call that is sent again gets a new ID on the wire.
    last_wire_id: u64,
    frames: VecDeque<(usize, Vec<u8>)>,
}

struct Link {
    member: MemberId,
    view: View,
    /// By wire ID. A request stays until its response, even if its caller has gone.
    in_flight: BTreeMap<u64, (u64, Cost)>,
    load: Load,
}

struct Pending {
    caller: Caller,
    /// Its link and wire ID.
    sent: Option<(usize, u64)>,
    /// An earlier copy of this renew may have extended the lease.
    is_in_doubt: bool,
}

enum Caller {
    Request(Request, Responder),
    Watch { watcher: Watcher, has_begun: bool },
}

impl Router {
    pub(super) fn new(request_timeout: Duration) -> Self {
        let (links, calls, waiting, deadlines, frames) = Default::default();
        Self {
            request_timeout,
            links,
            target: None,
            calls,
            waiting,
            deadlines,
            watches: 0,
            last_wire_id: 0,
            frames,
        }
    }

    pub(super) fn has_requests(&self) -> bool {
        self.calls.len() > self.watches
    }

    pub(super) fn is_connected(&self) -> bool {
        self.target.is_some()
    }

    pub(super) fn is_at_leader(&self) -> bool {
        let target = self.target.map(|target| &self.links[&target]);
        target.is_some_and(|link| link.view.leader == Some(link.member))
    }

    pub(super) fn handle_call(&mut self, now: Instant, call: ProxyCall) {
        let (id, caller) = match call {
            ProxyCall::Request(id, request, responder) => {
                self.deadlines.push_back((now.saturating_add(self.request_timeout), id));
                (id, Caller::Request(request, responder))
            }
            ProxyCall::Watch(id, watcher) => {
                if self.watches == MAX_WATCHES {
                    warn!("a client has {MAX_WATCHES} watches; drop some, or watch a prefix");
                    return watcher.refuse();
                }
                if !ScopeRecord::from(watcher.scope.clone()).is_valid() {
                    warn!(
                        "a client watches over {MAX_WATCH_KEY_BYTES} bytes of a key; watch a prefix of it"
                    );
                    return watcher.refuse();
                }
                self.watches += 1;
                (id, Caller::Watch { watcher, has_begun: false })
            }
            ProxyCall::Cancel(id) => return drop(self.remove(id)),
        };
        self.waiting[caller.queue()].insert(id);
        self.calls.insert(id, Pending { caller, sent: None, is_in_doubt: false });
    }

    pub(super) fn handle_connected(&mut self, link: usize, member: MemberId, view: View) {
        self.links
            .insert(link, Link { member, view, in_flight: BTreeMap::new(), load: Load::default() });
        self.retarget();
    }

    pub(super) fn handle_disconnected(&mut self, link: usize) {
        if self.links.remove(&link).is_some() {
            self.frames.retain(|(to, _)| *to != link);
            self.recall(link);
            self.retarget();
        }
    }

    pub(super) fn handle_reply(&mut self, link: usize, reply: Reply) {
        match reply {
            Reply::View(view) => {
                self.links.entry(link).and_modify(|link| link.view = view);
                self.retarget();
            }
            Reply::Response(wire_id, response) => self.respond(link, wire_id, response),
            Reply::Refused(wire_id, why) => {
                warn!(why, "a member has refused a request");
                self.respond(link, wire_id, Err(REFUSED));
            }
            Reply::Event(wire_id, index, event) => self.deliver(link, wire_id, index, event),
            Reply::Lagged(wire_id) => {
                if let Some(id) = self.release(link, wire_id) {
                    self.withdraw(id);
                }
            }
        }
    }

    pub(super) fn handle_timeout(&mut self, now: Instant) {
        while let Some((_, id)) = self.deadlines.pop_front_if(|(deadline, _)| *deadline <= now) {
            if let Some(pending) = self.remove(id) {
                let error = pending.sent.map_or(NOT_SENT, |_| RequestError::Unknown);
                pending.respond(Err(error));
            }
        }
    }

    pub(super) fn poll_timeout(&mut self) -> Option<Instant> {
        while self.deadlines.pop_front_if(|(_, id)| !self.calls.contains_key(id)).is_some() {}
        self.deadlines.front().map(|(deadline, _)| *deadline)
    }

    /// The next frame, with its link. From then on its call counts as sent.
    pub(super) fn poll_frame(&mut self) -> Option<(usize, Vec<u8>)> {
        if let Some(frame) = self.frames.pop_front() {
            return Some(frame);
        }
        let target = self.target?;
        let link = self.links.get_mut(&target).expect("the target is connected");
        let mut queues = self.waiting.iter_mut().zip([Cost::Renew, Cost::Request(0), Cost::Watch]);
        let id = queues
            .find_map(|(queue, cost)| link.load.has_room(cost).then(|| queue.pop_first())?)?;
        let pending = self.calls.get_mut(&id).expect("a call leaves its queue when it ends");
        let call = match &pending.caller {
            Caller::Request(request, _) => Call::Request(request.clone()),
            Caller::Watch { watcher, .. } => {
                Call::Watch(watcher.scope.clone().into(), watcher.min_index)
            }
        };
        self.last_wire_id += 1;
        let frame = call.encode(self.last_wire_id);
        let cost = Cost::of(&call, &frame);
        assert!(link.load.try_add(cost), "its queue had room");
        link.in_flight.insert(self.last_wire_id, (id, cost));
        pending.sent = Some((target, self.last_wire_id));
        Some((target, frame))
    }

    /// Prefers the leader of the highest term, then a member that can forward to it, and then the present target.
    fn retarget(&mut self) {
        let views = self.links.values().map(|link| link.view).filter(|view| view.leader.is_some());
        let newest = views.max_by_key(|view| view.term);
        let rank = |(at, link): &(&usize, &Link)| {
            let leads = newest.is_some_and(|view| view.leader == Some(link.member));
            (leads, Some(link.view) == newest, Some(**at) == self.target)
        };
        let best = self.links.iter().max_by_key(rank).map(|(at, _)| *at);
        if let Some(old) =
            std::mem::replace(&mut self.target, best).filter(|old| Some(*old) != best)
        {
            self.recall(old);
        }
    }

    /// Takes back the calls of a link that has closed or lost its role. Only a write still waits for an open one.
    fn recall(&mut self, link: usize) {
        let is_open = self.links.contains_key(&link);
        let is_recalled = |pending: &Pending| {
            pending.sent.is_some_and(|(at, _)| at == link)
                && !(is_open && pending.caller.is_write())
        };
        let recalled = self.calls.iter().filter(|(_, pending)| is_recalled(pending));
        for id in Vec::from_iter(recalled.map(|(id, _)| *id)) {
            self.withdraw(id);
        }
    }

    /// Gives up on a call's member. It is sent again unless its caller could tell.
    fn withdraw(&mut self, id: u64) {
        match self.remove(id).expect("it is pending").caller {
            Caller::Request(request, responder) if is_write(&request) => {
                let _ = responder.send(Err(RequestError::Unknown));
            }
            // Dropping its sender makes it lag.
            Caller::Watch { has_begun: true, .. } => {}
            caller @ (Caller::Request(..) | Caller::Watch { .. }) => {
                self.watches += usize::from(matches!(caller, Caller::Watch { .. }));
                self.waiting[caller.queue()].insert(id);
                let is_in_doubt = matches!(caller, Caller::Request(Request::Renew { .. }, _));
                self.calls.insert(id, Pending { caller, sent: None, is_in_doubt });
            }
        }
    }

    fn respond(&mut self, link: usize, wire_id: u64, response: Result<Response, RequestError>) {
        if let Some(pending) = self.release(link, wire_id).and_then(|id| self.remove(id)) {
            pending.respond(response);
        }
    }

    fn deliver(&mut self, link: usize, wire_id: u64, index: LogIndex, event: EventRecord) {
        let call = self.links.get(&link).and_then(|link| link.in_flight.get(&wire_id));
        let Some(&(id, Cost::Watch)) = call else { return };
        let Some(Pending { caller: Caller::Watch { watcher, has_begun }, .. }) =
            self.calls.get_mut(&id)
        else {
            return;
        };
        let is_in_order = *has_begun != matches!(event, EventRecord::Holders(_));
        if is_in_order && watcher.sender.try_send((index, event.into())).is_ok() {
            *has_begun = true;
        } else if watcher.sender.is_closed() {
            self.remove(id);
        } else {
            self.withdraw(id);
        }
    }

    /// Frees a call's room on its link. Returns its ID if it still waits for that link.
    fn release(&mut self, link: usize, wire_id: u64) -> Option<u64> {
        let state = self.links.get_mut(&link)?;
        let (id, cost) = state.in_flight.remove(&wire_id)?;
        state.load.remove(cost);
        (self.calls.get(&id)?.sent == Some((link, wire_id))).then_some(id)
    }

    fn remove(&mut self, id: u64) -> Option<Pending> {
        let pending = self.calls.remove(&id)?;
        self.waiting[pending.caller.queue()].remove(&id);
        if let Caller::Watch { .. } = pending.caller {
            self.watches -= 1;
            if let Some((link, wire_id)) = pending.sent
                && self.links.get(&link).is_some_and(|link| link.in_flight.contains_key(&wire_id))
            {
                self.release(link, wire_id);
                self.frames.push_back((link, Call::Unwatch.encode(wire_id)));
            }
        }
        Some(pending)
    }
}

impl Pending {
    fn respond(self, response: Result<Response, RequestError>) {
        let Caller::Request(request, responder) = self.caller else { return };
        let _ = responder.send(match response {
            // A handle panics at a response of another kind.
            Ok(response) if !fits(&request, &response) => Err(RequestError::Unknown),
            Err(RequestError::NotPrimary { .. }) if self.is_in_doubt => Err(RequestError::Unknown),
            response => response,
        });
    }
}

impl Caller {
    fn queue(&self) -> usize {
        match self {
            Self::Request(Request::Renew { .. }, _) => 0,
            Self::Request(..) => 1,
            Self::Watch { .. } => 2,
        }
    }

    fn is_write(&self) -> bool {
        matches!(self, Self::Request(request, _) if is_write(request))
    }
}

/// Whether a second copy could have an effect of its own. A renew's TTL counts from the first.
fn is_write(request: &Request) -> bool {
    use Request::{Items, LeaseOf, Leases, Lookup, Renew, TimeToLive};
    !matches!(
        request,
        Renew { .. }
            | Lookup { .. }
            | TimeToLive { .. }
            | Items { .. }
            | Leases { .. }
            | LeaseOf { .. }
    )
}

fn fits(request: &Request, response: &Response) -> bool {
    match request {
        Request::Grant { .. } | Request::GrantOnce { .. } => {
            matches!(response, Response::Granted { .. })
        }
        Request::Revoke { .. }
        | Request::Attach { .. }
        | Request::Detach { .. }
        | Request::Claim { .. } => {
            matches!(response, Response::Applied { .. })
        }
        Request::Renew { .. } => matches!(response, Response::Renewed { .. }),
        Request::Lookup { .. } => matches!(response, Response::Lookup(_)),
        Request::TimeToLive { .. } => matches!(response, Response::TimeToLive(_)),
        Request::Items { .. } => matches!(response, Response::Items(_)),
        Request::Leases { .. } => matches!(response, Response::Leases(_)),
        Request::LeaseOf { .. } => matches!(response, Response::LeaseOf(_)),
        Request::Promote | Request::Demote => matches!(response, Response::Done),
        Request::Host(_) => matches!(response, Response::Host { .. }),
    }
}
