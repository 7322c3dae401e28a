//! A member refuses to serve, and the operator does what its message says.

use std::path::{Path, PathBuf};

use lessor::backend::RedbBackend;
use lessor::redb::{Database, ReadableTable as _};
use lessor::{LogIndex, MemberId};
use lessor_raft::internal::{Advice, Diagnosis, Recovery};
use lessor_raft::{BarCause, Config, OpenError, RaftError};

use crate::bystanders::{addresses, assert_serve, copied, production, restored, start_all};
use crate::cluster::{assert_revisions_rise, member, put};
use crate::pasts::{add, admin, forced};
use crate::process::{Server, eventually, served};
use crate::recovery::{STORE, file};
use crate::released::unpack;

fn diagnose_bar(store: &Path) -> Diagnosis {
    let (_, log) = Recovery::new(LogIndex(0)).inspect(store).unwrap();
    Diagnosis::from(&RaftError::Barred(log.unwrap().bar.unwrap()))
}

/// Starts a member that must exit with a barred store. Returns its message, and the advice for that bar.
async fn refusal(server: &mut Server) -> (String, Vec<Advice>) {
    assert_eq!(server.spawn().exit().await.code(), Some(1));
    let bar = diagnose_bar(&file(server, STORE));
    // The engine logs its error too, but only the server's message names the store.
    let message = server.logged(&format!("/{STORE}'")).await;
    assert!(message.contains(bar.condition()), "{message}");
    (message, bar.advice())
}

const SUPERSEDED: [Advice; 4] =
    [Advice::Rejoin, Advice::ReadCopy, Advice::ForceNewest, Advice::ResumeAfterRehearsal];

/// The store that this `lessor-raft` command of a message names.
fn store_in<'a>(message: &'a str, command: &str) -> &'a str {
    let (_, rest) = message.split_once(&format!("`lessor-raft {command} '")).expect(message);
    rest.split_once("'`").expect(message).0
}

fn start_empty(id: usize, peers: &[String]) -> Server {
    let mut server = member(id, peers, "--initial-cluster-state existing");
    server.spawn();
    server
}

/// A cluster after a rolling restart, which has 43 keys.
struct Upgraded {
    servers: Vec<Server>,
    peers: Vec<String>,
    /// Each member's directory from just before its restart. The last has 42 keys.
    copies: Vec<Server>,
    /// It has 20 keys.
    backup: PathBuf,
}

async fn upgraded() -> Upgraded {
    let (mut servers, peers, backup) = production().await;
    let mut copies = Vec::new();
    for (at, keys) in (0..3).zip(40..) {
        assert_serve(&servers, keys).await;
        servers[at].signal("TERM").await;
        copies.push(copied(&servers[at], member(at + 1, &peers, "")));
        servers[at].spawn().ready().await;
        // A peer that follows this member has saved its restart.
        eventually(async || admin(&peers[at]).promote().await.is_ok()).await;
        put(&servers[at], &format!("ac{at}"), "", 0).await;
    }
    Upgraded { servers, peers, copies, backup }
}

#[tokio::test]
async fn upgrade_is_rolled_back_from_copies() {
    let Upgraded { mut servers, peers, mut copies, backup } = upgraded().await;
    for server in &mut servers {
        server.signal("KILL").await;
    }
    copies[1].spawn();
    copies[2].spawn();
    // The second start finds the bar.
    for _ in 0..2 {
        let (message, advice) = refusal(&mut copies[0]).await;
        assert!(advice.contains(&Advice::ForceNewest) && advice.contains(&Advice::Restore));
        for command in ["`--force-new-cluster`", "`lessor-raft restore "] {
            assert!(message.contains(command), "{message}");
        }
        assert!(!message.contains("lessor-raft leave"), "{message}");
    }
    for copy in &mut copies[1..] {
        copy.signal("KILL").await;
    }

    let inspect = |copy| Recovery::new(LogIndex(0)).inspect(&file(copy, STORE)).unwrap();
    let ends = Vec::from_iter(copies.iter().map(|copy| inspect(copy).1.unwrap().last));
    assert!(ends[2] > ends[0].max(ends[1]), "{ends:?}");
    let alone = format!("--name 3 --data-dir . --initial-cluster 3=http://{}", peers[2]);
    copies[2].respawn(&format!("{alone} --force-new-cluster")).ready().await;
    for at in 0..2 {
        copies[at] = start_empty(at + 1, &peers);
        add(&peers[2], &mut copies[at], &peers[at]).await;
    }
    assert_serve(&copies, 42).await;

    for copy in &mut copies {
        copy.signal("KILL").await;
    }
    let mut from_backup = [1, 2, 3].map(|id| restored(&backup, member(id, &peers, "")));
    start_all(&mut from_backup).await;
    assert_serve(&from_backup, 20).await;
}

