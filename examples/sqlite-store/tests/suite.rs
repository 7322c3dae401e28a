//! The store under lessor's suite, and after a restore.

use lessor::backend::{BackendError, announce_recovery};
use lessor::driver::{Driver, LocalLog, TokioRuntime};
use lessor::testing::{BackendSuite, HostValues};
use lessor::{Config, Error, HostCommand, LeaseId, LogIndex, Ttl};
use sqlite_store::SqliteStore;

struct Values;

impl HostValues<SqliteStore> for Values {
    fn put(&self, key: &str, value: &str, lease: Option<LeaseId>) -> HostCommand {
        HostCommand { lease, items: vec![key.into()], payload: value.into() }
    }

    fn reply(&self, _: LogIndex, replaced: Option<&str>) -> Vec<u8> {
        replaced.unwrap_or_default().into()
    }

    fn get(&self, store: &mut SqliteStore, key: &str) -> Result<Option<String>, BackendError> {
        let value = store.get(key.as_bytes()).map_err(BackendError::other)?;
        value.map(String::from_utf8).transpose().map_err(BackendError::other)
    }
}

#[test]
fn store_keeps_its_contract() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("leases.sqlite");
    BackendSuite::new(|| SqliteStore::open(&path)).values(Values).run(1).unwrap();
}

#[test]
fn store_survives_power_cuts() {
    lessor_test::check_backend(|directory| SqliteStore::open(&directory.join("leases.sqlite")))
        .unwrap();
}

/// The copy lacks a client's lock, whose token is the highest so far.
#[tokio::test(start_paused = true)]
async fn restored_copy_has_one_holder() {
    let directory = tempfile::tempdir().unwrap();
    let [path, copy] = ["leases", "copy"].map(|name| directory.path().join(name));
    let start = async |path| {
        let store = SqliteStore::open(path).unwrap();
        let config = Config::default();
        let opened = Driver::open(&config, TokioRuntime::new(), store, LocalLog::new()).await;
        let (leases, driver) = opened.unwrap();
        tokio::spawn(driver.run());
        leases
    };
    let ttl = Ttl::from_secs(60);
    let leases = start(&path).await;
    let holder = leases.grant(None, ttl).await.unwrap().id;
    leases.stop().await.unwrap();
    std::fs::copy(&path, &copy).unwrap();
    let leases = start(&path).await;
    let lost = leases.claim(holder, ["lock"]).await.unwrap();
    leases.stop().await.unwrap();

    announce_recovery(&mut SqliteStore::open(&copy).unwrap()).unwrap();
    let started = tokio::time::Instant::now();
    let leases = start(&copy).await;
    assert!(started.elapsed() > ttl.into());
    let contender = leases.grant(None, ttl).await.unwrap().id;
    assert!(leases.claim(contender, ["lock"]).await.unwrap() > lost);
    assert_eq!(leases.renew(holder).await.unwrap_err().refusal(), Some(Error::LeaseNotFound));
}
