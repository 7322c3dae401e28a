//! After the faults, uses every service through every member, and then requires that the servers are idle. A round that
//! fails is repeated, and the step that is pending when the run ends is the failure.

use std::cell::Cell;
use std::pin::{Pin, pin};
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::future::join_all;
use lessor::MemberId;
use lessor_etcd::proto::etcdserverpb::watch_request::RequestUnion;
use lessor_etcd::proto::etcdserverpb::{
    DeleteRangeRequest, Member, PutRequest, RangeRequest, WatchCreateRequest, WatchRequest,
    WatchResponse,
};
use lessor_server::internal::knobs::COMPACTION_MILLIS;
use test_support::etcd::spec::RESERVED_LEASE;

use super::observer::Observer;
use super::watcher::WatchStream;
use super::{limits, native, reopener};
use crate::server::api::WATCH;
use crate::server::checkers::election::{self, Acquired};
use crate::server::checkers::stream::{ALL, Sent};
use crate::server::checkers::watch::WatchChecker;
use crate::server::client::Client;
use crate::server::connection::Connection;
use crate::server::profile::Retention;
use crate::server::program::{CLIENT_PORT, url};

pub(crate) async fn run(client: &Client) {
    client.process.sleep(client.until_audit()).await;
    client.model(|model| model.is_calm = true);
    let members = client.process.remaining_members();
    let revision = client.model(|it| it.latest().revision());
    let chosen = client.pick(&members);
    client.set_pending(client.name(), Some("its rounds"));
    // A small quota has room for one round at a time.
    for members in members.chunks(if is_cramped(client) { 1 } else { members.len() }) {
        join_all(members.iter().map(|member| audit(client, *member, *member == chosen))).await;
    }
    let others = || {
        (client.process.state(|it| it.pending.len()) > 1).then(|| "the other clients".to_owned())
    };
    wait(client, others).await;
    loop {
        wait(client, || busy(client, &members)).await;
        client.set_pending(client.name(), Some("the metrics and the limits of an idle server"));
        let counted = Connection::open(client, chosen).await.check_metrics(true).await;
        wait(client, || busy(client, &members)).await;
        if counted.and(Box::pin(limits::probe(client, chosen)).await).is_some() {
            break;
        }
    }
    wait(client, || busy(client, &members)).await;
    wait(client, || uncompacted(client, revision)).await;
    reopener::reopen(client).await;
    client.set_pending(client.name(), None);
    client.process.finish_run();
}

async fn wait(client: &Client, pending: impl Fn() -> Option<String>) {
    while let Some(what) = pending() {
        client.set_pending(client.name(), Some(&what));
        client.process.sleep(Duration::from_millis(30)).await;
    }
}

fn busy(client: &Client, members: &[MemberId]) -> Option<String> {
    members.iter().find_map(|member| {
        let server = client.model(|it| it.process(it.last_process(*member)?).server.clone())?;
        let busy = server.load.busy();
        (!busy.is_empty()).then(|| format!("member {member} to release {busy:?}"))
    })
}

/// Describes the automatic compaction that is still due, if any. The history from before the audit exceeds its
/// retention during the audit.
fn uncompacted(client: &Client, revision: i64) -> Option<String> {
    let due = match client.profile().retention? {
        Retention::Time(_) => revision,
        Retention::Revisions(count) => {
            (COMPACTION_MILLIS.get() < 3_000).then_some(revision - count)?
        }
    };
    (client.model(|it| it.latest().compacted.max(1)) < due)
        .then(|| format!("a compaction at {due}"))
}

fn is_cramped(client: &Client) -> bool {
    client.profile().quota < 30_000
}

/// Audits one member. The chosen member also gets the steps that would take too long at every member.
async fn audit(client: &Client, member: MemberId, is_chosen: bool) {
    let who = format!("the audit of member {member}");
    let failed = format!("its last round at {member}");
    let last = Cell::new(None);
    let step = |what| {
        last.set(Some(what));
        client.set_pending(&who, Some(what));
    };
    let mut passed = 0;
    while passed < if is_chosen { 4 } else { 2 } {
        step("a connection");
        let connection = Connection::open(client, member).await;
        match Box::pin(round(&connection, passed, &step)).await {
            Some(()) => passed += 1,
            None => {
                client.set_pending(&failed, last.get());
                client.pause(200).await;
            }
        }
    }
    client.set_pending(&who, None);
    client.set_pending(&failed, None);
}

