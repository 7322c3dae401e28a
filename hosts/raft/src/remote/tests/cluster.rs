//! Real client servers in front of a model of a cluster, whose engines do nothing until they are told to.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use futures_util::{FutureExt as _, StreamExt as _};
use lessor::driver::{Handle, Rejection, RejectionKind, WatchEvent};
use lessor::internal::proxy::{Proxy, ProxyCall, Responder, Scope, Watcher};
use lessor::{
    Error, Item, LeaseId, LogIndex, MemberId, Request, RequestError, Response, Term, Ttl,
};
use test_support::fuzz::Case;
use tokio::sync::Semaphore;

use super::calls::{call_id, is_write};
use crate::remote::server::{ClientServer, Engine, Outcome};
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
    pub(super) term: Term,
    leader: usize,
    /// How often each request has arrived, and the response to those that were executed.
    arrivals: BTreeMap<LeaseId, u32>,
    responses: BTreeMap<LeaseId, Response>,
    /// What the members have answered to each request, as its caller must see it.
    outcomes: BTreeMap<LeaseId, Vec<Outcome>>,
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
    NotFound,
    OverLimit,
}

impl Fate {
    pub(super) const FAILURES: [Self; 6] = [
        Self::ExecutedInDoubt,
        Self::LostInDoubt,
        Self::NotPrimary,
        Self::Stopped,
        Self::NotFound,
        Self::OverLimit,
    ];

    pub(super) fn words(self) -> &'static str {
        match self {
            Self::Served => "serves",
            Self::ExecutedInDoubt => "executes, but answers Unknown to",
            Self::LostInDoubt => "drops, and answers Unknown to",
            Self::NotPrimary => "answers NotPrimary to",
            Self::Stopped => "answers Stopped to",
            Self::NotFound => "answers LeaseNotFound to",
            Self::OverLimit => "is at a limit, and rejects",
        }
    }
}

/// Stands for a rejection by a limit in an [`Outcome`].
pub(super) const OVER_LIMIT: RequestError = RequestError::Refused(Error::TtlTooLarge);

/// An engine that turns [`OVER_LIMIT`] into a rejection, as a listener's policy gives one.
struct Limited(Handle);

impl Engine for Limited {
    fn handle(&self) -> Option<Handle> {
        Some(self.0.clone())
    }

    fn request(&self, request: Request) -> BoxFuture<'_, Result<Outcome, Rejection>> {
        Box::pin(async move {
            match self.0.request(request).await.map_err(Into::into) {
                Err(OVER_LIMIT) => Err(Rejection::new(RejectionKind::Limit, "over the limit")),
                outcome => Ok(outcome),
            }
        })
    }
}

impl Cluster {
    pub(super) async fn start(network: &Network, size: usize) -> Self {
        let mut members = Vec::new();
        for at in 0..size {
            let connections = Arc::new(Semaphore::new(8));
            let platform = Arc::new(network.clone());
            let server = ClientServer::new(id_of(at), GROUP, Security::None, connections, platform);
            let (engine, handle) = Proxy::new(None);
            let local = Arc::new(Limited(handle));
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
            term: Term(1),
            leader: 0,
            arrivals: BTreeMap::new(),
            responses: BTreeMap::new(),
            outcomes: BTreeMap::new(),
        };
        (0..size).for_each(|at| cluster.notify(at, true));
        cluster
    }

