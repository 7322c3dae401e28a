//! What native locks do when a recovery keeps their session and loses their items.

use std::fs;
use std::time::Duration;

use lessor::concurrency::{Error, Mutex, MutexGuard, Session};
use lessor::driver::{Handle, WatchEvent};
use lessor::{LogIndex, MemberId, Ttl};
use lessor_raft::{Admin, Security, connect};
use serde_json::json;
use test_support::ports::free_address;
use test_support::timing;

use crate::bystanders::{copied, restored, start_all};
use crate::cluster::{member, put};
use crate::pasts::kill_all;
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

/// A holder, and a contender that has taken its locks since the recovery.
struct Outcome {
    holder: (Session, Handle),
    lost: MutexGuard,
    contender: MutexGuard,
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
    let (contender, token) = lock(&session(&native, DAY).await).await.unwrap();
    assert!(contender.token() > lost.token() && token > claimed);
    Ok(Outcome { holder, lost, contender, _servers: servers })
}

async fn check(recovery: Recovery) {
    let ttl = Ttl::from_secs(6);
    let attempt = async || lose_lock(recovery, ttl, ttl.into()).await.ok();
    let Outcome { lost, contender, .. } = &timing::eventually("a lock", attempt).await;
    assert!(contender.is_valid() && !lost.is_valid());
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

/// No stored fact tells the only voter's directory from an older copy of it.
#[tokio::test]
async fn rollback_of_the_only_voter() {
    let native = [free_address()];
    let flags = format!("--listen-native-url http://{} --lock-ttl 6s", native[0]);
    let peers = [free_address()];
    let mut server = member(1, &peers, &flags);
    server.spawn().ready().await;
    let session_of_a_day = session(&native, DAY).await;
    server.signal("TERM").await;
    let mut copy = copied(&server, member(1, &peers, &format!("{flags} --force-new-cluster")));
    server.spawn().ready().await;
    assert_eq!(server.times_logged(WAITS), 0);
    let attempt = async || lock(&session(&native, Ttl::from_secs(6)).await).await.ok();
    let (lost, _) = timing::eventually("a lock", attempt).await;
    server.signal("KILL").await;

    copy.spawn().logged(WAITS).await;
    let (contender, _) = lock(&session(&native, DAY).await).await.unwrap();
    assert!(contender.is_valid() && !lost.is_valid());
    let lease = session_of_a_day.0.lease().get();
    assert_eq!(served(async || copy.client.renew(lease).await).await.unwrap(), 0);
}

/// Writers ask for the day's ID, take "exists" for a yes, and put records.
#[tokio::test]
async fn grant_of_a_retired_lease_keeps_its_keys() {
    let mut server = member(1, &[free_address()], "");
    let grant = async |server: &Server| server.post("lease/grant", r#"{"ID":7,"TTL":86400}"#).await;
    server.spawn().ready().await;
    assert_eq!(grant(&server).await.0, 200);
    put(&server, "a1", "", 7).await;
    server.signal("KILL").await;
    server.arguments.push("--force-new-cluster".to_owned());
    server.spawn().ready().await;
    assert_eq!(grant(&server).await.1["message"], "etcdserver: lease already exists");
    put(&server, "a2", "", 7).await;
    assert_eq!(server.client.count("a").await, 2);
    let listed = server.post("lease/leases", "{}").await.1;
    assert_eq!(listed["leases"], json!([{ "ID": "7" }]));
    assert_eq!(server.post("lease/revoke", r#"{"ID":7}"#).await.0, 200);
    assert_eq!(grant(&server).await.0, 200);
}

#[cfg(unix)]
#[tokio::test]
async fn wait_under_a_supervisor() {
    let mut server = member(1, &[free_address()], "");
    let path = server.directory.path().join("notify");
    let socket = tokio::net::UnixDatagram::bind(&path).unwrap();
    server.variables = vec![("NOTIFY_SOCKET".into(), path.to_str().unwrap().into())];
    let notification = async || {
        let mut message = [0; 300];
        let length = within(socket.recv(&mut message)).await.unwrap();
        String::from_utf8(message[..length].to_vec()).unwrap()
    };
    server.spawn().ready().await;
    assert_eq!(notification().await.trim(), "READY=1");
    let lease = served(async || server.client.grant(120).await).await.unwrap();
    server.signal("KILL").await;

    server.arguments.push("--force-new-cluster".to_owned());
    let warning = server.spawn().logged(WAITS).await;
    assert!(warning.contains("in 122s") && warning.contains("--lock-ttl"), "{warning}");
    let mut left = 122;
    // The time waited is stored every 5 s.
    while left > 115 {
        let message = notification().await;
        left = message.split(' ').find_map(|word| word.parse().ok()).unwrap();
        assert!(message.starts_with("STATUS=waiting until the holders"), "{message}");
        assert!(message.contains("\nEXTEND_TIMEOUT_USEC=90000000"), "{message}");
    }
    assert_eq!(server.http("GET /livez", "").await.0, 200);
    for request in ["GET /health", "GET /readyz?verbose"] {
        let (status, body) = server.http(request, "").await;
        assert!(status == 503 && body.contains(" s left"), "{body}");
    }
    assert!(server.client.status().await.errors.iter().any(|it| it.contains(" s left")));
    server.signal("TERM").await;

    // A restart goes on with the wait, and another force begins it again.
    server.arguments.pop();
    assert!(!server.spawn().logged(WAITS).await.contains("in 122s"));
    server.logged("member started").await;
    server.signal("KILL").await;
    server.arguments.push("--force-new-cluster".to_owned());
    assert!(server.spawn().logged(WAITS).await.contains("in 122s"));
    server.logged("member started").await;
    server.signal("KILL").await;

    server.variables.clear();
    *server.arguments.last_mut().unwrap() = "--lock-ttl=0".to_owned();
    server.spawn().ready().await;
    assert_eq!(served(async || server.client.renew(lease).await).await.unwrap(), 0);
    let lease = served(async || server.client.grant(120).await).await.unwrap();
    server.signal("KILL").await;
    server.arguments.pop();
    server.spawn().ready().await;
    assert_eq!(server.times_logged(WAITS), 0);
    assert!(is_renewed(served(async || server.client.renew(lease).await).await.unwrap(), 120));
}

#[tokio::test]
async fn wait_covers_a_long_session_with_a_lock() {
    let native = [free_address()];
    let flags = format!("--listen-native-url http://{}", native[0]);
    let mut server = member(1, &[free_address()], &flags);
    server.spawn().ready().await;
    let grant = async |ttl| served(async || server.client.grant(ttl).await).await.unwrap();
    let plain = grant(86_400).await;
    put(&server, "services/7", "", plain).await;
    // Returns the wait of a backup that is restored now, and whether its log names the lease.
    let wait = async |lease: i64| {
        put(&server, "barrier", "", 0).await;
        let backup = file(&server, &format!("backup-{lease}"));
        let peer = server.arguments.iter().find_map(|it| it.strip_prefix("1=http://")).unwrap();
        let admin = Admin::new(&Security::None, "leases", MemberId(1), peer);
        eventually(async || admin.backup(&backup).await.is_ok()).await;
        let mut copy = restored(&backup, member(1, &[free_address()], ""));
        copy.variables.clear();
        let warning = copy.spawn().logged(WAITS).await;
        let time =
            warning.split_once("serves in ").unwrap().1.split(' ').next().unwrap().to_owned();
        (time, copy.times_logged(&format!("lease {lease} (in hexadecimal {lease:x})")) == 1)
    };
    assert_eq!(wait(plain).await, ("62s".to_owned(), false));

    let locker = grant(600).await;
    let body = json!({ "name": "YQ==", "lease": locker }).to_string();
    eventually(async || server.post("lock/lock", &body).await.0 == 200).await;
    assert_eq!(wait(locker).await, ("602s".to_owned(), true));

    let candidate = grant(700).await;
    let body = json!({ "name": "Yg==", "lease": candidate, "value": "Yg==" }).to_string();
    eventually(async || server.post("election/campaign", &body).await.0 == 200).await;
    assert_eq!(wait(candidate).await, ("702s".to_owned(), true));

    let holder = session(&native, Ttl::from_secs(800)).await;
    let _guard = lock(&holder).await.unwrap();
    assert_eq!(wait(holder.0.lease().get()).await, ("802s".to_owned(), true));
}

#[tokio::test]
async fn first_boot_names_the_absent_founder() {
    let peers = [free_address(), free_address()];
    let mut server = member(1, &peers, "");
    server.spawn().logged("member started").await;
    let absent = format!("the founders 2={},", peers[1]);
    eventually(async || server.http("GET /health", "").await.1.contains(&absent)).await;
    assert!(server.client.status().await.errors.iter().any(|it| it.contains(&absent)));
}

/// The forced member has served and is down, while the old two boot and grant a lock.
#[tokio::test]
async fn forced_member_waits_again_after_standing_back() {
    let [peers, native] = [(); 2].map(|()| [(); 3].map(|()| free_address()));
    let flags = |id: usize| format!("--listen-native-url http://{}", native[id - 1]);
    let mut old = [1, 2, 3].map(|id| member(id, &peers, &flags(id)));
    start_all(&mut old).await;
    put(&old[0], "a", "", 0).await;
    kill_all(&mut old).await;
    let forced = member(1, &peers[..1], &format!("{} --force-new-cluster", flags(1)));
    let mut forced = copied(&old[0], forced);
    forced.spawn().ready().await;
    put(&forced, "b", "", 0).await;
    forced.signal("KILL").await;

    start_all(&mut old[1..]).await;
    let attempt = async || lock(&session(&native[1..], Ttl::from_secs(10)).await).await.ok();
    let (lost, _) = timing::eventually("a lock", attempt).await;
    *forced.arguments.last_mut().unwrap() = "--lock-ttl=10s".to_owned();
    forced.spawn().logged("member started").await;
    eventually(async || forced.http("GET /health", "").await.1.contains("both run")).await;
    kill_all(&mut old[1..]).await;
    // The cause of the wait outlasts the process that has met the old cluster.
    forced.signal("TERM").await;
    forced.spawn().logged(WAITS).await;
    let (contender, _) = lock(&session(&native[..1], DAY).await).await.unwrap();
    assert!(contender.is_valid() && !lost.is_valid());
}
