//! What a native lock does when a recovery keeps its session and loses its items.

use std::fs;

use lessor::concurrency::{Error, Mutex, MutexGuard, Session};
use lessor::driver::{Handle, WatchEvent};
use lessor::{LogIndex, MemberId, Ttl};
use lessor_raft::{Admin, Security, connect};
use test_support::ports::free_address;
use test_support::timing;

use crate::cluster::{member, put};
use crate::process::{Server, eventually, within};
use crate::recovery::{JOURNAL, STORE, file};

#[derive(Clone, Copy, PartialEq)]
enum Recovery {
    Restore,
    HostByHost,
    Force,
}

async fn session(addresses: &[String], ttl: Ttl) -> (Session, Handle) {
    let leases = timing::eventually("a connection", async || connect(addresses).await.ok()).await;
    (timing::eventually("a session", async || Session::new(&leases, ttl).await.ok()).await, leases)
}

async fn lock(session: &Session) -> Result<MutexGuard, Error> {
    within(Mutex::new(session, "ledger")?.lock()).await
}

/// Returns the lost lock, one that a rival has taken since, and the servers. It fails if the machine is so busy that
/// the first session ends before it has its lock.
async fn lose_lock(
    recovery: Recovery,
    ttl: Ttl,
    wait: impl Future<Output = ()>,
) -> Result<(MutexGuard, MutexGuard, [Server; 3]), Error> {
    let [peers, native] = [(); 2].map(|()| [(); 3].map(|()| free_address()));
    let listen = |id: usize| format!("--listen-native-url http://{}", native[id - 1]);
    let mut servers = [1, 2, 3].map(|id| member(id, &peers, &listen(id)));
    servers.iter_mut().for_each(|server| _ = server.spawn());
    for server in &mut servers {
        server.ready().await;
    }
    let (holder, leases) = session(&native, ttl).await;
    // Member 1 applies the grant before this put.
    put(&servers[0], "kept", "", 0).await;
    let backup = file(&servers[0], "backup");
    let admin = Admin::new(&Security::None, "leases", MemberId(1), &peers[0]);
    eventually(async || admin.backup(&backup).await.is_ok()).await;
    if recovery == Recovery::Force {
        servers[0].signal("KILL").await;
    }
    let lost = lock(&holder).await?;
    // An uncontended lock is granted before its ticket is committed, and would claim that after the recovery.
    let mut watch = within(leases.watch_prefix("lessor.queue/lock/6:ledger/ticket/")).await?;
    while within(watch.recv()).await? == WatchEvent::Holders(Vec::new()) {}

    let restore = |server: &mut Server| {
        for name in [STORE, JOURNAL] {
            fs::remove_file(file(server, name)).unwrap();
        }
        lessor_raft::restore(&backup, file(server, STORE), LogIndex(1 << 40), |store| store)
            .unwrap();
        server.spawn();
    };
    match recovery {
        Recovery::Restore => {
            for server in &mut servers {
                server.signal("KILL").await;
            }
            wait.await;
            servers.iter_mut().for_each(restore);
        }
        Recovery::HostByHost => {
            for server in &mut servers[..2] {
                server.signal("KILL").await;
                restore(server);
                server.logged("member started").await;
            }
            servers[2].signal("KILL").await;
            wait.await;
            restore(&mut servers[2]);
        }
        Recovery::Force => {
            for server in &mut servers[1..] {
                server.signal("KILL").await;
            }
            wait.await;
            let alone = format!("--name 1 --data-dir . --initial-cluster 1=http://{}", peers[0]);
            servers[0].respawn(&format!("{alone} --force-new-cluster {}", listen(1)));
        }
    }
    let rival = lock(&session(&native, Ttl::from_secs(86_400)).await.0).await.unwrap();
    assert!(rival.token() > lost.token());
    Ok((lost, rival, servers))
}

async fn check(recovery: Recovery) {
    // Without the wait, the holder learns of its loss only when it reaches the recovered cluster.
    let (lost, ..) = &lose_lock(recovery, Ttl::from_secs(86_400), async {}).await.unwrap();
    assert_eq!(within(lost.lost()).await, Error::LockLost);

    let ttl = Ttl::from_secs(8);
    // A bare `sleep` would count from its creation.
    let wait = async || tokio::time::sleep(ttl.as_duration()).await;
    let attempt = async || lose_lock(recovery, ttl, wait()).await.ok();
    let (lost, rival, _servers) = timing::eventually("a lock", attempt).await;
    assert!(rival.is_valid() && !lost.is_valid());
    assert!(matches!(lost.lost().await, Error::SessionLost(_)));
}

#[tokio::test]
async fn restore() {
    check(Recovery::Restore).await;
}

#[tokio::test]
async fn restore_host_by_host() {
    check(Recovery::HostByHost).await;
}

#[tokio::test]
async fn force() {
    check(Recovery::Force).await;
}
