//! What a member does with lost or damaged files, and after the loss of its majority.

use std::fs;
use std::path::PathBuf;
use std::time::{Duration, SystemTime};

use lessor::concurrency::{Mutex, Session};
use lessor::driver::{Handle, WatchEvent};
use lessor::{LogIndex, MemberId, Ttl};
use lessor_raft::{Admin, Security, connect};
use test_support::ports::free_address;
use test_support::timing;

use crate::bystanders::copied;
use crate::cluster::{member, put, three};
use crate::process::{Server, eventually, served, within};

pub(crate) const STORE: &str = "lessor.redb";
pub(crate) const JOURNAL: &str = "lessor.redb.journal";
const DAY: Ttl = Ttl::from_secs(86_400);

pub(crate) fn file(server: &Server, name: &str) -> PathBuf {
    server.directory.path().join(name)
}

fn admin(address: &str) -> Admin {
    Admin::new(&Security::None, "leases", MemberId(1), address)
}

pub(crate) async fn put_keys(server: &Server, prefix: &str) {
    for key in 0..20 {
        put(server, &format!("{prefix}{key}"), "", 0).await;
    }
}

async fn only_member() -> Server {
    let server = Server::start("--data-dir .").await;
    put_keys(&server, "a").await;
    server
}

async fn force_new_cluster(server: &mut Server) {
    let list = format!("--initial-cluster 1=http://{}", free_address());
    server.respawn(&format!("--name 1 --data-dir . --force-new-cluster {list}")).ready().await;
}

/// Release 0.1.3 could adopt a corrupt ID in a recovery. A store under another name's ID stands for such a store.
#[tokio::test]
async fn corrupt_member_id_opens_only_if_adopted() {
    let mut server = only_member().await;
    let id = server.client.status().await.header.unwrap().member_id;
    server.signal("KILL").await;
    let flags = format!("--name b --data-dir . --initial-cluster b=http://{}", free_address());
    fs::write(file(&server, "member-id"), format!("1 {} b\n", id + 1)).unwrap();
    server.respawn(&format!("{flags} --force-new-cluster")).logged("the file is corrupt").await;
    assert_eq!(server.exit().await.code(), Some(1));
    fs::write(file(&server, "member-id"), format!("1 {id} b\n")).unwrap();
    server.respawn(&flags).ready().await;
    assert_eq!(server.client.count("a").await, 20);

    // A damaged store is reported as such, and the file is not blamed.
    server.signal("KILL").await;
    fs::remove_file(file(&server, JOURNAL)).unwrap();
    let error = server.spawn().logged("ERROR").await;
    assert!(error.contains("--salvage") && !error.contains("member-id"), "{error}");
    assert_eq!(server.exit().await.code(), Some(1));
    server
        .respawn(&format!("{flags} --force-new-cluster --salvage"))
        .logged("delete ./member-id")
        .await;
    assert_eq!(server.exit().await.code(), Some(1));
    fs::remove_file(file(&server, "member-id")).unwrap();
    server.spawn().ready().await;
    assert_eq!(server.client.count("a").await, 20);
}

#[tokio::test]
async fn journal_without_store() {
    let mut server = only_member().await;
    server.signal("KILL").await;
    fs::rename(file(&server, STORE), file(&server, "away")).unwrap();
    server.spawn();
    let outcomes = ["put the store back", "ready to serve"];
    eventually(async || outcomes.iter().any(|text| server.times_logged(text) > 0)).await;
    assert!(!file(&server, STORE).exists(), "it has started empty");
    assert_eq!(server.exit().await.code(), Some(1));
    fs::rename(file(&server, "away"), file(&server, STORE)).unwrap();
    server.spawn().ready().await;
    assert_eq!(server.client.count("a").await, 20);
}

#[tokio::test]
async fn journal_damaged_behind_its_records() {
    let mut server = only_member().await;
    server.signal("KILL").await;
    let mut journal = fs::read(file(&server, JOURNAL)).unwrap();
    journal[3 << 20] ^= 1;
    journal.extend(b"extra");
    fs::write(file(&server, JOURNAL), journal).unwrap();
    server.spawn().ready().await;
    assert_eq!(server.client.count("a").await, 20);
}

#[tokio::test]
async fn journal_lost_while_running() {
    for lose in [fs::remove_file, |path| fs::write(path, vec![0; 4 << 20])] {
        let mut server = only_member().await;
        lose(file(&server, JOURNAL)).unwrap();
        put_keys(&server, "ab").await;
        server.signal("KILL").await;
        server.spawn().ready().await;
        assert_eq!(server.client.count("a").await, 40);
    }
}

