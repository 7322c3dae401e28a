//! A smoke test of what simulation cannot cover: a store and an engine on real files, threads and
//! clocks.
#![expect(
    clippy::disallowed_methods,
    reason = "it is about the system, and no replay depends on it"
)]

use std::error::Error;
use std::fs;
use std::future::poll_fn;
use std::io::ErrorKind;
use std::path::Path;
use std::pin::Pin;
use std::time::{Duration, Instant};

use futures_core::Stream as _;
use lessor::backend::{Backend, BackendError, RedbBackend};
use lessor::driver::FlightRecorder;
use lessor::recording::{Reader, Record};
use lessor::{Config, LeaseId, MemberInput, Request};

use crate::env::creation::grant;
use crate::judge::oracle::is_whole_recording;

mod cluster;

type Failure = Box<dyn Error + Send + Sync>;
type Done = Result<(), Failure>;

#[test]
fn real_files_threads_and_clocks() -> Done {
    let directory = tempfile::tempdir()?;
    check_store(directory.path())?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(run_engines(directory.path()))?;
    runtime.block_on(cluster::run_member(directory.path()))?;
    // Dropping the runtime also drops its tasks, which own the recorder.
    drop(runtime);
    let files = FlightRecorder::files(directory.path().join(FLIGHT))?;
    ensure(files.len() == 2, "two engines that were recorded leave another number of recordings")?;
    for file in files {
        ensure(is_whole_recording(&fs::read(file)?), "an engine's recording is incomplete")?;
    }
    Ok(())
}

/// Creates and opens a store, and replaces its file while it is open.
fn check_store(directory: &Path) -> Done {
    let path = directory.join("leases.redb");
    let copy = directory.join("copy");
    let [first, second] = [1, 2].map(|id| LeaseId::new(id).expect("it is not zero"));
    let refused = RedbBackend::open(directory.join("none/leases.redb")).map(drop);
    ensure(has_kind(refused, ErrorKind::NotFound), "a missing directory is not reported as such")?;
    let left_over = directory.join("leases.redb.new.1.0");
    fs::write(&left_over, "")?;
    let mut store = RedbBackend::open(&path)?;
    ensure(!left_over.exists(), "the leftovers of an interrupted creation are not removed")?;
    let again = RedbBackend::open(&path);
    ensure(
        matches!(again, Err(BackendError::Locked { .. })),
        "a store can be opened twice at once",
    )?;
    let next = grant(&mut store, first)?;
    store.commit(next)?;
    fs::copy(&path, &copy)?;
    let next = grant(&mut store, second)?;
    fs::rename(&copy, &path)?;
    let refused = store.commit(next);
    ensure(
        matches!(refused, Err(BackendError::Replaced { .. })),
        "a replaced store accepts a commit",
    )?;
    drop(store);
    let mut store = RedbBackend::open(&path)?;
    ensure(store.load()?.snapshot.leases.len() == 1, "what was committed is not in the store")?;
    let next = grant(&mut store, second)?;
    fs::remove_file(&path)?;
    let refused = store.commit(next);
    ensure(
        matches!(refused, Err(BackendError::Replaced { .. })),
        "a removed store takes a commit",
    )?;
    let refused = RedbBackend::open(directory).map(drop);
    ensure(has_kind(refused, ErrorKind::IsADirectory), "a directory is accepted as a store")
}

fn has_kind(result: Result<(), BackendError>, kind: ErrorKind) -> bool {
    matches!(result, Err(BackendError::Io { error, .. }) if error.kind() == kind)
}

/// Grants two leases. One expires, and the other survives a restart.
async fn run_engines(directory: &Path) -> Done {
    let path = directory.join("engine.redb");
    let config = Config::default().with_min_ttl(SHORT);
    let record = async || {
        let recorder = FlightRecorder::create(directory.join(FLIGHT))?;
        let store = RedbBackend::open(&path)?;
        lessor::open_observed(store, config.clone(), recorder).await.map_err(Failure::from)
    };
    let leases = record().await?;
    let mut expired = leases.expired().await?;
    let kept = leases.grant(None, LONG).await?.id;
    leases.attach(kept, ["key"]).await?;
    let began = Instant::now();
    let lost = leases.grant(None, SHORT).await?.id;
    let batch = poll_fn(|cx| Pin::new(&mut expired).poll_next(cx)).await;
    let has_lost = batch.is_some_and(|batch| batch.is_ok_and(|batch| batch.leases == [lost]));
    ensure(has_lost && began.elapsed() >= SHORT, "a lease does not expire when it has to")?;
    let refused = leases.renew(lost).await.map_err(|error| error.refusal());
    ensure(
        refused == Err(Some(lessor::Error::LeaseNotFound)),
        "a lease that has expired is renewed",
    )?;
    let left = leases.time_to_live(kept).await?;
    ensure(left > LONG / 2 && left <= LONG, "a lease has another time to live than it was given")?;
    drop(leases.keep_alive(kept).await?);
    // An idle engine's records must reach the file.
    while !has_record_of(directory, kept) {
        tokio::time::sleep(SHORT).await;
    }
    leases.stop().await?;
    record().await?.stop().await?;
    let leases = lessor::open(&path, config).await?;
    ensure(leases.lease_of("key").await? == Some(kept), "a lease is gone after a restart")?;
    let new = leases.grant(None, LONG).await?.id;
    ensure(new != kept && new != lost, "an id comes again after a restart")?;
    Ok(leases.stop().await?)
}

/// Whether a recording on the disk has a renew of this lease.
fn has_record_of(directory: &Path, id: LeaseId) -> bool {
    let is_renew = |record: Record| {
        matches!(record, Record::Input { input: MemberInput::Request { request, .. }, .. }
            if request == Request::Renew { id })
    };
    let files = FlightRecorder::files(directory.join(FLIGHT)).into_iter().flatten();
    let mut files = files.filter_map(|file| fs::read(file).ok());
    files.any(|file| Reader::new(&file).is_ok_and(|mut records| records.any(is_renew)))
}

fn ensure(holds: bool, otherwise: &str) -> Done {
    if holds { Ok(()) } else { Err(otherwise.into()) }
}

const FLIGHT: &str = "flight";
const SHORT: Duration = Duration::from_millis(20);
const LONG: Duration = Duration::from_secs(600);
