//! A member on `RaftLog::open` and `Driver::open`, after a recovery.

use std::path::Path;
use std::time::Duration;

use lessor::backend::RedbBackend;
use lessor::driver::{Driver, DriverError, Handle, TokioRuntime};
use lessor::{Config, Error, LeaseId, LogIndex, MemberId};
use lessor_raft::{RaftLog, Settings, Transport};
use tokio::time::{Instant, sleep, timeout};

const SECOND: Duration = Duration::from_secs(1);

struct NoPeers;

impl Transport for NoPeers {
    fn send(&mut self, _: MemberId, _: Vec<u8>) {}

    async fn recv(&mut self) -> (MemberId, Vec<u8>) {
        std::future::pending().await
    }
}

async fn open(path: &Path, founders: u64) -> Result<Handle, DriverError> {
    let store = RedbBackend::open(path).unwrap().synced_by_host();
    let founders = (1..=founders).map(MemberId).collect();
    let member = MemberId(1);
    let settings = Settings { member, founders, group: 1, election_ticks: 10, keep: 20, seed: 1 };
    let log = RaftLog::open(TokioRuntime::new(), NoPeers, store.database(), settings, SECOND / 10);
    let (leases, driver) =
        Driver::open(&Config::default(), TokioRuntime::new(), store, log.unwrap()).await?;
    tokio::spawn(driver.run());
    Ok(leases)
}

/// Returns a new lease, and how many seconds the member took to grant it.
#[expect(clippy::disallowed_methods, reason = "the test measures the member's wait")]
async fn grant(leases: &Handle) -> (LeaseId, u64) {
    let started = Instant::now();
    loop {
        match leases.grant(None, 3_600 * SECOND).await {
            Ok(granted) => return (granted.id, started.elapsed().as_secs()),
            Err(_) => sleep(SECOND / 10).await,
        }
    }
}

async fn stopped_member(path: &Path) -> LeaseId {
    let leases = open(path, 1).await.unwrap();
    let (id, waited) = grant(&leases).await;
    assert!(waited < 5);
    leases.stop().await.unwrap();
    id
}

#[tokio::test(start_paused = true)]
async fn recovered_member_waits_once_and_retires() {
    for is_restored in [false, true] {
        let directory = tempfile::tempdir().unwrap();
        let [old, new] = ["old", "new"].map(|name| directory.path().join(name));
        let retired = stopped_member(&old).await;
        let path = if is_restored {
            lessor_raft::restore(&old, &new, LogIndex(1 << 40), |store| store).unwrap();
            new
        } else {
            lessor_raft::leave_group(&old, |store| store).unwrap();
            old
        };

        // A supervisor ends the first start after 41 s, of which 40 s are saved.
        let leases = open(&path, 1).await.unwrap();
        timeout(41 * SECOND, grant(&leases)).await.unwrap_err();
        leases.stop().await.unwrap();
        let leases = open(&path, 1).await.unwrap();
        let (new, waited) = grant(&leases).await;
        assert!((22..25).contains(&waited), "{waited}");
        leases.stop().await.unwrap();

        let leases = open(&path, 1).await.unwrap();
        assert!(grant(&leases).await.1 < 3);
        assert_eq!(leases.renew(retired).await.unwrap_err().refusal(), Some(Error::LeaseNotFound));
        leases.renew(new).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn failed_start_keeps_the_announcement() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("store");
    stopped_member(&path).await;
    lessor_raft::leave_group(&path, |store| store).unwrap();
    open(&path, 3).await.unwrap_err();
    timeout(61 * SECOND, lessor::open(&path, Config::default())).await.unwrap_err();
}
