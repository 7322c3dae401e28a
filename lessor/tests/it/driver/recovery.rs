//! `lessor::open` on a copy that was put back, and on a store that was recovered from a cluster.

use std::fs::{self, File};
use std::path::Path;
use std::time::Duration;

use flate2::read::GzDecoder;
use lessor::backend::{Backend as _, RedbBackend};
use lessor::driver::{CallError, Handle};
use lessor::{Config, Error, Item, LeaseId, LogIndex, RequestId, Transaction};
use redb::{ReadableDatabase as _, TableDefinition};
use tokio::time::{Instant, sleep};

const SECOND: Duration = Duration::from_secs(1);
const DAY: Duration = Duration::from_secs(86_400);

async fn open(path: &Path) -> Handle {
    lessor::open(path, Config::default()).await.unwrap()
}

/// Opens the store, and returns the fencing token of a claim.
async fn token(path: &Path) -> LogIndex {
    let leases = open(path).await;
    let id = leases.grant(None, DAY).await.unwrap().id;
    let token = leases.claim(id, [id.to_string()]).await.unwrap();
    leases.stop().await.unwrap();
    token
}

/// Does what `lessor-raft leave` does to the store of one of several members.
fn mark_recovered(path: &Path) {
    let mut store = RedbBackend::open(path).unwrap();
    let applied = store.load().unwrap().applied;
    let write = store.database().begin_write().unwrap();
    RedbBackend::mark_recovered(&write, applied).unwrap();
    write.commit().unwrap();
}

fn format_of(path: &Path) -> u64 {
    let database = RedbBackend::open(path).unwrap().database();
    let meta =
        database.begin_read().unwrap().open_table(TableDefinition::<&str, u64>::new("lessor.meta"));
    meta.unwrap().get("format").unwrap().unwrap().value()
}

fn refusal<T>(result: Result<T, CallError>) -> Option<Error> {
    result.err()?.refusal()
}

#[tokio::test]
async fn tokens_rise_when_a_copy_is_put_back() {
    let directory = tempfile::tempdir().unwrap();
    let [path, copy] = ["store", "copy"].map(|name| directory.path().join(name));
    token(&path).await;
    fs::copy(&path, &copy).unwrap();
    token(&path).await;
    let last = token(&path).await;
    fs::copy(&copy, &path).unwrap();
    assert!(token(&path).await > last);
}

#[tokio::test]
async fn tokens_rise_if_the_clock_is_behind() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("store");
    let mut store = RedbBackend::open(&path).unwrap();
    let stored = store.load().unwrap();
    let applied = LogIndex(1 << 60);
    let changes = Vec::new();
    let skip = Transaction {
        after: stored.applied,
        applied,
        digest: stored.digest,
        reset: false,
        changes,
    };
    store.commit(skip).unwrap();
    drop(store);
    assert!(token(&path).await > applied);
}

#[tokio::test(start_paused = true)]
async fn recovered_store_waits_once_and_retires_its_leases() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("store");
    let leases = open(&path).await;
    let session = leases.grant(None, 90 * SECOND).await.unwrap().id;
    leases.claim(session, ["released"]).await.unwrap();
    let chosen = leases.grant(LeaseId::new(7), DAY).await.unwrap().id;
    leases.attach(chosen, ["key"]).await.unwrap();
    let once = leases.grant_once(RequestId(1), DAY).await.unwrap().id;
    let revoked = leases.grant(None, DAY).await.unwrap().id;
    leases.stop().await.unwrap();
    assert_eq!(format_of(&path), 1);
    mark_recovered(&path);

    for wait in [92, 0] {
        #[expect(clippy::disallowed_methods, reason = "the test measures the engine's wait")]
        let started = Instant::now();
        let leases = open(&path).await;
        assert_eq!(started.elapsed().as_secs(), wait);
        for id in [session, chosen, once, revoked] {
            assert_eq!(refusal(leases.renew(id).await), Some(Error::LeaseNotFound));
        }
        leases.stop().await.unwrap();
    }
    assert_eq!(format_of(&path), 2);

    let leases = open(&path).await;
    let found = leases.lookup(chosen).await.unwrap().unwrap();
    assert_eq!((found.record.remaining, found.items), (None, vec![Item::from("key")]));
    leases.revoke(revoked).await.unwrap();
    leases.grant(Some(chosen), DAY).await.unwrap();
    assert_eq!(refusal(leases.grant(Some(chosen), DAY).await), Some(Error::LeaseExists));
    assert_eq!(leases.lease_of("key").await.unwrap(), None);
    assert_eq!(leases.grant_once(RequestId(1), DAY).await.unwrap().id, once);
    for id in [chosen, once] {
        leases.renew(id).await.unwrap();
    }
    for (secs, holder) in [(90, Some(session)), (2, None)] {
        sleep(secs * SECOND).await;
        assert_eq!(leases.lease_of("released").await.unwrap(), holder);
    }
}

/// The fixture is the store of a143d00, after `mark_recovered` and one `open`.
#[tokio::test]
async fn open_format_2_store() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("store");
    let fixture = &include_bytes!("../../fixtures/store-2.redb.gz")[..];
    std::io::copy(&mut GzDecoder::new(fixture), &mut File::create(&path).unwrap()).unwrap();
    assert_eq!(format_of(&path), 2);
    let leases = open(&path).await;
    for (id, secs, key) in [(-2, 600, &b"lock\xff"[..]), (1, 3_600, b"a")] {
        let id = LeaseId::new(id).unwrap();
        let found = leases.lookup(id).await.unwrap().unwrap();
        assert_eq!(
            (found.record.ttl.as_duration(), found.items),
            (secs * SECOND, vec![key.into()])
        );
        assert_eq!(refusal(leases.renew(id).await), Some(Error::LeaseNotFound));
    }
}