async fn round(
    connection: &Connection<'_>,
    number: u8,
    step: &impl Fn(&'static str),
) -> Option<()> {
    // A random name keeps the leftovers of an earlier round from blocking this one.
    let name = format!("a-{:x}", connection.client.below(1 << 20)).into_bytes();
    match number {
        0 => {
            step("leases");
            make_room(connection).await?;
            let lease = connection.grant(0, 60).await?;
            connection.keep_alive(lease).await?;
            keys(connection, &name, step).await
        }
        1 => reports(connection, step).await,
        2 => {
            step("leases");
            make_room(connection).await?;
            let leases = [connection.grant(0, 60).await?, connection.grant(0, 60).await?];
            election(connection, &name, leases, step).await
        }
        _ => {
            step("a native client");
            make_room(connection).await?;
            native::session(connection).await?;
            step("a deadline to end a stream");
            let timeout = Duration::from_millis(connection.client.pick(&[0, 50, 50, 1_000]));
            let create = WatchCreateRequest { key: name, ..WatchCreateRequest::default() };
            let request = WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
            let mut watch = connection.api.call::<WatchResponse>(WATCH, &request, Some(timeout));
            while watch.next().await?.is_ok() {}
            Some(())
        }
    }
}

/// Freeing space works whatever the quota, and ends the alarm.
async fn make_room(connection: &Connection<'_>) -> Option<()> {
    if is_cramped(connection.client) {
        connection
            .delete(DeleteRangeRequest { key: vec![0], range_end: vec![0], prev_kv: false })
            .await?;
        let mut leases = connection.client.model(|model| model.latest().leases.clone());
        leases.remove(&RESERVED_LEASE);
        for id in leases.into_keys() {
            // The lease may have expired.
            connection.revoke(id).await;
        }
        connection.alarms().await?;
    }
    Some(())
}

async fn reports(connection: &Connection<'_>, step: &impl Fn(&'static str)) -> Option<()> {
    let client = connection.client;
    step("the member to be ready");
    connection.is_ready().await?.then_some(())?;
    step("the status of a voter that knows its leader and its term");
    let status = connection.status().await?;
    let has_term = status.header?.raft_term == status.raft_term;
    (status.leader != 0 && !status.is_learner && has_term && status.raft_applied_index > 0)
        .then_some(())?;
    step("the list of the voters, with their names and URLs");
    let entry = |member: MemberId| Member {
        id: member.0,
        name: member.to_string(),
        peer_ur_ls: vec![format!("http://10.0.0.{member}:7400")],
        client_ur_ls: vec![url(member, CLIENT_PORT)],
        is_learner: false,
    };
    let expected = Vec::from_iter(client.process.remaining_members().into_iter().map(entry));
    let is_stored = client.model(|model| model.latest().members.values().eq(&expected));
    (is_stored && connection.member_list(true).await? == expected).then_some(())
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

/// Reads until the wanted response. Returns `None` if the watch is cancelled, which a delayed write can still cause by
/// compacting the history.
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
    let client = connection.client;
    let mut observer = Observer::new(connection, name);
    let is_queued =
        || client.model(|model| model.latest().get(&election::key(name, second)).is_some());
    step("a free election");
    let held = connection.campaign(name, first).await?;
    step("the first leader");
    observer.next().await?;
    step("a cancelled waiter to leave the queue");
    poll_until(client, pin!(connection.lock(name, second)), is_queued).await?;
    let deadline = client.executor().now().saturating_add(Duration::from_secs(1));
    while is_queued() && client.executor().now() < deadline {
        client.pause(40).await;
    }
    // The key stays if the outcome of its write was unknown, and then the round is repeated.
    (!is_queued()).then_some(())?;
    step("the successor of a leader that resigns");
    let mut successor = pin!(connection.campaign(name, second));
    poll_until(client, successor.as_mut(), is_queued).await?;
    // This is usually long enough for the successor to start waiting.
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
