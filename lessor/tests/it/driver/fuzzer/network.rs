//! What lies between a client and another process: the forwarder to the leader, and the server of a remote client.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use lessor::driver::{Forward, Forwarded, Handle, Rejection, RejectionKind};
use lessor::internal::proxy::{Proxy, ProxyCall, Subscription, Watcher};
use lessor::{Checkpoint, Command, Error, LeaseId, MemberId, Request, RequestError};

use super::log::{self, OTHER};
use super::requests::{self, Answer};
use super::runtime::Stepped;
use super::world::{Fault, Shared, World, expect_eq};

#[derive(Default)]
pub(super) struct Network {
    /// Requests whose caller got `Unknown`, and that may still reach the leader.
    pub(super) late: Vec<Request>,
    /// How many calls a quota or a limit has rejected.
    pub(super) rejections: u64,
}

#[derive(Clone)]
pub(super) struct Forwarder {
    shared: Shared,
    /// Set when the first request is forwarded. The inner cell gets its response.
    pub(super) first: Arc<OnceLock<OnceLock<Answer>>>,
}

impl Forwarder {
    pub(super) fn new(shared: &Shared) -> Self {
        Self { shared: shared.clone(), first: Arc::default() }
    }

    fn deliver(&self, request: Request) -> Answer {
        let world = &mut *self.shared.lock();
        if !world.has(Fault::LossyNetwork) || !world.one_in(3) {
            return serve(world, &request);
        }
        world.say(format_args!("  a forwarded request fails: {request}"));
        match world.index(4) {
            0 => return Err(RequestError::Stopped),
            1 => drop(serve(world, &request)),
            _ => world.network.late.push(request),
        }
        Err(RequestError::Unknown)
    }
}

impl Forward for Forwarder {
    fn forward(&self, leader: MemberId, request: Request) -> Forwarded<'_> {
        expect_eq("the member that a request is forwarded to", &OTHER, &leader);
        let response = self.first.get_or_init(OnceLock::new);
        Box::pin(async move {
            self.shared.delay(Fault::SlowNetwork, "a forwarded request arrives").await;
            let answer = self.deliver(request);
            self.shared.delay(Fault::SlowNetwork, "the leader's response arrives").await;
            response.get_or_init(|| answer.clone());
            answer
        })
    }
}

/// Serves a request at the other member, where no lease expires.
pub(super) fn serve(world: &mut World, request: &Request) -> Answer {
    if world.log.leader != Some(OTHER) {
        return Err(RequestError::NotPrimary { leader: None });
    }
    if matches!(request, Request::Grant { .. } | Request::GrantOnce { .. })
        && request.lease().is_some_and(|id| world.history.latest().retired.contains(&id))
    {
        return Err(Error::LeaseExists.into());
    }
    if let Request::Renew { id } = *request
        && world.history.latest().lease(id).is_some_and(|it| it.remaining.is_some())
    {
        let checkpoints = vec![Checkpoint { id, remaining: None }];
        log::commit_elsewhere(world, Command::Checkpoint { checkpoints });
    }
    let unused = LeaseId::new(100 + world.history.last().0.cast_signed()).unwrap();
    if let Some(command) = requests::command(request, unused) {
        log::commit_elsewhere(world, command);
    }
    requests::answer(request, world.history.latest()).unwrap_or(Err(RequestError::Unknown))
}

pub(super) fn deliver_late(world: &mut World) {
    let position = world.index(world.network.late.len());
    let request = world.network.late.remove(position);
    world.say(format_args!("a delayed request reaches the other member: {request}"));
    drop(serve(world, &request));
}

/// Returns a handle that forwards, and whose executor is on the paused clock. It is local or remote.
pub(super) fn connect(shared: &Shared, handle: Handle) -> Handle {
    let handle = handle.forwarding(Forwarder::new(shared));
    let platform = Arc::new(Stepped::new(shared));
    let mut world = shared.lock();
    world.has_background_calls = true;
    if !world.engine.has_threads && world.one_in(2) {
        return handle;
    }
    world.say("  that client is remote");
    let (proxy, remote) = Proxy::new(Some(platform));
    world.engine.servers.push(shared.spawn(run_server(shared.clone(), proxy, handle)));
    expect_eq("the time of a remote client's executor", &world.now(), &remote.executor().now());
    remote
}

async fn run_server(shared: Shared, mut proxy: Proxy, handle: Handle) {
    let mut tasks = BTreeMap::new();
    while shared.lock().engine.is_running
        && let Some(call) = proxy.recv().await
    {
        let handle = handle.clone();
        let rejects = |fault| {
            let mut world = shared.lock();
            let rejects = world.has(fault) && world.one_in(2);
            world.network.rejections += u64::from(rejects);
            rejects
        };
        match call {
            ProxyCall::Request(_, Request::Claim { .. }, _reply, cause)
                if rejects(Fault::ClaimQuota) =>
            {
                shared.lock().say("  the quota rejects a claim");
                drop(cause.send(Rejection::new(RejectionKind::Quota, "no room")));
            }
            ProxyCall::Request(id, request, reply, cause) => {
                let server = shared.clone();
                let serve = async move {
                    let mut answer = handle.request(request).await.map_err(Into::into);
                    let world = &mut *server.lock();
                    if world.has(Fault::LossyNetwork) && world.one_in(4) {
                        world.say("  a remote client times out, and is told the cause");
                        world.reach("a served request times out", answer.is_ok());
                        drop(cause.send(Rejection::new(RejectionKind::Unavailable, "no response")));
                        answer = Err(RequestError::Unknown);
                    }
                    drop(reply.send(answer));
                };
                tasks.insert(id, shared.spawn(serve));
            }
            ProxyCall::Watch(_, watcher) if rejects(Fault::WatchLimit) => {
                shared.lock().say("  the limit rejects a watch");
                watcher.fail(Rejection::new(RejectionKind::Limit, "too many watches"));
            }
            ProxyCall::Watch(_, watcher) if rejects(Fault::LossyNetwork) => {
                let cause = Rejection::new(RejectionKind::Unavailable, "no member responds");
                assert!(cause.is_retryable(), "expected an outage to be retryable, but it is not");
                watcher.fail(cause);
            }
            ProxyCall::Watch(id, watcher) => {
                tasks.insert(id, shared.spawn(relay(handle, watcher)));
            }
            ProxyCall::Cancel(id) => tasks.remove(&id).into_iter().for_each(|task| task.abort()),
        }
    }
}

async fn relay(handle: Handle, Watcher { scope, min_index, sender, .. }: Watcher) {
    let opened = Subscription::open(&handle, scope, min_index, sender.max_capacity()).await;
    let Ok(mut subscription) = opened else { return };
    while let Some(event) = subscription.recv().await
        && sender.send(event).await.is_ok()
    {}
}
