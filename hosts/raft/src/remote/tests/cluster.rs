//! Real client servers in front of a model of a cluster, whose engines do nothing until they are told to.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::{FutureExt as _, StreamExt as _};
use lessor::driver::WatchEvent;
use lessor::driver::proxy::{Proxy, ProxyCall, Responder, Scope, Watcher};
use lessor::{Item, LeaseId, LogIndex, MemberId, Request, RequestError, Response, Term, Ttl};
use tokio::sync::Semaphore;

use super::Local;
use crate::remote::server::ClientServer;
use crate::transport::platform::Platform as _;
use crate::transport::tests::network::{GROUP, Network};
use crate::{Security, Status};

pub(super) type Holders = BTreeMap<Item, LeaseId>;

pub(super) fn address(member: usize) -> String {
    format!("member-{member}")
}

pub(super) struct Cluster {
    pub(super) members: Vec<Member>,
    /// The holders at each index.
    pub(super) log: Vec<Holders>,
    /// The logs from before each recovery.
    lost_logs: Vec<Vec<Holders>>,
    pub(super) term: Term,
    leader: usize,
    /// How often each request has arrived, and the response to those that were executed.
    arrivals: BTreeMap<LeaseId, u32>,
    responses: BTreeMap<LeaseId, Response>,
}

pub(super) struct Member {
    server: Arc<ClientServer>,
    engine: Proxy,
    /// The term that the member has announced.
    pub(super) term: Term,
    applied: usize,
    pub(super) requests: Vec<(Request, Responder)>,
    /// The watchers by ID, each with whether it has begun.
    pub(super) watchers: BTreeMap<u64, (Watcher, bool)>,
}

/// What an engine does with a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Fate {
    Served,
    ExecutedInDoubt,
    LostInDoubt,
    NotPrimary,
    Stopped,
}

impl Fate {
    pub(super) const FAILURES: [Self; 4] =
        [Self::ExecutedInDoubt, Self::LostInDoubt, Self::NotPrimary, Self::Stopped];
}

impl Cluster {
    pub(super) async fn start(network: &Network, size: usize) -> Self {
        let mut members = Vec::new();
        for at in 0..size {
            let connections = Arc::new(Semaphore::new(8));
            let platform = Arc::new(network.clone());
            let server = ClientServer::new(id_of(at), GROUP, Security::None, connections, platform);
            let (engine, handle) = Proxy::new(None);
            let local = Arc::new(Local(handle));
            let mut incoming = network.listen(&address(at)).await.unwrap();
            let acceptor = server.clone();
            tokio::spawn(async move {
                while let Some(stream) = incoming.next().await {
                    acceptor.accept(stream.unwrap(), local.clone());
                }
            });
            members.push(Member {
                server,
                engine,
                term: Term(0),
                applied: 0,
                requests: Vec::new(),
                watchers: BTreeMap::new(),
            });
        }
        let mut cluster = Self {
            members,
            log: vec![Holders::new()],
            lost_logs: Vec::new(),
            term: Term(1),
            leader: 0,
            arrivals: BTreeMap::new(),
            responses: BTreeMap::new(),
        };
        (0..size).for_each(|at| cluster.notify(at));
        cluster
    }

    /// Takes the calls that have reached the engines.
    pub(super) fn receive(&mut self) {
        for member in &mut self.members {
            while let Some(call) = tokio::task::unconstrained(member.engine.recv()).now_or_never() {
                match call.expect("the server keeps its handle") {
                    ProxyCall::Request(_, request, responder, _) => {
                        if let Some(id) = call_id(&request) {
                            let arrivals = self.arrivals.entry(id).or_default();
                            *arrivals += 1;
                            let is_write = matches!(request, Request::Attach { .. });
                            assert!(!is_write || *arrivals == 1, "write {id} has arrived twice");
                        }
                        member.requests.push((request, responder));
                    }
                    ProxyCall::Watch(id, watcher) => {
                        drop(member.watchers.insert(id, (watcher, false)));
                    }
                    // A request may be executed even after its connection has closed.
                    ProxyCall::Cancel(id) => drop(member.watchers.remove(&id)),
                }
            }
        }
    }

    pub(super) fn serve(&mut self, at: usize, position: usize, fate: Fate) -> Request {
        let (request, responder) = self.members[at].requests.remove(position);
        let executed =
            matches!(fate, Fate::Served | Fate::ExecutedInDoubt).then(|| self.execute(&request));
        let _ = responder.send(match fate {
            Fate::Served => Ok(executed.unwrap()),
            Fate::ExecutedInDoubt | Fate::LostInDoubt => Err(RequestError::Unknown),
            Fate::NotPrimary => Err(RequestError::NotPrimary { leader: Some(id_of(self.leader)) }),
            Fate::Stopped => Err(RequestError::Stopped),
        });
        request
    }

