//! Calls with the metadata `hasleader`, which `etcdctl watch` sets, at a member that knows no leader.

use std::time::Duration;

use futures_util::stream;
use lessor::MemberId;
use lessor_etcd::Error;
use lessor_etcd::proto::etcdserverpb::watch_request::RequestUnion;
use lessor_etcd::proto::etcdserverpb::{WatchRequest, WatchResponse};
use lessor_raft::{Admin, Security};
use test_support::ports::free_address;
use test_support::timing::assert_timely;
use tokio::task::JoinHandle;
use tokio::time::timeout;
use tonic::client::Grpc;
use tonic::transport::Channel;
use tonic::{Code, Request, Status, Streaming};
use tonic_prost::ProstCodec;

use crate::cluster::{member, put, three};
use crate::process::{Server, eventually, within};
use crate::protocol::{next, prefix};

/// With the longest election timeout, a member is without a leader until the test promotes one.
const NO_ELECTIONS: &str = "--election-timeout 50000";

type Opened = Result<Streaming<WatchResponse>, Status>;

async fn watch(address: String) -> Opened {
    let channel = Channel::from_shared(format!("http://{address}")).unwrap();
    let mut grpc = Grpc::new(channel.connect().await.unwrap());
    grpc.ready().await.unwrap();
    let create = WatchRequest { request_union: Some(RequestUnion::CreateRequest(prefix("a"))) };
    let mut request = Request::new(stream::iter([create]));
    request.metadata_mut().insert("hasleader", "true".parse().unwrap());
    let path = "/etcdserverpb.Watch/Watch".parse().unwrap();
    Ok(grpc.streaming(request, path, ProstCodec::default()).await?.into_inner())
}

/// Starts a watch, and returns once the server holds it.
async fn waiting_watch(server: &Server) -> JoinHandle<Opened> {
    assert_eq!(server.client.status().await.leader, 0);
    let opening = tokio::spawn(watch(server.address.clone()));
    let is_admitted = async || {
        server.http("GET /metrics", "").await.1.contains("lessor_server_waiting_streams 1")
    };
    eventually(async || opening.is_finished() || is_admitted().await).await;
    assert!(!opening.is_finished(), "the watch did not wait: {:?}", opening.await);
    opening
}

fn is(status: &Status, error: Error) -> bool {
    status.code() == Code::Unavailable && status.message() == error.to_string()
}

#[tokio::test]
async fn watch_waits_for_the_next_leader() {
    let (mut servers, peers) = three("").await;
    for server in &mut servers {
        server.signal("KILL").await;
        server.arguments.extend(NO_ELECTIONS.split(' ').map(Into::into));
    }
    let opening = waiting_watch(servers[0].spawn()).await;
    servers[1].spawn();
    // The member with the shorter log cannot win, so the two take turns.
    let mut admins = [(1, &peers[0]), (2, &peers[1])]
        .map(|(id, address)| Admin::new(&Security::None, "leases", MemberId(id), address));
    let mut limit = Duration::from_millis(100);
    while !opening.is_finished() && servers[1].client.status().await.leader == 0 {
        admins.reverse();
        let _ = timeout(limit, admins[0].promote()).await;
        limit = limit.saturating_mul(3) / 2;
    }
    let mut events = within(opening).await.unwrap().unwrap();
    // The member ends a watch if it takes longer than the request timeout to catch up.
    let created = within(events.message()).await;
    assert_timely(created.is_ok(), format_args!("{created:?}"));
    if created.is_ok() {
        put(&servers[1], "a", "1", 0).await;
        assert_eq!(next(&mut events).await.events[0].kv.as_ref().unwrap().value, b"1");
    }
}

#[tokio::test]
async fn watch_fails_in_a_minority() {
    let peers = [(); 3].map(|()| free_address());
    let mut alone = member(1, &peers, "--heartbeat-interval 30");
    assert_eq!(alone.spawn().client.status().await.leader, 0);
    // The first call waits out the grace period, and the second comes after it.
    for _ in 0..2 {
        let status = within(watch(alone.address.clone())).await.unwrap_err();
        assert!(is(&status, Error::NoLeader), "{status}");
    }
}

/// etcd's Go client resumes a watch at another member after `server stopped`, but not after `no leader`.
#[tokio::test]
async fn shutdown_ends_the_wait() {
    let peers = [(); 3].map(|()| free_address());
    let mut server = member(1, &peers, NO_ELECTIONS);
    let opening = waiting_watch(server.spawn()).await;
    server.signal("TERM").await;
    let status = within(opening).await.unwrap().unwrap_err();
    assert!(!is(&status, Error::NoLeader), "{status}");
    assert_timely(is(&status, Error::Stopped), status);
}