    /// Takes the calls that have reached the engines.
    pub(super) fn receive<A>(&mut self, case: &Case<A>) {
        for (at, member) in self.members.iter_mut().enumerate() {
            while let Some(call) = tokio::task::unconstrained(member.engine.recv()).now_or_never() {
                match call.expect("the server keeps its handle") {
                    ProxyCall::Request(_, request, responder, _) => {
                        case.say(|| format!("    `{request}` reaches member {}", id_of(at)));
                        if let Some(id) = call_id(&request) {
                            let arrivals = self.arrivals.entry(id).or_default();
                            *arrivals += 1;
                            assert!(
                                !is_write(&request) || *arrivals == 1,
                                "expected the write `{request}` to reach the engines once, but it has arrived twice"
                            );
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
        let outcome = match fate {
            Fate::Served => Ok(executed.unwrap()),
            Fate::ExecutedInDoubt | Fate::LostInDoubt => Err(RequestError::Unknown),
            Fate::NotPrimary => Err(RequestError::NotPrimary { leader: Some(id_of(self.leader)) }),
            Fate::Stopped => Err(RequestError::Stopped),
            Fate::NotFound => Err(RequestError::Refused(Error::LeaseNotFound)),
            Fate::OverLimit => Err(OVER_LIMIT),
        };
        if let Some(id) = call_id(&request) {
            // `Stopped` would tell the caller that its own client has ended.
            let seen = if fate == Fate::Stopped {
                Err(RequestError::NotPrimary { leader: None })
            } else {
                outcome.clone()
            };
            self.outcomes.entry(id).or_default().push(seen);
        }
        let _ = responder.send(outcome);
        request
    }

    /// Executes a request. Most responses are unique, so that one for another call is noticed.
    fn execute(&mut self, request: &Request) -> Response {
        let Some(id) = call_id(request) else {
            let id = LeaseId::new(-2).unwrap();
            return Response::Granted { id, ttl: Ttl::from_secs(1), index: self.append(None) };
        };
        let response = match request {
            Request::Grant { ttl, .. } | Request::GrantOnce { ttl, .. } => {
                Response::Granted { id, ttl: *ttl, index: self.append(None) }
            }
            Request::Attach { items, .. } | Request::Claim { items, .. } => {
                Response::Applied { index: self.append(Some((items[0].clone(), Some(id)))) }
            }
            Request::Detach { items, .. } => {
                Response::Applied { index: self.append(Some((items[0].clone(), None))) }
            }
            Request::Revoke { .. } => Response::Applied { index: self.append(None) },
            Request::Host(_) => Response::Host { index: self.append(None), reply: vec![1] },
            Request::Renew { .. } => {
                Response::Renewed { ttl: Ttl::from_secs(id.get().unsigned_abs()) }
            }
            Request::Items { .. } => Response::Items(Some(vec![Item::from(id.to_string())])),
            Request::LeaseOf { .. } => Response::LeaseOf(Some(id)),
            Request::Lookup { .. } => Response::Lookup(None),
            Request::TimeToLive { .. } => Response::TimeToLive(None),
            Request::Leases { .. } => Response::Leases(Vec::new()),
            Request::Promote | Request::Demote => unreachable!("neither has an ID"),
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

    /// Tells a member's clients its term, and who leads if it knows that.
    pub(super) fn notify(&mut self, at: usize, knows_leader: bool) {
        self.members[at].term = self.term;
        self.members[at].server.set_status(&Status {
            member: id_of(at),
            leader: knows_leader.then_some(id_of(self.leader)),
            term: self.term,
            committed: LogIndex(0),
            applied: LogIndex(0),
            members: Vec::new(),
            state: crate::MemberState::Voter,
            last_term: Term(0),
            last_index: LogIndex(0),
            wait: None,
        });
    }

    /// Starts the cluster again from a backup at this index.
    pub(super) fn recover(&mut self, index: usize) {
        self.log.truncate(index + 1);
        for member in &mut self.members {
            member.applied = index;
            member.watchers.clear();
            member.requests.clear();
        }
    }

    pub(super) fn outcomes(&self, id: LeaseId) -> &[Outcome] {
        self.outcomes.get(&id).map_or(&[], Vec::as_slice)
    }

    pub(super) fn arrivals(&self, id: LeaseId) -> u32 {
        self.arrivals.get(&id).copied().unwrap_or(0)
    }

    pub(super) fn response(&self, id: LeaseId) -> Option<&Response> {
        self.responses.get(&id)
    }
}

pub(super) fn id_of(member: usize) -> MemberId {
    MemberId(member as u64 + 1)
}
