//! The router's decisions, the protocol's bytes, and a member's defence against faulty clients.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use lessor::backend::MemoryBackend;
use lessor::driver::{
    Driver, Handle, LocalLog, Rejection, RejectionKind, TokioRuntime, WatchEvent,
};
use lessor::internal::proxy::{ProxyCall, Scope, Watcher};
use lessor::{Instant, LeaseId, LogIndex, MemberId, Request, RequestError, Response, Term, Ttl};
use tokio::sync::{Semaphore, mpsc, oneshot};

use super::protocol::{self, Call, EventRecord, Reply, ScopeRecord, View};
use super::router::Router;
use super::server::{ClientServer, Engine, Outcome};
use crate::Security;
use crate::format_tests::frames;
use crate::fuzz_tests::mutants_of;
use crate::knobs;
use crate::transport::frame::Connection;
use crate::transport::platform::TokioPlatform;

mod calls;
mod cluster;
mod fuzzer;
mod watches;

const LEASE: LeaseId = LeaseId::new(7).unwrap();
const RENEW: Request = Request::Renew { id: LEASE };
const REVOKE: Request = Request::Revoke { id: LEASE };
const TIMEOUT: Duration = Duration::from_secs(10);

fn view(term: u64, leader: u64) -> View {
    View { term: Term(term), leader: Some(MemberId(leader)) }
}

/// Link N goes to member N, and member 1 leads.
fn router() -> Router {
    let mut router = Router::new(TIMEOUT);
    (1..=3).for_each(|link| router.handle_connected(link, MemberId(link as u64), view(1, 1)));
    router
}

fn request(router: &mut Router, id: u64, request: Request) -> oneshot::Receiver<Outcome> {
    let (responder, response) = oneshot::channel();
    router.handle_call(
        Instant::ZERO,
        ProxyCall::Request(id, request, responder, oneshot::channel().0),
    );
    response
}

fn watch(router: &mut Router, id: u64) -> mpsc::Receiver<(LogIndex, WatchEvent)> {
    resume(router, id, LogIndex(0))
}

fn resume(
    router: &mut Router,
    id: u64,
    min_index: LogIndex,
) -> mpsc::Receiver<(LogIndex, WatchEvent)> {
    let (sender, events) = mpsc::channel(4);
    let (failure, _) = oneshot::channel();
    let watcher = Watcher { scope: Scope::Item("a".into()), min_index, sender, failure };
    router.handle_call(Instant::ZERO, ProxyCall::Watch(id, watcher));
    events
}

/// The link and wire ID of each new frame.
fn sent(router: &mut Router) -> Vec<(usize, u64)> {
    std::iter::from_fn(|| router.poll_frame())
        .map(|(link, frame)| (link, Call::decode(&frame).unwrap().0))
        .collect()
}

#[test]
fn new_leader_gets_renews_but_no_write_twice() {
    let mut router = router();
    let mut renewed = request(&mut router, 1, RENEW);
    let mut revoked = request(&mut router, 2, REVOKE);
    assert_eq!(sent(&mut router), [(1, 1), (1, 2)]);
    router.handle_reply(Instant::ZERO, 3, Reply::View(view(2, 2)));
    assert_eq!(sent(&mut router), [(2, 3)]);
    // The deposed leader's claim to lead, and its response to the first copy, are ignored.
    router.handle_reply(Instant::ZERO, 1, Reply::Response(1, Err(RequestError::Unknown)));
    let response = Response::Renewed { ttl: Ttl::from_secs(5) };
    router.handle_reply(Instant::ZERO, 2, Reply::Response(3, Ok(response.clone())));
    assert_eq!(renewed.try_recv(), Ok(Ok(response)));
    assert!(revoked.try_recv().is_err());
    router.handle_disconnected(1);
    assert_eq!((revoked.try_recv(), sent(&mut router)), (Ok(Err(RequestError::Unknown)), vec![]));
}

#[test]
fn stale_leader_and_its_follower_do_not_hold_a_call() {
    let mut router = router();
    (4..=5).for_each(|link| router.handle_connected(link, MemberId(link as u64), view(1, 1)));
    let _renewed = request(&mut router, 1, RENEW);
    assert_eq!(sent(&mut router), [(1, 1)]);
    router.handle_reply(Instant::ZERO, 4, Reply::View(view(2, 5)));
    // Members 1 and 2 are cut off from the majority, and still say that member 1 leads.
    (1..=2).for_each(|link| router.handle_reply(Instant::ZERO, link, Reply::View(view(1, 1))));
    assert_eq!(sent(&mut router), [(5, 2)]);
    router.handle_disconnected(5);
    assert_eq!(sent(&mut router), [(4, 3)]);
}