#[tokio::test]
async fn one_old_copy_is_refused_and_replaced() {
    let Upgraded { mut servers, peers, mut copies, .. } = upgraded().await;
    servers[0].signal("KILL").await;
    let (_, advice) = refusal(&mut copies[0]).await;
    assert_eq!(advice[0], Advice::Replace);
    assert_eq!(copies[0].times_logged("ready to serve"), 0);
    assert_serve(&servers[1..], 43).await;

    let leader = admin(&peers[1]);
    eventually(async || leader.promote().await.is_ok() && leader.remove(MemberId(1)).await.is_ok())
        .await;
    servers[0] = start_empty(1, &peers);
    add(&peers[1], &mut servers[0], &peers[0]).await;
    assert_serve(&servers, 43).await;
}

#[tokio::test]
async fn member_restored_alone_resumes_once_the_others_are_emptied() {
    let (mut servers, peers, backup) = production().await;
    servers[0].signal("KILL").await;
    servers[0] = restored(&backup, member(1, &peers[..1], ""));
    refusal(&mut servers[0]).await;
    assert_serve(&servers[1..], 40).await;
    for server in &mut servers[1..] {
        server.signal("KILL").await;
    }
    servers.truncate(1);
    servers.extend([2, 3].map(|id| start_empty(id, &peers)));

    let (message, advice) = refusal(&mut servers[0]).await;
    assert_eq!(advice, [Advice::Replace, Advice::ReadCopy, Advice::Resume]);
    assert!(message.contains("emptied"), "{message}");
    assert!(lessor_raft::resume(store_in(&message, "resume")).unwrap());
    servers[0].spawn().ready().await;
    for (server, address) in servers.iter_mut().zip(&peers).skip(1) {
        add(&peers[0], server, address).await;
    }
    assert_serve(&servers, 20).await;
}

#[tokio::test]
async fn mistaken_force_is_undone_by_another() {
    let (mut old, peers, mut mistake) = forced().await;
    let last = served(async || mistake.client.put("lock", "", 0).await).await.unwrap();
    old[1].spawn();
    assert_eq!(refusal(&mut old[0]).await.1, SUPERSEDED);
    old[1].exit().await;
    mistake.signal("KILL").await;

    let refused = lessor_raft::resume(file(&old[0], STORE)).unwrap_err().to_string();
    assert!(refused.contains("--force-new-cluster"), "{refused}");
    let end =
        |server| Recovery::new(LogIndex(0)).inspect(&file(server, STORE)).unwrap().1.unwrap().last;
    let at = usize::from(end(&old[1]) > end(&old[0]));
    let alone =
        format!("--name {0} --data-dir . --initial-cluster {0}=http://{1}", at + 2, peers[at + 1]);
    old[at].respawn(&format!("{alone} --force-new-cluster")).ready().await;
    assert_revisions_rise(&old[at], last.header.unwrap().revision).await;
    assert_serve(&old[at..=at], 40).await;
}

#[tokio::test]
async fn stores_that_releases_have_barred() {
    for release in ["3c44aca", "5fea8c3", "d512dda", "c090396", "9d770a2"] {
        let peers = addresses();
        let mut server = member(2, &peers, "");
        unpack(&format!("{release}/barred/lessor.redb.gz"), &file(&server, STORE));
        let (message, advice) = refusal(&mut server).await;
        assert_eq!(advice, SUPERSEDED, "{release}");
        assert!(message.contains("keep this member's files"), "{message}");

        // A program that embeds the library gets the command too.
        let config = Config::new(MemberId(2), file(&server, STORE), (1..).map(MemberId).zip(peers));
        let refused = lessor_raft::open(config).await.unwrap_err();
        let OpenError::Log { error, .. } = &refused else { panic!("{refused}") };
        let Some(RaftError::Barred(bar)) = error.downcast_ref() else { panic!("{error}") };
        assert_eq!(bar.cause, BarCause::Superseded);
        let message = refused.to_string();
        let store = store_in(&message, "resume --after-rehearsal");
        assert!(lessor_raft::resume_after_rehearsal(store).unwrap());
    }
}

/// The text of the fixture's bar gives the same advice as its code. Once the text is reworded, only the code can.
#[test]
fn released_bar_code_decides_advice() {
    let directory = tempfile::tempdir().unwrap();
    let store = directory.path().join(STORE);
    unpack("c090396/barred/lessor.redb.gz", &store);
    let database = Database::open(&store).unwrap();
    let write = database.begin_write().unwrap();
    // The code has a copy of the text, and counts only while the two are equal.
    for key in ["refused", "bar"] {
        let mut metadata = write.open_table(RedbBackend::LOG).unwrap();
        let mut row = metadata.get(key).unwrap().unwrap().value().to_vec();
        let word = b"recovered";
        while let Some(start) = row.windows(word.len()).position(|bytes| bytes == word) {
            row[start..][..word.len()].copy_from_slice(b"different");
        }
        metadata.insert(key, &*row).unwrap();
    }
    write.commit().unwrap();
    drop(database);

    let bar = diagnose_bar(&store);
    assert_eq!(bar.advice(), SUPERSEDED);
    assert_eq!(
        bar.condition(),
        "member 1 has replaced this member's group by a different one, which lacks any write that only the old group has"
    );
}
