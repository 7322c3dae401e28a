//! lessor's own clients.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::time::Duration;

use lessor::concurrency::{self, Election, Mutex, Session};
use lessor::driver::{CallError, RejectionKind};
use lessor::{HostCommand, LeaseOrder, RequestId, Ttl};
use lessor_raft::connect;
use test_support::ports::free_address;
use test_support::timing;
use tonic::Code;

use crate::process::{Server, command, eventually, within};

const DAY: Ttl = Ttl::from_secs(86_400);

fn rejection(error: CallError) -> Option<RejectionKind> {
    if let CallError::Rejected(why) = error { Some(why.kind()) } else { None }
}

#[tokio::test]
async fn items_count_towards_the_quota() {
    let address = free_address();
    let mut server = Server::start(&format!(
        "--listen-native-url http://{address} --quota-backend-bytes 1048576"
    ))
    .await;
    let leases = connect([&address]).await.unwrap();
    let id = leases.grant(None, DAY).await.unwrap().id;
    let item = |byte| [vec![byte; 400_000]];
    for byte in [1, 2, 2] {
        leases.attach(id, item(byte)).await.unwrap();
    }
    for _ in 0..2 {
        let refused = timing::eventually("a refusal", async || {
            rejection(leases.claim(id, item(3)).await.unwrap_err())
        });
        assert_eq!(refused.await, RejectionKind::Quota);
        assert_eq!(
            server.client.put("k", vec![0; 400_000], 0).await.unwrap_err().code(),
            Code::ResourceExhausted
        );
        // The count survives a restart.
        server.signal("KILL").await;
        server.spawn().ready().await;
    }
    timing::eventually("a detach", async || leases.detach(id, item(1)).await.ok()).await;
    server.client.put("k", vec![0; 400_000], id.get()).await.unwrap();
    leases.revoke(id).await.unwrap();
    assert_eq!(server.client.count("k").await, 0);
    server.client.put("k", vec![0; 900_000], 0).await.unwrap();
}

#[tokio::test]
async fn lock_holds_with_room_for_one_item() {
    let address = free_address();
    let _server = Server::start(&format!(
        "--listen-native-url http://{address} --quota-backend-bytes 1048576"
    ))
    .await;
    let (sender, mut causes) = tokio::sync::mpsc::unbounded_channel();
    let leases = timing::eventually("a connection", async || connect([&address]).await.ok()).await;
    let leases = leases.on_rejection(move |cause| drop(sender.send(cause)));
    let session = Session::new(&leases, DAY).await.unwrap();
    // Leaves about 1,600 bytes, and an item of this name takes 1,200.
    let filler = [vec![1; 981_000]];
    let name = [b'n'; 1_024];
    timing::eventually("an attach", async || {
        leases.attach(session.lease(), filler.clone()).await.ok()
    })
    .await;
    let mutex = Mutex::new(&session, name).unwrap();
    let guard = mutex.lock().await.unwrap();
    while within(causes.recv()).await.unwrap().kind() != RejectionKind::Quota {}
    assert!(matches!(mutex.try_lock().await, Err(concurrency::Error::Call(_))));
    assert!(guard.is_valid());
    guard.unlock().await.unwrap();
    let refused = Election::new(&session, name).unwrap().campaign("a").await;
    assert!(matches!(refused, Err(concurrency::Error::Call(_))));
    let items = async || leases.items(session.lease(), None, 9).await.ok()?;
    assert_eq!(timing::eventually("a read", items).await.len(), 1);
}