#[test]
fn unreachable_leader_is_served_by_its_follower() {
    let mut router = router();
    router.handle_reply(Instant::ZERO, 3, Reply::View(View { term: Term(1), leader: None }));
    router.handle_disconnected(1);
    let mut renewed = request(&mut router, 1, RENEW);
    assert_eq!(sent(&mut router), [(2, 1)]);
    router.handle_disconnected(2);
    assert_eq!(sent(&mut router), [(3, 2)]);
    router.handle_reply(
        Instant::ZERO,
        3,
        Reply::Response(2, Err(RequestError::NotPrimary { leader: None })),
    );
    router.handle_timeout(Instant::ZERO.saturating_add(TIMEOUT));
    assert_eq!(
        renewed.try_recv(),
        Ok(Err(RequestError::Unknown)),
        "the first copy may have applied"
    );
}

#[test]
fn only_a_sent_request_times_out_as_unknown() {
    let mut router = router();
    let mut writes = Vec::from_iter(
        (0..=knobs::CLIENT_REQUESTS.get() as u64).map(|id| request(&mut router, id, REVOKE)),
    );
    assert_eq!(sent(&mut router).len(), knobs::CLIENT_REQUESTS.get());
    let _renewed = request(&mut router, 999, RENEW);
    assert_eq!(sent(&mut router).len(), 1, "a renew waits for no write");
    let deadline = router.poll_timeout().unwrap();
    router.handle_timeout(deadline);
    assert_eq!(deadline, Instant::ZERO.saturating_add(TIMEOUT));
    assert_eq!(writes[0].try_recv(), Ok(Err(RequestError::Unknown)));
    assert_eq!(
        writes[knobs::CLIENT_REQUESTS.get()].try_recv(),
        Ok(Err(RequestError::NotPrimary { leader: None }))
    );
}

#[test]
fn only_a_watch_that_has_begun_lags() {
    let mut router = router();
    let begun = watch(&mut router, 1);
    let waiting = watch(&mut router, 2);
    sent(&mut router);
    router.handle_reply(
        Instant::ZERO,
        1,
        Reply::Event(1, LogIndex(5), EventRecord::Holders(Vec::new())),
    );
    router.handle_reply(Instant::ZERO, 2, Reply::View(view(2, 2)));
    assert_eq!((begun.len(), begun.is_closed(), waiting.is_closed()), (1, true, false));
    // Both watches are cancelled at the old leader.
    assert_eq!(sent(&mut router), [(1, 1), (1, 2), (2, 3)]);
}

#[test]
fn response_of_another_kind_is_unknown() {
    let mut router = router();
    let mut renewed = request(&mut router, 1, RENEW);
    sent(&mut router);
    router.handle_reply(Instant::ZERO, 1, Reply::Response(1, Ok(Response::Done)));
    assert_eq!(renewed.try_recv(), Ok(Err(RequestError::Unknown)));
}

fn next_timeout(router: &mut Router) -> Instant {
    let now = router.poll_timeout().unwrap();
    router.handle_timeout(now);
    now
}

#[test]
fn reads_and_renews_are_retried_until_their_deadline() {
    for (call, attempts) in [(RENEW, 100), (Request::Lookup { id: LEASE }, 100), (REVOKE, 1)] {
        for error in [RequestError::NotPrimary { leader: Some(MemberId(2)) }, RequestError::Unknown]
        {
            let mut router = router();
            let mut now = Instant::ZERO;
            let mut response = request(&mut router, 1, call.clone());
            for wire_id in 1..=attempts {
                assert_eq!(sent(&mut router), [(1, wire_id)]);
                router.handle_reply(now, 1, Reply::Response(wire_id, Err(error)));
                assert_eq!(sent(&mut router), []);
                if attempts > 1 {
                    now = next_timeout(&mut router);
                }
            }
            assert_eq!((response.try_recv(), router.poll_timeout()), (Ok(Err(error)), None));
        }
    }
}

