//! Both ends of `lessor_raft::connect`, on simulated machines.

use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use futures_util::future::BoxFuture;
use lessor::driver::{Handle, Rejection, RejectionKind};
use lessor::internal::simulation::ExecutorPlatform as _;
use lessor::{MemberId, Request, RequestError};
use lessor_raft::internal::{Callback, FileSystem, Listener, Platform, Stream, start_client};
use lessor_raft::internal::{ClientServer, Engine, Outcome};
use lessor_raft::{ClientConfig, Security};
use tokio::sync::oneshot;

use super::addresses::NATIVE_PORT;
use super::net::{ClientNetwork, Origin};
use super::process::Process;
use super::server::MemberProcess;
use crate::host::operator::GROUP;
use crate::judge::Kind;
use crate::model::text::name_of_request;
use crate::scenario::client_fault::ClientWindow;
use crate::world::renewed;

/// Connects a client to the members. A member's address is its ID.
pub(super) fn connect(process: &Process, network: Arc<ClientNetwork>) -> Handle {
    let members = process.shared.world().servers();
    let config = ClientConfig::new(members.iter().map(MemberId::to_string));
    let platform: Arc<dyn Platform> =
        Arc::new(ClientPlatform { process: process.clone(), network });
    start_client(config, &platform, Some(Arc::new(process.clone()))).0
}

pub(super) fn serve(process: MemberProcess, network: &ClientNetwork) {
    let connections = process.connections.clone();
    let platform = process.platform.clone();
    let server =
        ClientServer::new(process.member, GROUP, Security::None, connections, platform.clone());
    let following = server.clone();
    let group = process.group.clone();
    platform.spawn_detached(Box::pin(async move { following.follow(&group).await }));
    let member = process.member;
    let number = process.number;
    let accept = move |caller: &Process, origin, socket| {
        let observed = Observed { process: process.clone(), caller: caller.clone(), origin };
        server.accept(Box::new(socket), Arc::new(observed));
    };
    network.serve(member, NATIVE_PORT, number, Arc::new(accept));
}

/// A member, as one client's connection uses it.
struct Observed {
    process: MemberProcess,
    caller: Process,
    origin: Origin,
}

pub(super) fn over_quota() -> Rejection {
    Rejection::new(RejectionKind::Quota, "the simulated quota is used up; retry later")
}

impl Engine for Observed {
    fn handle(&self) -> Option<Handle> {
        self.process.engine.upgrade()
    }

    fn request(&self, request: Request) -> BoxFuture<'_, Result<Outcome, Rejection>> {
        if self.origin == Origin::Socket {
            observe_call(&self.caller, &request);
        }
        if self.process.refuses(self.caller.client, &request) {
            return Box::pin(async { Err(over_quota()) });
        }
        let (responder, response) = oneshot::channel();
        let call = name_of_request(&request);
        let renewed = renewed(&request);
        self.process.send(Some(self.caller.client), request, responder);
        Box::pin(async move {
            let outcome = response.await.unwrap_or(Err(RequestError::Unknown));
            let client = self.caller.client;
            self.caller.shared.update(|world| {
                world.client_reaches_in(client, ClientWindow::Response, Some(call));
                if let Some(lease) = renewed {
                    world.client_renewed(client, lease, &outcome);
                }
            });
            Ok(outcome)
        })
    }
}

fn observe_call(caller: &Process, request: &Request) {
    caller.shared.update(|world| {
        world.check(None, Kind::Called(request));
        world.client_requests(caller.client, request);
    });
}

struct ClientPlatform {
    process: Process,
    network: Arc<ClientNetwork>,
}

impl Platform for ClientPlatform {
    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Stream>> {
        let member = MemberId(address.parse().expect("it is an ID"));
        Box::pin(async move {
            Ok(Box::new(
                self.network
                    .connect_to_member(&self.process, member, NATIVE_PORT, Origin::Seam)
                    .await?,
            ) as Stream)
        })
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        let shared = &self.process.shared;
        let client = self.process.client;
        let clock = shared.world().clients[client].clock();
        let now = shared.now();
        Box::pin(shared.time.sleep(clock.until(now, clock.read(now).saturating_add(duration))))
    }

    fn spawn_detached(&self, task: BoxFuture<'static, ()>) {
        self.process.spawn(task);
    }

    fn observe_request(&self, request: &Request) -> Option<Callback> {
        observe_call(&self.process, request);
        None
    }

    fn observe_pending(&self, count: &dyn Fn() -> usize) {
        self.process.shared.world().client_holds(self.process.client, count());
    }

    fn listen<'a>(&'a self, _: &'a str) -> BoxFuture<'a, io::Result<Listener>> {
        unreachable!("a client does not listen")
    }

    fn run_blocking(&self, _: Callback) -> BoxFuture<'static, ()> {
        unreachable!("a client does not block")
    }

    fn files(&self) -> Arc<dyn FileSystem> {
        unreachable!("a client has no files")
    }

    fn draw_keys(&self, _: lessor::Config) -> lessor::Config {
        unreachable!("a client opens no engine")
    }

    fn unix_micros(&self) -> u64 {
        unreachable!("a client reads no wall clock")
    }
}

impl fmt::Debug for ClientPlatform {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the machine of client {}", self.process.client)
    }
}
