//! What native locks do when a recovery keeps their session and loses their items.

use std::fs;
use std::time::Duration;

use lessor::concurrency::{Error, Mutex, MutexGuard, Session};
use lessor::driver::{Handle, WatchEvent};
use lessor::{LogIndex, MemberId, Ttl};
use lessor_raft::{Admin, Security, connect};
use test_support::ports::free_address;
use test_support::timing;

use crate::cluster::{member, put};
use crate::process::{Server, eventually, is_renewed, served, within};
use crate::recovery::{JOURNAL, STORE, file};

const DAY: Ttl = Ttl::from_secs(86_400);
const WAITS: &str = "may lack locks";

#[derive(Clone, Copy, PartialEq)]
enum Recovery {
    Restore,
    HostByHost,
    Force,
    Salvage,
}

async fn session(addresses: &[String], ttl: Ttl) -> (Session, Handle) {
    let leases = timing::eventually("a connection", async || connect(addresses).await.ok()).await;
    (timing::eventually("a session", async || Session::new(&leases, ttl).await.ok()).await, leases)
}

/// Takes a mutex, and a lock by name.
async fn lock((session, leases): &(Session, Handle)) -> Result<(MutexGuard, LogIndex), Error> {
    let guard = within(Mutex::new(session, "ledger")?.lock()).await?;
    let claim = async || match leases.claim(session.lease(), ["name"]).await {
        Err(error) if error.refusal().is_none() => None,
        result => Some(result),
    };
    Ok((guard, timing::eventually("a claim", claim).await?))
}

/// A holder, and a rival that has taken its locks since the recovery.
struct Outcome {
    holder: (Session, Handle),
    lost: MutexGuard,
    rival: MutexGuard,
    _servers: [Server; 3],
}

/// Fails if the machine is so busy that the first session ends before it has its locks.
async fn lose_lock(recovery: Recovery, ttl: Ttl, lock_ttl: Duration) -> Result<Outcome, Error> {
    let [peers, native] = [(); 2].map(|()| [(); 3].map(|()| free_address()));
    let flags = |id: usize| {
        format!("--listen-native-url http://{} --lock-ttl {lock_ttl:?}", native[id - 1])
    };
    let mut servers = [1, 2, 3].map(|id| member(id, &peers, &flags(id)));
    servers.iter_mut().for_each(|server| _ = server.spawn());
    for server in &mut servers {
        server.ready().await;
    }
    let holder = session(&native, ttl).await;
    // Member 1 applies the grant before this put.
    put(&servers[0], "kept", "", 0).await;
    let backup = file(&servers[0], "backup");
    let admin = Admin::new(&Security::None, "leases", MemberId(1), &peers[0]);
    eventually(async || admin.backup(&backup).await.is_ok()).await;
    if recovery == Recovery::Force {
        servers[0].signal("KILL").await;
    } else if recovery == Recovery::Salvage {
        servers[0].signal("KILL").await;
        fs::remove_file(file(&servers[0], JOURNAL)).unwrap();
    }
    let (lost, claimed) = lock(&holder).await?;
    // An uncontended lock is granted before its ticket is committed, and would claim that after the recovery.
    let mut watch = within(holder.1.watch_prefix("lessor.queue/lock/6:ledger/ticket/")).await?;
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
            servers.iter_mut().for_each(restore);
        }
        Recovery::HostByHost => {
            for server in &mut servers {
                server.signal("KILL").await;
                restore(server);
                server.logged("member started").await;
            }
        }
        Recovery::Force | Recovery::Salvage => {
            for server in &mut servers[1..] {
                server.signal("KILL").await;
            }
            let alone = format!("--name 1 --data-dir . --initial-cluster 1=http://{}", peers[0]);
            let salvages = recovery == Recovery::Salvage;
            servers[0]
                .respawn(&format!("{alone} --force-new-cluster --salvage={salvages} {}", flags(1)));
        }
    }
    let (rival, token) = lock(&session(&native, DAY).await).await.unwrap();
    assert!(rival.token() > lost.token() && token > claimed);
    Ok(Outcome { holder, lost, rival, _servers: servers })
}

async fn check(recovery: Recovery) {
    let ttl = Ttl::from_secs(6);
    let attempt = async || lose_lock(recovery, ttl, ttl.into()).await.ok();
    let Outcome { lost, rival, .. } = &timing::eventually("a lock", attempt).await;
    assert!(rival.is_valid() && !lost.is_valid());
    assert!(matches!(lost.lost().await, Error::SessionLost(_)));

    // A session that outlasts the wait ends at its next renew.
    let Outcome { holder, lost, .. } = &lose_lock(recovery, DAY, Duration::ZERO).await.unwrap();
    let (session, leases) = holder;
    assert_eq!(within(lost.lost()).await, Error::LockLost);
    let renew = async || {
        leases.renew(session.lease()).await.map_or_else(|it| it.refusal(), |_| panic!("renewed"))
    };
    assert_eq!(timing::eventually("a renew", renew).await, lessor::Error::LeaseNotFound);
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

#[tokio::test]
async fn salvage() {
    check(Recovery::Salvage).await;
}

/// The only voter has every write, unless its journal is lost.
#[tokio::test]
async fn only_voter_waits_only_after_a_salvage() {
    let mut server = member(1, &[free_address()], "");
    server.variables.clear();
    server.spawn().ready().await;
    let lease = served(async || server.client.grant(86_400).await).await.unwrap();
    put(&server, "a", "", lease).await;
    server.signal("KILL").await;
    server.arguments.push("--force-new-cluster".to_owned());
    server.spawn().ready().await;
    assert_eq!(server.times_logged(WAITS), 0);
    assert!(is_renewed(served(async || server.client.renew(lease).await).await.unwrap(), 86_400));

    server.signal("KILL").await;
    for name in [JOURNAL, "forced"] {
        fs::remove_file(file(&server, name)).unwrap();
    }
    server.arguments.push("--salvage".to_owned());
    // A restart and another force begin the wait again.
    for _ in 0..2 {
        let warning = server.spawn().logged(WAITS).await;
        assert!(warning.contains("in 62s") && warning.contains("--lock-ttl"), "{warning}");
        server.logged("member started").await;
        assert_eq!(server.http("GET /livez", "").await.0, 200);
        assert_eq!(server.http("GET /health", "").await.0, 503);
        server.signal("KILL").await;
        fs::remove_file(file(&server, "forced")).unwrap();
    }

    server.arguments.truncate(server.arguments.len() - 2);
    server.arguments.push("--lock-ttl=0".to_owned());
    server.spawn().ready().await;
    assert_eq!(served(async || server.client.renew(lease).await).await.unwrap(), 0);
    assert_eq!(server.client.count("a").await, 1);

    server.signal("KILL").await;
    server.arguments.pop();
    server.spawn().ready().await;
    assert_eq!(server.times_logged(WAITS), 0);
}
