//! A client of the native port, through `lessor_raft::connect`. It shares the leases and the quota with etcd's clients.
//! The simulator's own properties check what the engine does with its requests.

use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use futures_util::future::BoxFuture;
use lessor::driver::{CallError, Handle};
use lessor::{HostCommand, LeaseId, LeaseOrder, RequestId, Ttl};
use lessor_raft::ClientConfig;
use lessor_raft::internal::{Callback, FileSystem, Listener, Platform, Stream, start_client};
use test_support::etcd::spec::{ITEM_BYTES, KeySpace, LEASE_BYTES, RESERVED_LEASE};

use crate::server::client::Client;
use crate::server::connection::Connection;
use crate::server::program::NATIVE_PORT;
use crate::server::property::Property::{Native, Quota};

/// The default of `--initial-cluster-token`.
const GROUP: &str = "leases";

pub(super) async fn run(client: &Client) {
    client
        .repeat_until_audit(async || {
            session(&Connection::any(client).await).await;
            client.pause(2_000).await;
        })
        .await;
}

/// Runs one native session. Returns `Some` if the member has served it throughout.
pub(super) async fn session(connection: &Connection<'_>) -> Option<()> {
    let client = connection.client;
    let platform: Arc<dyn Platform> =
        Arc::new(Dialer { client: client.clone(), process: connection.process });
    let mut config = ClientConfig::new(["member"]);
    config.request_timeout = Duration::from_secs(1);
    if client.one_in(4) {
        connect_to_wrong_group(client, &platform).await;
    }
    config.group = client.one_in(2).then(|| GROUP.to_owned());
    let (handle, connected) = start_client(config, &platform, None);
    connected.await.ok()?.ok()?;
    be_refused(client, &handle).await;
    let lease = grant(connection, &handle).await?;
    for _ in 0..=client.below(3) {
        attach(connection, &handle, lease).await;
    }
    list(connection, &handle).await?;
    // etcd's clients see the lease too.
    connection.time_to_live(lease.get(), true).await;
    if client.one_in(2) { handle.revoke(lease).await.ok().map(drop) } else { Some(()) }
}

async fn connect_to_wrong_group(client: &Client, platform: &Arc<dyn Platform>) {
    let mut config = ClientConfig::new(["member"]);
    config.group = Some(client.pick(&["", "lease", "leases2"]).to_owned());
    let (_handle, connected) = start_client(config, platform, None);
    let is_accepted = matches!(connected.await, Ok(Ok(())));
    client
        .check(|_| Native.require(!is_accepted, || "a client of another group is accepted".into()));
}

/// A native client must reach neither the key space nor the server's own lease.
async fn be_refused(client: &Client, handle: &Handle) {
    let reserved = LeaseId::new(RESERVED_LEASE).unwrap();
    let result = match client.below(3) {
        0 => handle.host(HostCommand::default()).await.map(drop),
        1 => handle.revoke(reserved).await.map(drop),
        _ => handle.renew(reserved).await.map(drop),
    };
    let is_right =
        result.as_ref().is_err_and(|error| is_refusal(error) || !has_reached_engine(error));
    client.check(|_| Native.require(is_right, || format!("a forbidden request got {result:?}")));
}

async fn grant(connection: &Connection<'_>, handle: &Handle) -> Option<LeaseId> {
    let client = connection.client;
    let ttl = Ttl::from_secs(3);
    let request = client.one_in(2).then(|| RequestId(client.executor().random()));
    let grant = async || match request {
        Some(request) => handle.grant_once(request, ttl).await,
        None => handle.grant(None, ttl).await,
    };
    let needs = |state: &KeySpace| {
        let exists = request.is_some_and(|it| state.leases.contains_key(&it.lease().get()));
        (!exists).then_some(LEASE_BYTES)
    };
    let lease = within_quota(connection, |_| Some(LEASE_BYTES), grant()).await?.id;
    if request.is_some() {
        within_quota(connection, needs, grant()).await?;
    }
    Some(lease)
}

