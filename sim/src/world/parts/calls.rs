//! Requests in flight.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use lessor::{LeaseId, MemberId, Request};

use super::agenda::Slot;
use crate::judge::Asker;

#[derive(Default)]
pub(crate) struct Calls {
    in_flight: BTreeMap<u64, Call>,
    /// The calls that an RPC is carrying, by its target and their lease.
    in_transit: BTreeSet<(MemberId, Option<LeaseId>, u64)>,
    last_id: u64,
}

#[derive(Debug)]
pub(crate) struct Call {
    pub(crate) caller: Caller,
    pub(crate) request: Request,
    pub(crate) member: MemberId,
    /// The number of the member's process.
    pub(crate) process: u64,
    pub(crate) sent: Duration,
    /// The timer of the call's timeout.
    pub(crate) timer: Option<Slot>,
    pub(crate) route: Route,
}

/// What has happened to a call in flight.
#[derive(Debug, Default)]
pub(crate) struct Route {
    /// Whether the request or its response was dropped.
    pub(crate) lost: bool,
    /// Whether the member has forwarded the request to the leader.
    pub(crate) forwarded: bool,
    /// The member to which an RPC is carrying the request.
    in_transit: Option<MemberId>,
}

/// The sender of a request. Steps, herds' clients and expectations are identified by their index.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Caller {
    Step(usize),
    Herd(usize),
    Expect(usize),
    /// An application's client, and the number of its request.
    Client(usize, u64),
    /// A server on the member itself: the client that it acts for, if known, and the number of its request.
    Server(Option<usize>, u64),
    /// A probe of the audit.
    Probe(usize),
    /// The audit, to read back what clients have seen.
    ReadBack,
    /// The audit, to promote a standalone member.
    Operator,
}

/// How events name a caller.
pub(crate) enum Origin {
    Herd,
    Expectation,
    Named { name: Option<String>, member: Option<MemberId>, line: usize },
}

impl Origin {
    pub(crate) fn named(name: &str) -> Self {
        Self::Named { name: Some(name.to_owned()), member: None, line: 0 }
    }

    /// Returns the caller as an event names it. Only a herd's events show the outcome.
    pub(crate) fn asker(&self, outcome: &'static str) -> Asker<'_> {
        match self {
            Self::Herd => Asker::Herd { outcome },
            Self::Expectation => Asker::Expectation,
            Self::Named { name, member, line } => {
                Asker::Step { lessee: name.as_deref(), member: *member, line: *line }
            }
        }
    }
}

impl Calls {
    pub(crate) fn len(&self) -> usize {
        self.in_flight.len()
    }

    pub(crate) fn last_id(&self) -> u64 {
        self.last_id
    }

    pub(crate) fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    pub(crate) fn insert(&mut self, id: u64, call: Call) {
        self.in_flight.insert(id, call);
    }

    pub(crate) fn get(&self, id: u64) -> Option<&Call> {
        self.in_flight.get(&id)
    }

    pub(crate) fn remove(&mut self, id: u64) -> Option<Call> {
        self.end_transit(id);
        self.in_flight.remove(&id)
    }

    /// The oldest request that has reached one of these members, and awaits its response.
    pub(crate) fn oldest_at(&self, members: &[MemberId]) -> Option<&Call> {
        self.in_flight.values().find(|call| !call.route.lost && members.contains(&call.member))
    }

    pub(crate) fn lose(&mut self, id: u64) -> Option<&Call> {
        let call = self.in_flight.get_mut(&id)?;
        call.route.lost = true;
        Some(call)
    }

    /// Records that the member forwards a call, by RPC to this leader or else directly.
    pub(crate) fn forward(&mut self, id: u64, by_rpc_to: Option<MemberId>) {
        if by_rpc_to.is_some() {
            self.end_transit(id);
        }
        let Some(Call { route, request, .. }) = self.in_flight.get_mut(&id) else { return };
        route.forwarded = true;
        if let Some(to) = by_rpc_to {
            route.in_transit = Some(to);
            self.in_transit.insert((to, request.lease(), id));
        }
    }

    /// A request arrives by RPC. Returns the ID of the oldest call that matches, or else a new one.
    pub(crate) fn receive_rpc(&mut self, member: MemberId, request: &Request) -> u64 {
        let lease = request.lease();
        let candidates = self.in_transit.range((member, lease, 0)..=(member, lease, u64::MAX));
        let known =
            candidates.map(|(.., id)| *id).find(|id| self.in_flight[id].request == *request);
        let id = known.unwrap_or_else(|| self.next_id());
        self.end_transit(id);
        id
    }

    fn end_transit(&mut self, id: u64) {
        if let Some(call) = self.in_flight.get_mut(&id)
            && let Some(to) = call.route.in_transit.take()
        {
            self.in_transit.remove(&(to, call.request.lease(), id));
        }
    }
}