    /// Executes a request. Each one has a response that no other has.
    fn execute(&mut self, request: &Request) -> Response {
        let Some(id) = call_id(request) else {
            let id = LeaseId::new(-2).unwrap();
            return Response::Granted { id, ttl: Ttl::from_secs(1), index: self.append(None) };
        };
        let response = if let Request::Attach { items, .. } = request {
            Response::Applied { index: self.append(Some((items[0].clone(), Some(id)))) }
        } else if let Request::Renew { .. } = request {
            Response::Renewed { ttl: Ttl::from_secs(id.get().unsigned_abs()) }
        } else {
            Response::Items(Some(vec![Item::from(id.to_string())]))
        };
        self.responses.insert(id, response.clone());
        response
    }

    /// Appends an entry, which may give an item another holder, or none.
    pub(super) fn append(&mut self, change: Option<(Item, Option<LeaseId>)>) -> LogIndex {
        let mut holders = self.log.last().unwrap().clone();
        if let Some((item, holder)) = change {
            holders.remove(&item);
            holders.extend(holder.map(|id| (item, id)));
        }
        self.log.push(holders);
        LogIndex(self.log.len() as u64 - 1)
    }

    /// Whether a member has entries to apply, or a watch that can begin.
    pub(super) fn has_news(&self, at: usize) -> bool {
        let Member { applied, watchers, .. } = &self.members[at];
        let can_begin =
            |(it, has_begun): &(Watcher, bool)| !has_begun && it.min_index.0 <= *applied as u64;
        applied + 1 < self.log.len() || watchers.values().any(can_begin)
    }

    /// Begins the watches that can begin, and applies the log.
    pub(super) fn catch_up(&mut self, at: usize) {
        let member = &mut self.members[at];
        for index in member.applied..self.log.len() {
            let old = &self.log[member.applied];
            let new = &self.log[index];
            member.applied = index;
            let index = LogIndex(index as u64);
            member.watchers.retain(|_, (watcher, has_begun)| {
                let is_watched = |item: &&Item| match &watcher.scope {
                    Scope::Item(watched) => watched == *item,
                    Scope::Prefix(prefix) => item.key().starts_with(prefix.key()),
                    Scope::Last(..) => unreachable!("only locks watch the last item"),
                };
                let changed = old.keys().chain(new.keys()).find(|it| old.get(*it) != new.get(*it));
                let event = if *has_begun {
                    let Some(item) = changed.filter(is_watched).cloned() else { return true };
                    new.get(&item).map_or(WatchEvent::Detached(item.clone()), |id| {
                        WatchEvent::Attached(item, *id)
                    })
                } else if watcher.min_index <= index {
                    WatchEvent::Holders(
                        new.keys().filter(is_watched).map(|it| (it.clone(), new[it])).collect(),
                    )
                } else {
                    return true;
                };
                *has_begun = true;
                watcher.sender.try_send((index, event)).is_ok()
            });
        }
    }

    pub(super) fn elect(&mut self, leader: usize) {
        self.term.0 += 1;
        self.leader = leader;
    }

    /// Tells a member's clients who leads.
    pub(super) fn notify(&mut self, at: usize) {
        self.members[at].term = self.term;
        self.members[at].server.set_status(&Status {
            member: id_of(at),
            leader: Some(id_of(self.leader)),
            term: self.term,
            committed: LogIndex(0),
            applied: LogIndex(0),
            members: Vec::new(),
            state: None,
            last_term: None,
            last_index: None,
        });
    }

    /// Starts the cluster again from a backup at this index.
    pub(super) fn recover(&mut self, index: usize) {
        self.lost_logs.push(self.log.clone());
        self.log.truncate(index + 1);
        for member in &mut self.members {
            member.applied = index;
            member.watchers.clear();
            member.requests.clear();
        }
    }

    pub(super) fn has_recovered(&self) -> bool {
        !self.lost_logs.is_empty()
    }

    pub(super) fn states_at(&self, index: LogIndex) -> impl Iterator<Item = &Holders> {
        let index = usize::try_from(index.0).unwrap();
        self.lost_logs.iter().chain([&self.log]).filter_map(move |log| log.get(index))
    }

    pub(super) fn arrivals(&self, id: LeaseId) -> u32 {
        self.arrivals.get(&id).copied().unwrap_or(0)
    }

    pub(super) fn response(&self, id: LeaseId) -> Option<&Response> {
        self.responses.get(&id)
    }
}

fn id_of(member: usize) -> MemberId {
    MemberId(member as u64 + 1)
}

/// The ID of a caller's request; `None` for the client's own probe.
fn call_id(request: &Request) -> Option<LeaseId> {
    let (Request::Attach { id, .. } | Request::Renew { id } | Request::Items { id, .. }) = request
    else {
        return None;
    };
    Some(*id)
}