#[tokio::test]
async fn server_protects_its_own_state() {
    let address = free_address();
    let server = Server::start(&format!("--listen-native-url http://{address}")).await;
    let leases = connect([&address]).await.unwrap();
    let garbage = HostCommand { payload: vec![0xff], ..HostCommand::default() };
    assert_eq!(rejection(leases.host(garbage).await.unwrap_err()), Some(RejectionKind::Forbidden));
    let hidden = RequestId(u64::from_be_bytes(*b"readindx")).lease();
    assert_eq!(rejection(leases.revoke(hidden).await.unwrap_err()), Some(RejectionKind::Forbidden));
    let id = server.client.grant(86_400).await.unwrap();
    for limit in [1, 5] {
        let listed = leases.leases(LeaseOrder::Id, None, limit).await.unwrap();
        assert_eq!(Vec::from_iter(listed.iter().map(|lease| lease.record.id.get())), [id]);
    }

    for (url, remedy) in
        [("http://0.0.0.0:1", "--allow-insecure"), ("https://127.0.0.1:1", "--trusted-ca-file")]
    {
        let output = command(server.directory.path())
            .args(["--listen-native-url", url])
            .output()
            .await
            .unwrap();
        assert!(
            output.status.code() == Some(2)
                && String::from_utf8_lossy(&output.stderr).contains(remedy)
        );
    }
}

#[derive(Default)]
struct Ledger {
    is_held: AtomicBool,
    token: AtomicU64,
    acquires: AtomicU64,
    is_over: AtomicBool,
}

/// `NATIVE_TTL=6` tries the shortest TTL that the availability rule covers, which needs an idle machine.
#[tokio::test]
#[expect(clippy::disallowed_methods, reason = "each client has a thread and a runtime")]
async fn two_hundred_runtimes_share_a_mutex() {
    let ttl =
        std::env::var("NATIVE_TTL").map_or(DAY, |seconds| Ttl::from_secs(seconds.parse().unwrap()));
    let peers = [(); 3].map(|()| free_address());
    let addresses = [(); 3].map(|()| free_address());
    let cluster =
        Vec::from_iter((1..).zip(&peers).map(|(name, peer)| format!("{name}=http://{peer}")))
            .join(",");
    let flags = |(name, address)| {
        format!("--name {name} --initial-cluster {cluster} --listen-native-url http://{address}")
    };
    let mut servers =
        Vec::from_iter((1..).zip(&addresses).map(|it| Server::new("http", &flags(it))));
    servers.iter_mut().for_each(|server| _ = server.spawn());
    for server in &mut servers {
        server.ready().await;
    }

    let ledger = Arc::<Ledger>::default();
    let mut clients = Vec::new();
    // The descriptors limit both the clients' runtimes and the connections that a server accepts.
    for _ in 0..200.min(test_support::machine::raise_open_files() / 32) {
        let ledger = ledger.clone();
        let addresses = addresses.clone();
        let contend = async move || {
            let leases =
                timing::eventually("a connection", async || connect(&addresses).await.ok()).await;
            let session = Session::new(&leases, ttl).await.unwrap();
            let mutex = Mutex::new(&session, "ledger").unwrap();
            loop {
                let guard = mutex.lock().await.unwrap();
                assert!(!ledger.is_held.swap(true, SeqCst), "two hold the lock");
                assert!(
                    ledger.token.swap(guard.token().0, SeqCst) < guard.token().0,
                    "a token does not rise"
                );
                tokio::time::sleep(Duration::from_millis(1)).await;
                ledger.acquires.fetch_add(1, SeqCst);
                ledger.is_held.store(false, SeqCst);
                guard.unlock().await.unwrap();
                if ledger.is_over.load(SeqCst) {
                    break assert!(session.is_valid());
                }
            }
        };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        clients.push(std::thread::spawn(move || runtime.block_on(contend())));
    }
    let handovers = async |count| {
        let goal = ledger.acquires.load(SeqCst) + count;
        eventually(async || ledger.acquires.load(SeqCst) >= goal).await;
    };

    handovers(50).await;
    let leader = timing::eventually("a leader", async || {
        servers[0].client.status().await.leader.checked_sub(1)
    })
    .await;
    let leader = &mut servers[usize::try_from(leader).unwrap()];
    leader.signal("KILL").await;
    handovers(20).await;
    leader.spawn().ready().await;
    for server in &mut servers {
        assert!(server.signal("TERM").await.success());
        handovers(20).await;
        server.spawn().ready().await;
    }
    ledger.is_over.store(true, SeqCst);
    let join = move || clients.into_iter().all(|client| client.join().is_ok());
    assert!(within(tokio::task::spawn_blocking(join)).await.unwrap());
    println!("{} acquires", ledger.acquires.load(SeqCst));
}
