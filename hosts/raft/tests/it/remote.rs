//! Clients that are not members.

use std::net::TcpListener;
use std::sync::mpsc;
use std::time::Duration;

use lessor::concurrency::{self, Election, Mutex, Session};
use lessor::driver::RejectionKind::{Forbidden, Incompatible, Limit, TooLarge, Unavailable};
use lessor::driver::{CallError, Handle, RejectionKind, WatchEvent};
use lessor::{Error, HostCommand, Item, RequestError};
use lessor_raft::{
    ClientConfig, ClientListener, ConnectError, OpenError, Remedy, connect, connect_with,
};
use test_support::ports::free_address;
use test_support::timing::{eventually, within};

use crate::group::{DAY, Group, lease, served};

/// Returns the addresses for clients.
async fn bootstrap(members: u64) -> (Group, Vec<String>) {
    let mut group = Group::prepare(members);
    let mut addresses = Vec::new();
    for member in 1..=members {
        let mut config = group.config(member);
        let address = free_address();
        config.clients = Some(ClientListener::new(&address));
        group.open_as(member, config).await.unwrap();
        addresses.push(address);
    }
    (group, addresses)
}

pub(crate) fn with_causes(handle: Handle) -> (Handle, mpsc::Receiver<RejectionKind>) {
    let (sender, causes) = mpsc::channel();
    (handle.on_rejection(move |cause| _ = sender.send(cause.kind())), causes)
}

pub(crate) fn rejection<T>(result: Result<T, CallError>) -> Option<RejectionKind> {
    if let Err(CallError::Rejected(why)) = result { Some(why.kind()) } else { None }
}

async fn leader(group: &Group) -> u64 {
    group.submit(lessor::Request::Lookup { id: lease(1) }).await.0
}

#[tokio::test(flavor = "multi_thread")]
async fn recipes_and_watches_survive_the_leader() {
    let (mut group, addresses) = bootstrap(3).await;
    let leases: Handle = tokio::spawn(connect(addresses)).await.unwrap().unwrap();
    let session = Session::new(&leases, DAY).await.unwrap();
    let leadership = Election::new(&session, "primary").unwrap().campaign("a").await.unwrap();
    let mut watch = leases.watch_prefix("service/").await.unwrap();
    assert_eq!(watch.recv().await.unwrap(), WatchEvent::Holders(Vec::new()));

    group.kill(leader(&group).await).await;
    assert_eq!(within("a lag", watch.recv()).await.unwrap(), WatchEvent::Lagged);
    eventually("an attach", async || leases.attach(session.lease(), ["service/web"]).await.ok())
        .await;
    let item = Item::from("service/web");
    let shown = [
        WatchEvent::Holders(vec![(item.clone(), session.lease())]),
        WatchEvent::Attached(item, session.lease()),
    ];
    while !shown.contains(&within("an event", watch.recv()).await.unwrap()) {}
    assert!(leadership.is_valid());
    session.close().await.unwrap();

    leases.stop().await.unwrap();
    assert_eq!(leases.renew(lease(1)).await, Err(RequestError::Stopped.into()));
    leader(&group).await;
}

/// A single worker runs the task that was woken last first, so the caller of `stop` runs before the acceptors.
#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn stop_frees_both_ports() {
    let (group, clients) = bootstrap(1).await;
    leader(&group).await;
    let handle = group.handles[0].clone().unwrap();
    let addresses = [group.addresses[0].1.clone(), clients[0].clone()];
    let stop_and_bind = async move {
        handle.stop().await.unwrap();
        addresses.map(|address| TcpListener::bind(address).is_ok())
    };
    assert_eq!(tokio::spawn(stop_and_bind).await.unwrap(), [true, true]);
}

#[tokio::test(flavor = "multi_thread")]
async fn client_cannot_administer() {
    let (group, addresses) = bootstrap(1).await;
    leader(&group).await;
    let (leases, causes) = with_causes(connect(&addresses).await.unwrap());
    let refusals: [Result<(), CallError>; 6] = [
        leases.demote().await,
        leases.promote().await,
        leases.expired().await.map(drop),
        leases.host(HostCommand::default()).await.map(drop),
        leases.lease_of(vec![1; 1 << 20]).await.map(drop),
        leases.watch(vec![1; 5 << 10]).await.map(drop),
    ];
    let kinds = [Forbidden, Forbidden, Forbidden, Forbidden, TooLarge, TooLarge];
    assert_eq!(refusals.map(rejection), kinds.map(Some));
    assert_eq!(Vec::from_iter(causes.try_iter()), kinds);
    assert_eq!(
        eventually("a read", async || leases.lease_of(vec![1; (1 << 20) - 1]).await.ok()).await,
        None
    );
    let status = lessor_raft::status(
        &lessor_raft::Security::None,
        "leases",
        lessor::MemberId(1),
        &addresses[0],
    )
    .await;
    assert!(status.unwrap_err().to_string().contains("this port is for clients"));
}

