//! Decides which member gets a client's calls, and what becomes of them when it fails. It does no I/O.
//!
//! The client is connected to all members, and each tells it who leads. So it moves as soon as the cluster has a new
//! leader, without waiting for a timeout at the old one.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use lessor::driver::{Rejection, RejectionKind};
use lessor::internal::proxy::{ProxyCall, Watcher};
use lessor::{Instant, LogIndex, MemberId, Request, RequestError, Response};
use tokio::sync::oneshot;
use tracing::warn;

use super::caller::Caller;
use super::protocol::{Call, Cost, EventRecord, Load, Reply, ScopeRecord, View};
use super::resync::Resync;
use crate::limits::MAX_WATCH_KEY_BYTES;

/// Nothing was done, and the caller may retry.
const NOT_SENT: RequestError = RequestError::NotPrimary { leader: None };
/// The delay before a read or renew is retried at the same member.
const RETRY_DELAY: Duration = Duration::from_millis(100);

pub(super) struct Router {
    request_timeout: Duration,
    /// The open connections, by the position of their address.
    links: BTreeMap<usize, Link>,
    /// The last failure of each link that is not connected.
    failures: BTreeMap<usize, Rejection>,
    /// The link that gets new calls.
    target: Option<usize>,
    /// The pending calls, by the ID that the handle gave them.
    calls: BTreeMap<u64, Pending>,
    /// The calls that wait for a link or for room on it: renews, other requests and watches.
    waiting: [BTreeSet<u64>; 3],
    /// The reads and renews that no leader has served, with the time of their next attempt.
    retries: VecDeque<(Instant, u64)>,
    /// The deadlines of requests and of the starts of watches, the earliest first.
    deadlines: VecDeque<(Instant, u64)>,
    watches: usize,
    resync: Resync,
    /// Probe IDs count down, so that they do not collide with the handle's IDs.
    last_probe_id: u64,
    /// A call that is sent again gets a new ID on the wire.
    last_wire_id: u64,
    frames: VecDeque<(usize, Vec<u8>)>,
}

struct Link {
    member: MemberId,
    view: View,
    /// The calls in flight, by wire ID. A request stays until its response, even if its caller has gone.
    in_flight: BTreeMap<u64, (u64, Cost)>,
    load: Load,
}

struct Pending {
    caller: Caller,
    /// The call's link and wire ID, while it is in flight.
    sent: Option<(usize, u64)>,
    /// The error that the call returns if its deadline passes while it is not in flight.
    error: RequestError,
}

impl Router {
    pub(super) fn new(request_timeout: Duration) -> Self {
        let (links, failures, calls, waiting, retries, deadlines, frames) = Default::default();
        Self {
            request_timeout,
            links,
            failures,
            target: None,
            calls,
            waiting,
            retries,
            deadlines,
            watches: 0,
            resync: Resync::default(),
            last_probe_id: u64::MAX,
            last_wire_id: 0,
            frames,
        }
    }

    pub(super) fn has_requests(&self) -> bool {
        self.calls.len() > self.watches
    }

    /// Returns the number of pending requests, plus the slots on links that no pending call accounts for.
    pub(super) fn pending(&self) -> usize {
        let taken: usize = self.links.values().map(|link| link.load.calls()).sum();
        let sent = self.calls.values().filter(|pending| pending.sent.is_some()).count();
        self.calls.len() - self.watches + taken.abs_diff(sent)
    }

