//! After the faults, uses every service through every member. A round that fails is repeated, and the step that is
//! pending when the run ends is the failure.

use std::cell::Cell;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use lessor::MemberId;
use lessor_etcd::Node;
use lessor_etcd::proto::etcdserverpb::{
    PutRequest, RangeRequest, WatchCreateRequest, WatchResponse,
};
use lessor_sim::ClientError;

use super::observer::Observer;
use super::watcher::WatchStream;
use crate::MEMBERS;
use crate::checkers::election::{self, Acquired};
use crate::checkers::stream::{ALL, Sent};
use crate::checkers::watch::WatchChecker;
use crate::client::Client;
use crate::connection::{Connection, default_settings};

pub(crate) async fn run(client: &Client) -> Result<(), ClientError> {
    client.set_pending(client.name(), Some("its rounds"));
    client.repeat_until_audit(async || lend_probe(client).await).await;
    join_all(MEMBERS.map(|member| audit(client, member))).await;
    client.set_pending(client.name(), None);
    Ok(())
}

/// Gives a member a node with which to read during its commits. After a sync it needs no leader for that.
async fn lend_probe(client: &Client) {
    let connection = Connection::open(client, default_settings(client.pick(&MEMBERS))).await;
    let Some(node) = connection.api.node() else { return std::future::pending().await };
    if node.sync().await.is_ok() {
        let node = Arc::new(node.clone());
        client.model(|model| model.set_probe(connection.process, Arc::downgrade(&node)));
        client.pause(3_000).await;
    }
}

async fn audit(client: &Client, member: MemberId) {
    let (who, failed) =
        (format!("the audit of member {member}"), format!("its last round at {member}"));
    let last = Cell::new(None);
    let step = |what| {
        last.set(Some(what));
        client.set_pending(&who, Some(what));
    };
    while Box::pin(round(client, member, &step)).await.is_none() {
        client.set_pending(&failed, last.get());
    }
    client.set_pending(&who, None);
    client.set_pending(&failed, None);
}

async fn round(client: &Client, member: MemberId, step: &impl Fn(&'static str)) -> Option<()> {
    let mut settings = default_settings(member);
    settings.watch_batch_bytes = client.pick(&[0, 1, settings.watch_batch_bytes]);
    let connection = Connection::open(client, settings).await;
    // What an earlier round has left must not block this one.
    let name = format!("audit-{:x}", client.executor().random()).into_bytes();
    step("leases");
    let leases = [connection.grant(0, 60).await?, connection.grant(0, 60).await?];
    connection.keep_alive(leases[0]).await?;
    keys(&connection, &name, step).await?;
    election(&connection, &name, leases, step).await
}

async fn keys(connection: &Connection<'_>, key: &[u8], step: &impl Fn(&'static str)) -> Option<()> {
    let mut stream = WatchStream::new(connection);
    let request =
        WatchCreateRequest { key: key.into(), progress_notify: true, ..Default::default() };
    step("a new watch");
    stream.create(WatchChecker::new(request));
    until(&mut stream, |it| it.created).await?;
    step("a write and a read");
    connection.put(PutRequest { key: key.into(), ..PutRequest::default() }).await?;
    connection.range(RangeRequest { key: key.into(), ..RangeRequest::default() }).await?;
    step("an event");
    until(&mut stream, |it| !it.events.is_empty()).await?;
    step("the response to a progress request");
    stream.send(Sent::Progress);
    until(&mut stream, |it| it.watch_id == ALL).await?;
    step("a progress notification");
    until(&mut stream, |it| it.watch_id != ALL).await
}

/// A write that was delayed can still compact the history, and so cancel the watch.
async fn until(stream: &mut WatchStream<'_>, is_wanted: fn(&WatchResponse) -> bool) -> Option<()> {
    while !is_wanted(&stream.next().await.filter(|it| !it.canceled)?) {}
    Some(())
}

async fn election(
    connection: &Connection<'_>,
    name: &[u8],
    [first, second]: [i64; 2],
    step: &impl Fn(&'static str),
) -> Option<()> {
    let (client, mut observer) = (connection.client, Observer::new(connection, name));
    let is_queued =
        || client.model(|model| model.latest().get(&election::key(name, second)).is_some());
    step("a free election");
    let held = connection.campaign(name, first).await?;
    step("the first leader");
    observer.next().await?;
    step("a cancelled waiter to leave the queue");
    poll_until(client, pin!(connection.lock(name, second)), is_queued).await?;
    let deadline = client.executor().now().saturating_add(Duration::from_secs(1));
    let is_leaving = || is_queued() && client.executor().now() < deadline;
    while connection.api.node().map_or_else(is_leaving, Node::has_waiters) {
        client.pause(40).await;
    }
    // The key stays if the outcome of its write was unknown, and then the round is repeated.
    (!is_queued()).then_some(())?;
    step("the successor of a leader that resigns");
    let mut successor = pin!(connection.campaign(name, second));
    poll_until(client, successor.as_mut(), is_queued).await?;
    // Long enough, usually, for it to begin its wait.
    let waited = client.executor().timeout(client.millis(400), successor.as_mut()).await;
    waited.is_none().then_some(())?;
    connection.resign(held.leader).await?;
    successor.await?;
    step("the second leader");
    observer.next().await
}

/// Drives a call until a condition holds. Returns `None` if the call ends first.
async fn poll_until(
    client: &Client,
    mut call: Pin<&mut impl Future<Output = Option<Acquired>>>,
    holds: impl Fn() -> bool,
) -> Option<()> {
    while !holds() {
        let ended = client.executor().timeout(client.millis(40), call.as_mut()).await;
        ended.is_none().then_some(())?;
    }
    Some(())
}