#[tokio::test]
async fn idle_member_checkpoints() {
    let server = only_member().await;
    let mut copy = member(1, &[free_address()], "");
    let index = server.client.status().await.raft_index;
    let store = file(&copy, STORE);
    // The copy is what a crash would leave, without the journal.
    eventually(async || {
        server.send("STOP").await;
        fs::copy(file(&server, STORE), &store).unwrap();
        server.send("CONT").await;
        lessor_raft::salvage(&store, LogIndex(0), |store| store).is_ok_and(|it| it.kept.0 >= index)
    })
    .await;
    copy.spawn().ready().await;
    assert_eq!(copy.client.count("a").await, 20);
}

#[tokio::test]
async fn backup_without_leader() {
    let (mut servers, peers) = three("").await;
    put_keys(&servers[0], "a").await;
    assert_eq!(servers[0].client.count("a").await, 20);
    for server in &mut servers {
        server.signal("KILL").await;
    }
    let survivor = servers[0].spawn();
    let admin = admin(&peers[0]);
    eventually(async || admin.status().await.is_ok()).await;
    let backup = admin.backup(file(survivor, "backup")).await;
    survivor.signal("KILL").await;
    // The backup may succeed if an election has caused a checkpoint.
    if let Err(error) = backup {
        assert!(error.to_string().contains("--force-new-cluster"), "{error}");
    } else {
        let backup = file(survivor, "backup");
        let store = file(survivor, STORE);
        fs::remove_file(&store).unwrap();
        lessor_raft::restore(backup, store, LogIndex(0), |store| store).unwrap();
    }
    force_new_cluster(survivor).await;
    assert_eq!(survivor.client.count("a").await, 20);
}

async fn fencing_token(leases: &Handle) -> LogIndex {
    let session = timing::eventually("a session", async || Session::new(leases, DAY).await.ok());
    let session = session.await;
    let mutex = Mutex::new(&session, session.lease().to_string()).unwrap();
    within(mutex.lock()).await.unwrap().token()
}

#[tokio::test]
async fn native_client_across_lagging_survivor() {
    let [peers, native] = [(); 2].map(|()| [(); 3].map(|()| free_address()));
    let listen = |id: usize| format!("--listen-native-url http://{}", native[id - 1]);
    let mut servers = [1, 2, 3].map(|id| member(id, &peers, &listen(id)));
    servers.iter_mut().for_each(|server| _ = server.spawn());
    let [survivor, lost @ ..] = &mut servers;
    survivor.ready().await;
    survivor.signal("KILL").await;
    put_keys(&lost[0], "a").await;
    let leases = timing::eventually("a connection", async || connect(&native).await.ok()).await;
    let register = async || {
        let id = leases.grant(None, DAY).await.ok()?.id;
        leases.attach(id, ["web"]).await.ok().map(|_| id)
    };
    timing::eventually("an attach", register).await;
    let before = fencing_token(&leases).await;
    let mut watch = timing::eventually("a watch", async || leases.watch("web").await.ok()).await;
    let nobody = WatchEvent::Holders(Vec::new());
    assert_ne!(within(watch.recv()).await.unwrap(), nobody);

    for server in lost {
        server.signal("KILL").await;
    }
    let alone = format!("--name 1 --data-dir . --initial-cluster 1=http://{}", peers[0]);
    survivor.respawn(&format!("{alone} --force-new-cluster {}", listen(1))).ready().await;
    while within(watch.recv()).await.unwrap() != nobody {}
    let id = timing::eventually("an attach", register).await;
    let shown =
        [WatchEvent::Attached("web".into(), id), WatchEvent::Holders(vec![("web".into(), id)])];
    while !shown.contains(&within(watch.recv()).await.unwrap()) {}
    let after = fencing_token(&leases).await;
    println!("token {before} before, {after} after");
    assert!(after > before);
}

/// The number that a refusal suggests.
async fn suggestion(server: &mut Server, flag: &str) -> String {
    let error = server.spawn().logged("would repeat").await;
    assert!(error.contains("clock") && error.contains(flag), "{error}");
    assert_eq!(server.exit().await.code(), Some(1));
    format!("{flag}={}", error.split_once("such as ").unwrap().1.split(' ').next().unwrap())
}

async fn revision(server: &Server) -> i64 {
    served(async || server.client.put("z", "", 0).await).await.unwrap().header.unwrap().revision
}