    pub(super) fn calls_in_flight(&self, link: usize) -> usize {
        self.links.get(&link).map_or(0, |link| link.load.calls())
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
            ProxyCall::Request(id, request, responder, cause) => {
                (id, Caller::Request(request, responder, cause))
            }
            ProxyCall::Watch(id, watcher) => {
                if let Err(why) = self.admit(&watcher) {
                    warn!("{why}");
                    return watcher.fail(why);
                }
                if watcher.min_index > LogIndex(0) {
                    self.resync.schedule(now);
                }
                self.watches += 1;
                (id, Caller::Watch { watcher, has_begun: false })
            }
            ProxyCall::Cancel(id) => return drop(self.remove(id)),
        };
        self.waiting[caller.queue()].insert(id);
        self.calls.insert(id, Pending { caller, sent: None, error: NOT_SENT });
        self.deadlines.push_back((now.saturating_add(self.request_timeout), id));
    }

    pub(super) fn handle_connected(&mut self, link: usize, member: MemberId, view: View) {
        self.failures.remove(&link);
        self.links
            .insert(link, Link { member, view, in_flight: BTreeMap::new(), load: Load::default() });
        self.retarget();
    }

    /// A link has closed, or cannot connect.
    pub(super) fn handle_failure(&mut self, link: usize, cause: Rejection) {
        self.failures.insert(link, cause.of_connection());
        self.handle_disconnected(link);
    }

    pub(super) fn handle_disconnected(&mut self, link: usize) {
        if self.links.remove(&link).is_some() {
            self.frames.retain(|(to, _)| *to != link);
            self.recall(link);
            self.retarget();
        }
    }

    pub(super) fn handle_reply(&mut self, now: Instant, link: usize, reply: Reply) {
        match reply {
            Reply::View(view) => {
                self.links.entry(link).and_modify(|link| link.view = view);
                self.retarget();
            }
            Reply::Response(wire_id, response) => self.respond(now, link, wire_id, response),
            Reply::Rejected(wire_id, kind, why) => self.reject(link, wire_id, kind.with(why)),
            Reply::Event(wire_id, index, event) => self.deliver(link, wire_id, index, event),
            Reply::Lagged(wire_id) => {
                if let Some(id) = self.release(link, wire_id) {
                    self.withdraw(id);
                }
            }
        }
    }

    /// Handles the timers that are due. Returns the router's own probe request, if it has made one.
    pub(super) fn handle_timeout(&mut self, now: Instant) -> Option<Request> {
        while let Some((_, id)) = self.deadlines.pop_front_if(|(deadline, _)| *deadline <= now) {
            self.expire(now, id);
        }
        while let Some((_, id)) = self.retries.pop_front_if(|(due, _)| *due <= now) {
            self.enqueue(id);
        }
        self.resync.poll_timeout().filter(|due| *due <= now)?;
        self.check_resuming(now)
    }

    pub(super) fn poll_timeout(&mut self) -> Option<Instant> {
        let is_over = |id: &u64| self.calls.get(id).is_none_or(|it| it.caller.has_begun());
        while self.deadlines.pop_front_if(|(_, id)| is_over(id)).is_some() {}
        let timers = self.deadlines.front().into_iter().chain(self.retries.front());
        timers.map(|(due, _)| *due).chain(self.resync.poll_timeout()).min()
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
            Caller::Request(request, ..) => Call::Request(request.clone()),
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

    fn admit(&self, watcher: &Watcher) -> Result<(), Rejection> {
        if !ScopeRecord::from(watcher.scope.clone()).is_valid() {
            let why =
                format!("a watched key has over {MAX_WATCH_KEY_BYTES} bytes; watch a prefix of it");
            return Err(Rejection::new(RejectionKind::TooLarge, why));
        }
        let limit = crate::knobs::refusing::CLIENT_WATCHES.get();
        if self.watches == limit {
            let why = format!("a client has {limit} watches; drop some, or watch a prefix");
            return Err(Rejection::new(RejectionKind::Limit, why));
        }
        Ok(())
    }

    fn enqueue(&mut self, id: u64) {
        if let Some(pending) = self.calls.get(&id) {
            self.waiting[pending.caller.queue()].insert(id);
        }
    }

    fn expire(&mut self, now: Instant, id: u64) {
        let Some(pending) = self.calls.get(&id).filter(|it| !it.caller.has_begun()) else { return };
        let error = match (&pending.caller, pending.sent) {
            // The watch does not time out: its caller would only start over, so a slow listing would never arrive.
            (caller, Some(_)) if caller.is_resuming() => {
                let next = now.saturating_add(self.request_timeout.max(RETRY_DELAY));
                return self.deadlines.push_back((next, id));
            }
            (Caller::Request(..), Some(_)) => RequestError::Unknown,
            _ => pending.error,
        };
        self.remove(id).expect("it is pending").caller.time_out(error, self.timeout_cause());
    }

    /// Returns the cause of a timeout. Without a connection, a member's refusal is more informative than a member that
    /// is down.
    fn timeout_cause(&self) -> Rejection {
        let failures = self.failures.values().filter(|_| !self.is_connected());
        let refusals = failures.clone().filter(|it| it.kind() != RejectionKind::Unavailable);
        refusals.max_by_key(|it| it.is_retryable()).cloned().unwrap_or_else(|| {
            let reasons = String::from_iter(failures.map(|failure| format!(" ({failure})")));
            let why = format!(
                "no member has served the call within {:?}{reasons}; check that a majority runs \
                 and is reachable",
                self.request_timeout
            );
            Rejection::new(RejectionKind::Unavailable, why)
        })
    }

    fn check_resuming(&mut self, now: Instant) -> Option<Request> {
        let resuming = self.calls.values().filter(|pending| pending.caller.is_resuming());
        let wire_ids = Vec::from_iter(resuming.map(|pending| Some(pending.sent?.1)));
        // A probe that has failed makes room for the next.
        self.resynchronise();
        let probe = self.resync.handle_timeout(wire_ids.iter().flatten().copied().collect());
        if !wire_ids.is_empty() {
            self.resync.schedule(now);
        }
        let (request, responder) = probe?;
        self.last_probe_id -= 1;
        let call = ProxyCall::Request(
            self.last_probe_id,
            request.clone(),
            responder,
            oneshot::channel().0,
        );
        self.handle_call(now, call);
        Some(request)
    }

    /// Sends the watches again that a probe has found to be ahead of the log.
    fn resynchronise(&mut self) {
        let Some((index, wire_ids)) = self.resync.poll_index() else { return };
        let mut ahead = Vec::new();
        for (id, pending) in &mut self.calls {
            if let Caller::Watch { watcher, has_begun: false } = &mut pending.caller
                && pending.sent.is_some_and(|(_, wire_id)| wire_ids.contains(&wire_id))
                && watcher.min_index > index
            {
                watcher.min_index = index;
                ahead.push(*id);
            }
        }
        if !ahead.is_empty() {
            warn!(index = index.0, "the cluster's log index has fallen; fencing tokens may repeat");
        }
        ahead.into_iter().for_each(|id| self.withdraw(id));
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
        // There may be a leader now.
        while let Some((_, id)) = self.retries.pop_front() {
            self.enqueue(id);
        }
    }

    /// Withdraws the calls of a link that has closed or is no longer the target. Only writes keep waiting on a link
    /// that is still open.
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

    /// Withdraws a call from its member, and queues it again unless its caller could notice the retry.
    fn withdraw(&mut self, id: u64) {
        match self.remove(id).expect("it is pending").caller {
            caller @ Caller::Request(..) if caller.is_write() => {
                caller.respond(Err(RequestError::Unknown));
            }
            // Dropping the watch's sender makes it report `Lagged`.
            Caller::Watch { has_begun: true, .. } => {}
            caller @ (Caller::Request(..) | Caller::Watch { .. }) => {
                self.watches += usize::from(matches!(caller, Caller::Watch { .. }));
                self.waiting[caller.queue()].insert(id);
                // The first copy of a renew may have extended the lease.
                let is_renew = matches!(caller, Caller::Request(Request::Renew { .. }, ..));
                let error = if is_renew { RequestError::Unknown } else { NOT_SENT };
                self.calls.insert(id, Pending { caller, sent: None, error });
            }
        }
    }

    fn respond(
        &mut self,
        now: Instant,
        link: usize,
        wire_id: u64,
        response: Result<Response, RequestError>,
    ) {
        let Some(id) = self.release(link, wire_id) else { return };
        let pending = self.calls.get_mut(&id).expect("it is pending");
        if let Err(error @ (RequestError::NotPrimary { .. } | RequestError::Unknown)) = response
            && !pending.caller.is_write()
        {
            pending.sent = None;
            if pending.error != RequestError::Unknown {
                pending.error = error;
            }
            return self.retries.push_back((now.saturating_add(RETRY_DELAY), id));
        }
        self.remove(id).expect("it is pending").caller.respond(response);
        self.resynchronise();
    }

    fn reject(&mut self, link: usize, wire_id: u64, why: Rejection) {
        warn!(%why, "a member has refused a request");
        if let Some(pending) = self.release(link, wire_id).and_then(|id| self.remove(id)) {
            pending.caller.reject(why);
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
