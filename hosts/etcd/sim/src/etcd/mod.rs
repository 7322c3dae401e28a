//! The behaviours in which etcd 3.5 is harsher than `lessor-server`. A scenario switches each on by its name.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use http::{HeaderMap, HeaderValue, Request, Response};
use lessor_etcd::{Error, Node};
use lessor_raft::Group;
use lessor_server::internal::embedded::Handler;
use lessor_sim::internal::server::{Behaviour, Caller, Machine, Observation, Occurrence};
use tokio::io::DuplexStream;
use tokio::sync::Notify;
use tonic::body::Body;
use tonic::{Code, Status};

use crate::grpc::{REQUIRES_LEADER, Server};

mod keep_alive;
mod leaderless;
mod pings;
mod queue;
mod watch;

const FAILOVER_READS: &str = "failover-reads";
const LEADERLESS_TIMEOUTS: &str = "leaderless-timeouts";
const LOCK_ERRORS: &str = "lock-errors";
const LOCK_QUEUES: &str = "lock-queues";
const PING_POLICY: &str = "ping-policy";
const STALLED_LEADER: &str = "stalled-leader";
const WATCH_HEADERS: &str = "watch-headers";

pub(crate) const BEHAVIOURS: [Behaviour; 7] = [
    Behaviour { name: FAILOVER_READS, occurrence: Occurrence::Often },
    Behaviour { name: LEADERLESS_TIMEOUTS, occurrence: Occurrence::Always },
    Behaviour { name: LOCK_ERRORS, occurrence: Occurrence::Always },
    Behaviour { name: LOCK_QUEUES, occurrence: Occurrence::Always },
    Behaviour { name: PING_POLICY, occurrence: Occurrence::Often },
    Behaviour { name: STALLED_LEADER, occurrence: Occurrence::Often },
    Behaviour { name: WATCH_HEADERS, occurrence: Occurrence::Transient },
];

/// The state of the etcd imitation at one member, from its start until it stops or crashes.
pub(crate) struct Etcd {
    machine: Machine,
    node: Node,
    new_leader: Notify,
    knows_leader: AtomicBool,
    /// Whether the member leads, or did so when its disk began to hang. etcd's leader cannot step down during a hang.
    believes_it_leads: AtomicBool,
}

#[derive(Clone)]
pub(crate) struct Connection {
    etcd: Arc<Etcd>,
    caller: Caller,
}

impl Etcd {
    pub(crate) fn start(machine: Machine, node: Node, group: Group) -> Arc<Self> {
        let etcd = Arc::new(Self {
            machine,
            node,
            new_leader: Notify::new(),
            knows_leader: false.into(),
            believes_it_leads: false.into(),
        });
        tokio::spawn(etcd.clone().follow(group));
        etcd
    }

    /// Returns the stream that the server reads.
    pub(crate) fn accept(
        self: &Arc<Self>,
        stream: DuplexStream,
        caller: Caller,
    ) -> (DuplexStream, Connection) {
        let connection = Connection { etcd: self.clone(), caller };
        let is_policed = self.machine.imitates(PING_POLICY);
        (if is_policed { pings::police(stream, connection.clone()) } else { stream }, connection)
    }

    async fn follow(self: Arc<Self>, group: Group) {
        let mut last = None;
        while let (changed, Ok(status)) = (group.role_changed(), group.status().await) {
            self.knows_leader.store(status.leader.is_some(), Ordering::Relaxed);
            if status.leader.is_some()
                && std::mem::replace(&mut last, status.leader) != status.leader
            {
                self.new_leader.notify_waiters();
            }
            let leads = status.leader == Some(status.member);
            let hang = self.machine.disk_hang();
            if leads || hang.is_zero() {
                self.believes_it_leads.store(leads, Ordering::Relaxed);
            }
            tokio::select! {
                biased;
                () = changed => {}
                () = tokio::time::sleep(hang), if !hang.is_zero() => {}
            }
        }
    }
}

impl Connection {
    pub(crate) fn route(
        &self,
        request: Request<Body>,
        handler: &Handler,
    ) -> BoxFuture<'static, Response<Body>> {
        let has = |behaviour| self.etcd.machine.imitates(behaviour);
        let requires_leader = request.headers().get(REQUIRES_LEADER).is_some_and(|it| it == "true");
        if has(LEADERLESS_TIMEOUTS)
            && requires_leader
            && !self.etcd.knows_leader.load(Ordering::Relaxed)
        {
            return leaderless::refuse(self);
        }
        let path = request.uri().path();
        let hides_code = has(LOCK_ERRORS)
            && (path.starts_with("/v3lockpb.") || path.starts_with("/v3electionpb."));
        let response = if has(LEADERLESS_TIMEOUTS) && !requires_leader {
            let own = self.clone();
            let handler = handler.clone();
            leaderless::serve(self.clone(), request, move |request| own.serve(request, &handler))
        } else {
            self.serve(request, handler)
        };
        if !hides_code {
            return response;
        }
        let own = self.clone();
        response.map(move |response| own.hide_code(response, requires_leader)).boxed()
    }

    fn serve(
        &self,
        request: Request<Body>,
        handler: &Handler,
    ) -> BoxFuture<'static, Response<Body>> {
        let own = self.clone();
        let has = |behaviour| self.etcd.machine.imitates(behaviour);
        let server = |request: &Request<Body>| Server::new(handler.clone(), request);
        match request.uri().path() {
            "/etcdserverpb.KV/Range" if has(FAILOVER_READS) => own.read(handler(request)).boxed(),
            "/etcdserverpb.Watch/Watch" => {
                handler(request).map(|response| response.map(|body| watch::lag(own, body))).boxed()
            }
            "/etcdserverpb.Lease/LeaseKeepAlive" if has(STALLED_LEADER) => {
                keep_alive::serve(own, server(&request), request).boxed()
            }
            "/v3lockpb.Lock/Lock" if has(LOCK_QUEUES) => {
                queue::lock(own, server(&request), request).boxed()
            }
            "/v3electionpb.Election/Campaign" if has(LOCK_QUEUES) => {
                queue::campaign(own, server(&request), request).boxed()
            }
            _ => handler(request),
        }
    }

    fn note(&self, deviation: &str) {
        self.caller.observe(&Observation::Deviation(deviation));
    }

    async fn read(self, response: BoxFuture<'static, Response<Body>>) -> Response<Body> {
        tokio::select! {
            biased;
            () = self.etcd.new_leader.notified() => {
                self.note("a read that waits during a failover fails with `leader changed`");
                Status::unavailable("etcdserver: leader changed").into_http()
            }
            response = response => response,
        }
    }

    /// etcd's Lock and Election services are clients of its other services, and pass on only the text of an error. A call
    /// that requires a leader is refused before it reaches them.
    fn hide_code(&self, mut response: Response<Body>, requires_leader: bool) -> Response<Body> {
        let keeps_code =
            |status: Status| [Code::Ok, Code::DeadlineExceeded].contains(&status.code());
        let is_kept = requires_leader && has_no_leader(response.headers())
            || Status::from_header_map(response.headers()).is_none_or(keeps_code);
        if !is_kept {
            self.note("an error of Lock or Election has the code `Unknown`");
            response
                .headers_mut()
                .insert(Status::GRPC_STATUS, HeaderValue::from(Code::Unknown as i32));
        }
        response
    }
}

fn has_no_leader(headers: &HeaderMap) -> bool {
    Status::from_header_map(headers)
        .is_some_and(|status| status.message() == Error::NoLeader.to_string())
}