#[test]
fn only_a_watch_ahead_of_the_log_is_lowered() {
    let mut router = router();
    let _watches = [18, 64].map(|index| resume(&mut router, index, LogIndex(index)));
    sent(&mut router);
    next_timeout(&mut router);
    assert_eq!(sent(&mut router), []);
    let now = next_timeout(&mut router);
    assert_eq!(sent(&mut router), [(1, 3)]);
    // The index of a watch that is sent after the probe may be newer than the probe's.
    let _later = resume(&mut router, 70, LogIndex(70));
    sent(&mut router);
    let granted = Response::Granted { id: LEASE, ttl: Ttl::from_secs(1), index: LogIndex(19) };
    router.handle_reply(now, 1, Reply::Response(3, Ok(granted)));
    let again = Call::Watch(ScopeRecord::Item("a".into()), LogIndex(19));
    assert_eq!(
        Vec::from_iter(std::iter::from_fn(|| router.poll_frame())),
        [(1, Call::Unwatch.encode(2)), (1, again.encode(5))]
    );
}

const FIXTURE: &str = "client-protocol-2.txt";

/// Decodes a frame, and returns its re-encoded bytes and its meaning.
fn transcode(kind: &str, frame: &[u8]) -> Option<(Vec<u8>, String)> {
    match kind {
        "hello" => protocol::check_hello(frame, "leases")
            .ok()
            .map(|()| (frame.to_vec(), "accepted".to_owned())),
        "welcome" => protocol::decode_welcome(frame)
            .map(|it| (protocol::welcome(&it), format!("{:?}", it.map_err(|why| why.to_string())))),
        "call" => Call::decode(frame).map(|(id, call)| (call.encode(id), format!("{id} {call:?}"))),
        _ => Reply::decode(frame).map(|reply| (reply.encode(), format!("{reply:?}"))),
    }
}

#[test]
fn protocol_is_unchanged() {
    for (kind, bytes, meaning) in frames(FIXTURE) {
        assert_eq!(transcode(&kind, &bytes), Some((bytes, meaning)));
    }
    assert_eq!(protocol::hello(Some("leases")), b"lessor-client\0\x02\x01\x06leases\x02");
}

#[test]
fn other_protocols_are_refused() {
    for (hello, protocol) in [(&b"lessor-client\0\x01\0"[..], 1), (b"lessor-client\0\x03", 3)] {
        let why = protocol::check_hello(hello, "leases").unwrap_err();
        assert!(why.contains(&format!("protocol {protocol} is not supported")), "{why}");
    }
}

struct Local(Handle);

impl Engine for Local {
    fn handle(&self) -> Option<Handle> {
        Some(self.0.clone())
    }

    fn request(&self, request: Request) -> BoxFuture<'_, Result<Outcome, Rejection>> {
        Box::pin(async move { Ok(self.0.request(request).await.map_err(Into::into)) })
    }
}

/// One engine, with room for two clients.
struct Member(Arc<ClientServer>, Arc<Local>);

impl Member {
    async fn open() -> Self {
        let config = lessor::Config::default();
        let opened =
            Driver::open(&config, TokioRuntime::new(), MemoryBackend::new(), LocalLog::new());
        let (handle, driver) = opened.await.unwrap();
        tokio::spawn(driver.run());
        handle.grant(Some(LEASE), Ttl::MAX).await.unwrap();
        let connections = Arc::new(Semaphore::new(2));
        let platform = Arc::new(TokioPlatform::current());
        Self(
            ClientServer::new(MemberId(1), "leases", Security::None, connections, platform),
            Arc::new(Local(handle)),
        )
    }

    fn dial(&self) -> Connection {
        let (near, far) = tokio::io::duplex(1 << 10);
        self.0.accept(Box::new(far), self.1.clone());
        Connection::new(Arc::new(TokioPlatform::current()), Box::new(near))
    }

    async fn connect(&self) -> Result<Connection, Rejection> {
        let mut connection = self.dial();
        connection.writer.send(&protocol::hello(None)).await.unwrap();
        protocol::decode_welcome(&connection.reader.next().await.unwrap())
            .unwrap()
            .map(|_| connection)
    }
}

async fn assert_renews(connection: &mut Connection) {
    connection.writer.send(&Call::Request(RENEW).encode(1)).await.unwrap();
    let reply = Reply::decode(&connection.reader.next().await.unwrap());
    assert!(matches!(reply, Some(Reply::Response(1, Ok(Response::Renewed { .. })))), "{reply:?}");
}