/// Some items just fit a small quota, and some just exceed it.
async fn attach(connection: &Connection<'_>, handle: &Handle, lease: LeaseId) -> Option<()> {
    let client = connection.client;
    let room = client.model(|model| model.latest().room(connection.api.server.settings.quota));
    let fitting = room.saturating_sub(ITEM_BYTES).clamp(8, 4_000) as usize;
    let length = client.pick(&[1, 1, 300, fitting, fitting + 1, fitting + 1]);
    // A long item is unique, so the state after its own write cannot excuse it.
    let bytes = if length == 1 { client.pick(&[1, 2]) } else { client.executor().random() };
    let item = Vec::from_iter(bytes.to_le_bytes().into_iter().cycle().take(length));
    let needs = |state: &KeySpace| {
        (length > 1 || !state.items.contains(&item)).then_some(length as u64 + ITEM_BYTES)
    };
    match client.below(5) {
        0 => handle.detach(lease, [item.clone()]).await.ok(),
        1 => within_quota(connection, needs, handle.claim(lease, [item.clone()])).await,
        _ => within_quota(connection, needs, handle.attach(lease, [item.clone()])).await,
    }
    .map(drop)
}

/// A request is refused exactly if its member has no room for what it `needs`.
async fn within_quota<T>(
    connection: &Connection<'_>,
    needs: impl Fn(&KeySpace) -> Option<u64>,
    request: impl Future<Output = Result<T, CallError>>,
) -> Option<T> {
    let call = connection.begin();
    let result = request.await;
    let is_refused = result.as_ref().is_err_and(is_refusal);
    if is_refused || result.is_ok() {
        connection.client.check(|model| {
            let fits = |it: &KeySpace| {
                needs(it).is_none_or(|bytes| it.has_room(bytes, call.settings.quota))
            };
            Quota.require(call.local_states(model).iter().any(|it| fits(it) != is_refused), || {
                format!(
                    "a native request for {:?} bytes is refused: {is_refused}",
                    needs(model.latest())
                )
            })
        });
    }
    result.ok()
}

/// A page has the first leases that etcd's clients see. Only the last page is not full.
async fn list(connection: &Connection<'_>, handle: &Handle) -> Option<()> {
    let call = connection.begin();
    let limit = connection.client.pick(&[1, 2, 4, 100]);
    let page = handle.leases(LeaseOrder::Id, None, limit).await.ok()?;
    let page = Vec::from_iter(page.iter().map(|it| it.record.id.get()));
    connection.client.check(|model| {
        let fits = |it: &KeySpace| {
            it.leases.keys().filter(|id| **id != RESERVED_LEASE).take(limit).eq(&page)
        };
        Native.require(call.states(model).iter().any(fits), || {
            format!("a page of {limit} leases is {page:?}")
        })
    });
    Some(())
}

fn is_refusal(error: &CallError) -> bool {
    matches!(error, CallError::Rejected(why) if !why.is_of_connection())
}

fn has_reached_engine(error: &CallError) -> bool {
    matches!(error, CallError::Request(lessor::RequestError::Refused(_)))
}

/// Connects only to one process of a member, whose settings the checks rely on.
struct Dialer {
    client: Client,
    process: usize,
}

impl Platform for Dialer {
    fn connect<'a>(&'a self, _: &'a str) -> BoxFuture<'a, io::Result<Stream>> {
        Box::pin(async move {
            let stream = self.client.connect(self.process, NATIVE_PORT).await;
            Ok(Box::new(stream.ok_or(io::ErrorKind::ConnectionRefused)?) as Stream)
        })
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        Box::pin(tokio::time::sleep(duration))
    }

    fn spawn_detached(&self, task: BoxFuture<'static, ()>) {
        tokio::spawn(task);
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

impl fmt::Debug for Dialer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Dialer").finish_non_exhaustive()
    }
}
