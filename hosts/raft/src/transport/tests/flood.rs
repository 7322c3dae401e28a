//! Other connections keep neither a member nor an admin out, and their number is bounded.

use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use lessor::driver::Forward as _;
use lessor::{MemberId, Request, RequestError};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};
use tokio::time::sleep;

use super::network::{GROUP, LATENCY, Network, reaches};
use crate::transport::handshake::Hello;
use crate::transport::rpc::forward::Forwarder;
use crate::{Admin, AdminError, Security, Tcp, Transport as _};

/// The documented limit of each class.
const LIMIT: usize = 128;
const FLOOD: usize = 1_000;
const LEADER: MemberId = MemberId(1);
/// The reply of a transport that has no member behind it.
const REPLY: RequestError = RequestError::NotPrimary { leader: None };

async fn forwards(follower: &mut Tcp) -> bool {
    follower.set_leader(Some(LEADER));
    let route = Arc::downgrade(&follower.route);
    let forwarder = Forwarder { route, request_timeout: Duration::from_secs(1) };
    forwarder.forward(LEADER, Request::Demote).await == Err(REPLY)
}

async fn administers(network: &Network) -> bool {
    let admin = Admin::new(&Security::None, GROUP, LEADER, "a");
    let result = admin.with_platform(Arc::new(network.clone())).demote().await;
    matches!(result, Err(AdminError::Request(REPLY)))
}

/// Opens connections that send these bytes and no more.
async fn flood(network: &Network, bytes: &[u8]) -> Vec<DuplexStream> {
    let mut streams: Vec<_> = (0..FLOOD).map(|_| network.open("a")).collect();
    for stream in &mut streams {
        let _ = stream.write_all(bytes).await;
    }
    streams
}

fn framed(hello: &Hello) -> Vec<u8> {
    let hello = hello.encode();
    [&u32::try_from(hello.len()).unwrap().to_le_bytes()[..], &hello].concat()
}

/// What a connection sends to get into each class.
fn openings() -> [Vec<u8>; 5] {
    let member = Hello::of_member(GROUP, MemberId(9), "z");
    [
        Vec::new(),
        vec![1],
        framed(&member.to(LEADER, false)),
        framed(&member.to(LEADER, true)),
        framed(&Hello::of_admin(GROUP, LEADER)),
    ]
}

fn count_open(streams: &mut [DuplexStream]) -> usize {
    let ends = streams.iter_mut().map(|stream| {
        tokio::task::unconstrained(stream.read_to_end(&mut Vec::new())).now_or_never()
    });
    ends.filter(Option::is_none).count()
}

#[tokio::test(start_paused = true)]
async fn calls_survive_a_flood_during_their_handshake() {
    let network = Network::default();
    let _leader = network.start(1, "a", &[]).await;
    let mut follower = network.start(2, "b", &[(1, "a")]).await;
    let burst = async {
        sleep(LATENCY / 2).await;
        flood(&network, &[]).await
    };
    let (forwarded, administered, _streams) =
        tokio::join!(biased; forwards(&mut follower), administers(&network), burst);
    assert_eq!((forwarded, administered), (true, true));
}

#[tokio::test(start_paused = true)]
async fn full_classes_admit_members_and_admins() {
    let network = Network::default();
    let mut leader = network.start(1, "a", &[]).await;
    let mut floods = Vec::new();
    for opening in openings() {
        floods.push(flood(&network, &opening).await);
        sleep(LATENCY).await;
    }
    let open: Vec<_> = floods.iter_mut().map(|streams| count_open(streams)).collect();
    let mut follower = network.start(2, "b", &[(1, "a")]).await;
    assert!(reaches(&mut follower, (1, &mut leader), 50).await);
    assert!(forwards(&mut follower).await);
    assert!(administers(&network).await);
    assert!(open.iter().all(|open| *open <= LIMIT), "{open:?}");
}

#[tokio::test(start_paused = true)]
async fn a_flood_evicts_no_established_connection_of_another_class() {
    let network = Network::default();
    let _leader = network.start(1, "a", &[]).await;
    let mut follower = network.start(2, "b", &[(1, "a")]).await;
    assert!(forwards(&mut follower).await);
    let [silent, partial, _, _, admin] = openings();
    let mut floods = Vec::new();
    for opening in [silent, partial, admin] {
        floods.push(flood(&network, &opening).await);
    }
    // This is long enough for an evicted connection to be redialled.
    sleep(Duration::from_millis(500)).await;
    assert!(forwards(&mut follower).await);
    assert_eq!(network.connections_to("a"), 3, "two lanes, and one for forwarding");
}

#[tokio::test(start_paused = true)]
async fn silent_connections_do_not_evict_a_started_handshake() {
    let network = Network::default();
    let _leader = network.start(1, "a", &[]).await;
    let mut admin = network.open("a");
    let hello = framed(&Hello::of_admin(GROUP, LEADER));
    admin.write_all(&hello[..1]).await.unwrap();
    let _streams = flood(&network, &[]).await;
    sleep(LATENCY).await;
    admin.write_all(&hello[1..]).await.unwrap();
    assert_eq!(admin.read_u32_le().await.unwrap(), 0, "an empty frame accepts the handshake");
}

#[tokio::test(start_paused = true)]
async fn an_accept_error_frees_descriptors() {
    let network = Network::default();
    let _leader = network.start(1, "a", &[]).await;
    let mut streams: Vec<_> = (0..10).map(|_| network.open("a")).collect();
    network.fail_accept("a");
    sleep(LATENCY).await;
    assert_eq!((count_open(&mut streams[..5]), count_open(&mut streams[5..])), (0, 5));
}