#[tokio::test(start_paused = true)]
async fn stalled_client_is_closed_and_costs_others_nothing() {
    let member = Member::open().await;
    let mut stalled = member.connect().await.unwrap();
    let mut healthy = member.connect().await.unwrap();
    assert_eq!(member.connect().await.err().unwrap().kind(), RejectionKind::Limit);
    for id in 0..4_000 {
        stalled.writer.send(&Call::Request(RENEW).encode(id)).await.unwrap();
    }
    let renew_loop = async {
        loop {
            assert_renews(&mut healthy).await;
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    };
    tokio::select! {
        biased;
        () = stalled.writer.keepalive_loop() => {}
        () = tokio::time::sleep(2 * TIMEOUT) => panic!("it is still open"),
        never = renew_loop => never,
    }
    let _silent = Vec::from_iter((0..1_000).map(|_| member.dial()));
    assert_renews(&mut member.connect().await.unwrap()).await;
}

#[tokio::test(start_paused = true)]
async fn client_beyond_the_protocol_is_closed() {
    let member = Member::open().await;
    let queue = |name: &str| format!("lessor.queue/{name}").into();
    let reversed = Call::Watch(ScopeRecord::Last(queue("b"), queue("a")), LogIndex(0)).encode(1);
    let future = |id| Call::Watch(ScopeRecord::Item("a".into()), LogIndex(u64::MAX)).encode(id);
    let oversized = Call::Request(Request::LeaseOf { item: vec![0; 2 << 20].into() }).encode(1);
    for frames in [
        vec![reversed],
        vec![future(1), future(1)],
        (0..=4_096).map(future).collect(),
        vec![oversized],
    ] {
        let mut faulty = member.connect().await.unwrap();
        for frame in &frames {
            let _ = faulty.writer.send(frame).await;
        }
        let closed = tokio::time::timeout(Duration::from_secs(1), faulty.reader.next()).await;
        assert_eq!(closed.unwrap().unwrap_err().kind(), std::io::ErrorKind::UnexpectedEof);
    }
    assert_renews(&mut member.connect().await.unwrap()).await;
}

#[tokio::test(start_paused = true)]
async fn client_of_the_last_release_gets_the_kind() {
    let member = Member::open().await;
    let Connection { mut reader, mut writer } = member.dial();
    writer.send(&frames(FIXTURE)[0].1).await.unwrap();
    reader.next().await.unwrap();
    writer.send(&Call::Request(Request::Promote).encode(1)).await.unwrap();
    let (_, reply) = transcode("reply", &reader.next().await.unwrap()).unwrap();
    assert!(reply.starts_with("Rejected(1, Forbidden"), "{reply}");
}

#[tokio::test(start_paused = true)]
async fn watch_ahead_of_the_log_blocks_no_listing() {
    let member = Member::open().await;
    let Connection { mut reader, mut writer } = member.connect().await.unwrap();
    let ahead = Call::Watch(ScopeRecord::Prefix("a".into()), LogIndex(64));
    writer.send(&ahead.encode(1)).await.unwrap();
    writer.send(&Call::Request(Request::Lookup { id: LEASE }).encode(2)).await.unwrap();
    let reply = Reply::decode(&reader.next().await.unwrap());
    assert!(matches!(reply, Some(Reply::Response(2, Ok(_)))), "{reply:?}");
}

/// Every call that decodes also reaches an engine, which must survive it.
#[tokio::test(start_paused = true)]
async fn fuzzed_frames_are_rejected_or_harmless() {
    let member = Member::open().await;
    let mut router = router();
    let mut accepted = 0;
    for bytes in mutants_of(frames(FIXTURE).into_iter().map(|frame| frame.1).collect()) {
        for kind in ["hello", "welcome", "call", "reply"] {
            let Some((again, meaning)) = transcode(kind, &bytes) else { continue };
            assert_eq!(
                transcode(kind, &again).map(|it| it.1),
                Some(meaning),
                "{kind} {bytes:02x?}"
            );
        }
        if let Some(reply) = Reply::decode(&bytes) {
            let _callers = (request(&mut router, 1, RENEW), watch(&mut router, 2));
            sent(&mut router);
            router.handle_reply(Instant::ZERO, 1, reply);
            (1..=2).for_each(|id| router.handle_call(Instant::ZERO, ProxyCall::Cancel(id)));
            router.handle_disconnected(1);
            router = self::router();
        }
        if Call::decode(&bytes).is_some() {
            let mut connection = member.connect().await.unwrap();
            connection.writer.send(&bytes).await.unwrap();
            tokio::time::sleep(Duration::from_millis(1)).await;
            accepted += 1;
        }
    }
    assert!(accepted > 1_000, "only {accepted} calls were decoded");
    assert!(member.1.0.grant(None, Ttl::MAX).await.is_ok());
}