#[tokio::test(flavor = "multi_thread")]
async fn wrong_settings_name_their_remedy() {
    let (mut group, addresses) = bootstrap(1).await;
    assert!(matches!(connect([""; 0]).await, Err(ConnectError::NoAddress)));
    let mut other_group = ClientConfig::new(&addresses);
    other_group.group = Some("other".to_owned());
    for (config, remedy) in [
        (ClientConfig::new([free_address()]), "refused"),
        (ClientConfig::new([&group.addresses[0].1]), "port for lessor's clients"),
        (other_group, "of the group leases"),
    ] {
        let error = connect_with(config).await.unwrap_err().to_string();
        assert!(error.contains(remedy), "{error}");
    }

    group.handles[0].take().unwrap().stop().await.unwrap();
    eventually("the port to close", async || connect(&addresses).await.err()).await;
    let mut config = group.config(1);
    config.clients = Some(ClientListener::new("0.0.0.0:0"));
    let error = group.open_as(1, config).await.unwrap_err();
    assert!(
        matches!(error, OpenError::InsecureListener(_)) && error.remedy() == Remedy::Reconfigure,
        "{error}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn watch_has_a_deadline_and_a_limit() {
    let (mut group, addresses) = bootstrap(1).await;
    let mut config = ClientConfig::new(addresses);
    config.request_timeout = Duration::from_secs(1);
    let leases = eventually("a connection", async || connect_with(config.clone()).await.ok()).await;
    let (leases, causes) = with_causes(leases);
    let mut watches = Vec::new();
    while let Ok(watch) = served(|| leases.watch("a")).await {
        watches.push(watch);
    }
    assert_eq!(rejection(leases.watch("a").await), Some(Limit));
    assert_eq!(causes.try_iter().last(), Some(Limit));
    drop(watches);
    group.kill(1).await;
    let error = within("a deadline", leases.watch("a")).await.unwrap_err();
    assert_eq!((error.refusal(), causes.try_recv()), (Some(Error::NotPrimary), Ok(Unavailable)));
}

#[tokio::test(flavor = "multi_thread")]
async fn size_limit_of_the_member_is_a_rejection() {
    let mut group = Group::prepare(1);
    let address = free_address();
    let mut config = group.config(1);
    config.clients = Some(ClientListener::new(&address));
    config.max_request_bytes = 100;
    group.open_as(1, config).await.unwrap();
    leader(&group).await;
    let leases = connect([address]).await.unwrap();
    assert_eq!(rejection(leases.attach(lease(1), [vec![1; 100]]).await), Some(TooLarge));
    let empty = served(|| leases.attach(lease(1), [""])).await;
    assert_eq!(empty.unwrap_err().refusal(), Some(Error::EmptyItem));
}

#[tokio::test(flavor = "multi_thread")]
async fn client_learns_of_another_cluster() {
    let (mut group, addresses) = bootstrap(1).await;
    let mut remote = ClientConfig::new(&addresses);
    remote.group = Some("leases".to_owned());
    remote.request_timeout = Duration::from_millis(100);
    let leases = eventually("a connection", async || connect_with(remote.clone()).await.ok()).await;

    group.handles[0].take().unwrap().stop().await.unwrap();
    let mut config = group.config(1);
    config.group = "other".to_owned();
    config.clients = Some(ClientListener::new(&addresses[0]));
    group.open_as(1, config).await.unwrap();
    let kind = eventually("a rejection", async || rejection(leases.lease_of("a").await)).await;
    assert_eq!(kind, Incompatible);
    eventually("a rejected watch", async || rejection(leases.watch("a").await)).await;
}

/// The only member goes back to an older copy of its store, which has the session but not its locks.
#[tokio::test(flavor = "multi_thread")]
async fn recipes_and_watches_survive_a_fallen_index() {
    let (mut group, addresses) = bootstrap(1).await;
    let leases = eventually("a connection", async || connect(&addresses).await.ok()).await;
    let session = Session::new(&leases, DAY).await.unwrap();
    let store = group.store(1);
    let copy = group.store(2);
    let mut restart = async |from, to| {
        group.handles[0].take().unwrap().stop().await.unwrap();
        std::fs::copy(from, to).unwrap();
        let mut config = group.config(1);
        config.clients = Some(ClientListener::new(&addresses[0]));
        group.open_as(1, config).await.unwrap();
    };
    restart(&store, &copy).await;
    for _ in 0..100 {
        served(|| leases.attach(session.lease(), ["service/web"])).await.unwrap();
    }
    let election = Election::new(&session, "primary").unwrap();
    let mutex = Mutex::new(&session, "ledger").unwrap();
    let _old = election.campaign("old").await.unwrap();
    let guard = mutex.lock().await.unwrap();
    eventually("the ticket", async || {
        let items = leases.items(session.lease(), None, 9).await.ok()??;
        items.iter().all(|item| !item.to_string().contains("/arrival/")).then_some(())
    })
    .await;
    let mut leaders = election.observe().await.unwrap();
    assert_eq!(leaders.recv().await.unwrap().unwrap().value, b"old");
    let mut watch = served(|| leases.watch_prefix("service/")).await.unwrap();
    watch.recv().await.unwrap();

    restart(&copy, &store).await;
    assert_eq!(within("a lag", watch.recv()).await.unwrap(), WatchEvent::Lagged);
    assert_eq!(watch.recv().await.unwrap(), WatchEvent::Holders(Vec::new()));
    assert_eq!(within("the loss", guard.lost()).await, concurrency::Error::LockLost);
    let _new = election.campaign("new").await.unwrap();
    assert_eq!(within("a leader", leaders.recv()).await.unwrap().unwrap().value, b"new");
}