/// A cluster is forced on a host whose clock is fast, and an older copy of it on one with the right time.
#[tokio::test]
async fn force_after_a_fast_clock() {
    for (ahead, is_refused) in [(Duration::from_secs(30), false), (DAY.into(), true)] {
        let native = [free_address()];
        let peers = [free_address()];
        let flags = format!("--listen-native-url http://{} --force-new-cluster", native[0]);
        let mut first = only_member().await;
        first.signal("TERM").await;
        let clock = (SystemTime::UNIX_EPOCH.elapsed().unwrap() + ahead).as_micros();
        let mut old = copied(&first, member(1, &peers, &format!("{flags} --min-index={clock}")));
        old.spawn().ready().await;
        old.signal("TERM").await;
        let mut new = copied(&old, member(1, &peers, &flags));
        old.arguments.truncate(old.arguments.len() - 2);
        old.spawn().ready().await;
        put_keys(&old, "b").await;
        let tokens = async |server: &Server| {
            let leases =
                timing::eventually("a connection", async || connect(&native).await.ok()).await;
            (fencing_token(&leases).await, revision(server).await)
        };
        let before = tokens(&old).await;
        old.signal("KILL").await;

        if is_refused {
            let flag = suggestion(&mut new, "--min-index").await;
            new.arguments.push(flag);
        }
        new.spawn().ready().await;
        let after = tokens(&new).await;
        assert!(after.0 > before.0 && after.1 > before.1, "{after:?} after {before:?}");
    }
}

#[tokio::test]
async fn force_after_a_raised_revision() {
    let mut first = only_member().await;
    first.signal("TERM").await;
    let forced = |flags| member(1, &[free_address()], &format!("--force-new-cluster {flags}"));
    let mut old = copied(&first, forced("--min-revision=90000000000000"));
    old.spawn().ready().await;
    let last = revision(&old).await;
    old.signal("TERM").await;
    let mut new = copied(&old, forced(""));
    let flag = suggestion(&mut new, "--min-revision").await;
    new.arguments.push(flag);
    new.spawn().ready().await;
    assert!(revision(&new).await > last + 1_000);
}

#[tokio::test]
async fn first_election_needs_all_founders() {
    // The warning comes after three election timeouts.
    let flags = "--heartbeat-interval 50 --election-timeout 500";
    let peers = [(); 3].map(|()| free_address());
    let mut servers = [1, 2, 3].map(|id| member(id, &peers, flags));
    servers[0].spawn();
    let warning = servers[1].spawn().logged("needs every founder").await;
    assert!(warning.contains(&format!("3={}", peers[2])), "{warning}");
    assert!(warning.contains("--require-all-founders"), "{warning}");
    assert_eq!(servers[1].times_logged("ready to serve"), 0);
    servers[2].spawn();
    for server in &mut servers {
        server.ready().await;
    }
    for server in &mut servers {
        server.signal("KILL").await;
    }
    servers[0].spawn();
    servers[1].spawn().ready().await;
}

#[tokio::test]
async fn majority_founds_on_request() {
    let peers = [(); 3].map(|()| free_address());
    let mut servers = [1, 2].map(|id| member(id, &peers, "--require-all-founders=false"));
    servers[0].spawn();
    servers[1].spawn().ready().await;
}

#[cfg(unix)]
#[tokio::test]
async fn new_files_are_private() {
    use std::os::unix::fs::PermissionsExt as _;

    let server = only_member().await;
    for name in [STORE, JOURNAL] {
        assert_eq!(file(&server, name).metadata().unwrap().permissions().mode() & 0o777, 0o600);
    }
}

#[tokio::test]
async fn restart_without_token() {
    let (mut servers, _) = three("--initial-cluster-token=west").await;
    servers[0].signal("KILL").await;
    servers[0].arguments.pop();
    servers[0].spawn().ready().await;
}

#[tokio::test]
async fn restored_member_starts_last() {
    let mut old = only_member().await;
    old.signal("TERM").await;
    let peers = Vec::from_iter((0..3).map(|_| free_address()));
    let mut others = [2, 3].map(|id| member(id, &peers, "--initial-cluster-state existing"));
    for other in &mut others {
        other.spawn().logged("waiting for one").await;
    }
    let mut restored = member(1, &peers[..1], "");
    let admin = admin(&peers[0]);
    lessor_raft::restore(file(&old, STORE), file(&restored, STORE), LogIndex(0), |store| store)
        .unwrap();
    restored.spawn().ready().await;
    for (other, id) in others.iter_mut().zip(2..) {
        other.logged("member started").await;
        eventually(async || admin.promote().await.is_ok() && admin.add(MemberId(id)).await.is_ok())
            .await;
        other.ready().await;
        assert_eq!(other.client.count("a").await, 20);
    }
}
