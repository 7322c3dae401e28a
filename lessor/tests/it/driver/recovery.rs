//! A copy that was put back, with and without an announcement, and a store that was recovered from a cluster.

use std::fs::{self, File};
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use flate2::read::GzDecoder;
use lessor::backend::{
    Backend, BackendError, MemoryBackend, RedbBackend, Stored, announce_recovery,
    announce_recovery_at, await_recovery,
};
use lessor::concurrency::{Election, Mutex as Lock, Session};
use lessor::driver::{CallError, Driver, DriverError, Handle, LocalLog, Runtime, TokioRuntime};
use lessor::{
    Command, Config, Digest, Entry, Error, Item, LeaseId, LogIndex, MemberInput, Output, Proposal,
    Replica, ReplicaError, RequestId, Role, Term, Transaction, Ttl,
};
use redb::{ReadableDatabase as _, TableDefinition};
use tokio::time::{Instant, sleep, timeout};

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

/// Does what `lessor-raft leave` does to the store of a member.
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
    assert_eq!(refusal(leases.grant(Some(chosen), DAY).await), Some(Error::LeaseExists));
    assert_eq!(refusal(leases.grant_once(RequestId(1), DAY).await), Some(Error::LeaseExists));
    leases.attach(chosen, ["more"]).await.unwrap();
    assert_eq!(leases.lookup(chosen).await.unwrap().unwrap().items.len(), 2);
    leases.revoke(revoked).await.unwrap();
    leases.grant(Some(revoked), DAY).await.unwrap();
    leases.renew(revoked).await.unwrap();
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

/// A store that outlives its engines, and has only the methods that a `Backend` must have.
#[derive(Clone, Default)]
struct Shared(Arc<Mutex<MemoryBackend>>);

impl Shared {
    fn copy(&self) -> Self {
        Self(Arc::new(Mutex::new(self.0.lock().unwrap().clone())))
    }
}

impl Backend for Shared {
    fn load(&mut self) -> Result<Stored, BackendError> {
        self.0.lock().unwrap().load()
    }

    fn commit(&mut self, transaction: Transaction) -> Result<(), BackendError> {
        self.0.lock().unwrap().commit(transaction)
    }
}

/// Tokio's runtime, with a time of day that stands still or is unknown.
#[derive(Clone)]
pub(super) struct SetClock(pub(super) TokioRuntime, pub(super) Option<u64>);

impl Runtime for SetClock {
    fn now(&self) -> lessor::Instant {
        self.0.now()
    }

    async fn sleep_until(&self, deadline: lessor::Instant) {
        self.0.sleep_until(deadline).await;
    }

    fn run_blocking<T, F>(&self, work: F) -> impl Future<Output = T> + Send + 'static
    where
        T: Send + 'static,
        F: FnOnce() -> T + Send + 'static,
    {
        self.0.run_blocking(work)
    }

    fn unix_micros(&self) -> Option<u64> {
        self.1
    }
}

async fn drive(runtime: impl Runtime, store: impl Backend) -> Handle {
    let opened = Driver::open(&Config::default(), runtime, store, LocalLog::new()).await;
    let (leases, driver) = opened.unwrap();
    tokio::spawn(driver.run());
    leases
}

/// The ID and the fencing token of the first grant after a start.
async fn first_grant(runtime: impl Runtime, store: &Shared) -> (LeaseId, LogIndex) {
    let leases = drive(runtime, store.clone()).await;
    let granted = leases.grant(None, DAY).await.unwrap();
    leases.stop().await.unwrap();
    (granted.id, granted.index)
}

#[tokio::test]
async fn unannounced_copy_on_local_log_repeats_no_id_or_token() {
    let store = Shared::default();
    first_grant(TokioRuntime::new(), &store).await;
    let copy = store.copy();
    let (lost_id, lost_token) = first_grant(TokioRuntime::new(), &store).await;
    let (id, token) = first_grant(TokioRuntime::new(), &copy).await;
    assert!(id != lost_id && token > lost_token, "{id} at {token}, {lost_id} at {lost_token}");
}

/// The copy has the salt of its original, and starts at the same index. So only the drawn salt keeps their IDs apart.
#[tokio::test]
async fn copy_repeats_no_id_although_the_clock_repeats() {
    let clock = || SetClock(TokioRuntime::new(), Some(1_800_000_000_000_000));
    let store = Shared(Arc::new(Mutex::new(MemoryBackend::new().with_id_salt(7))));
    let copy = store.copy();
    let (lost_id, lost_token) = first_grant(clock(), &store).await;
    let (id, token) = first_grant(clock(), &copy).await;
    assert!(token == lost_token && id != lost_id, "{id} at {token}, {lost_id} at {lost_token}");
}

#[tokio::test]
async fn runs_on_a_manual_clock_repeat() {
    let run = async || first_grant(SetClock(TokioRuntime::new(), None), &Shared::default()).await;
    assert_eq!(run().await, run().await);
    assert_eq!(run().await.1, LogIndex(1));
}

/// A client holds a lock that the copy lacks, and a contender wants it.
async fn assert_one_holder<B: Backend>(
    open: impl Fn() -> B,
    back_up: impl Fn(),
    put_back: impl Fn(),
) {
    let leases = drive(TokioRuntime::new(), open()).await;
    let session = leases.grant(None, 60 * SECOND).await.unwrap().id;
    leases.stop().await.unwrap();
    back_up();
    let leases = drive(TokioRuntime::new(), open()).await;
    let lost = leases.claim(session, ["lock"]).await.unwrap();
    leases.stop().await.unwrap();
    put_back();
    announce_recovery(&mut open()).unwrap();

    #[expect(clippy::disallowed_methods, reason = "the test measures the engine's wait")]
    let started = Instant::now();
    // A supervisor ends the first start after 41 s, of which 40 s are stored.
    timeout(41 * SECOND, drive(TokioRuntime::new(), open())).await.unwrap_err();
    let leases = drive(TokioRuntime::new(), open()).await;
    assert_eq!(started.elapsed().as_secs(), 63);
    let contender = leases.grant(None, DAY).await.unwrap().id;
    assert!(leases.claim(contender, ["lock"]).await.unwrap() > lost);
    assert_eq!(refusal(leases.renew(session).await), Some(Error::LeaseNotFound));
    leases.stop().await.unwrap();

    let leases = drive(TokioRuntime::new(), open()).await;
    assert_eq!(started.elapsed().as_secs(), 63);
    leases.renew(contender).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn announced_copy_of_a_file_has_one_holder() {
    let directory = tempfile::tempdir().unwrap();
    let [path, copy] = ["store", "copy"].map(|name| directory.path().join(name));
    let back_up = || _ = fs::copy(&path, &copy).unwrap();
    let put_back = || _ = fs::copy(&copy, &path).unwrap();
    assert_one_holder(|| RedbBackend::open(&path).unwrap(), back_up, put_back).await;
}

#[tokio::test(start_paused = true)]
async fn announced_copy_of_any_backend_has_one_holder() {
    let store = Shared::default();
    let copy = Shared::default();
    let replace =
        |to: &Shared, from: &Shared| to.0.lock().unwrap().clone_from(&from.0.lock().unwrap());
    assert_one_holder(|| store.clone(), || replace(&copy, &store), || replace(&store, &copy)).await;
}

#[tokio::test]
async fn wait_hides_no_corruption() {
    let mut store = Shared::default();
    let digest = Digest::from_u64(1);
    let applied = LogIndex(0);
    store
        .commit(Transaction { after: applied, applied, digest, reset: false, changes: Vec::new() })
        .unwrap();
    announce_recovery_at(&mut store, LogIndex(1)).unwrap();
    let opened =
        Driver::open(&Config::default(), TokioRuntime::new(), store, LocalLog::new()).await;
    assert!(matches!(opened, Err(DriverError::Digest { .. })));
}

#[tokio::test]
async fn replica_opens_only_after_the_wait() {
    let mut store = Shared::default();
    let (id, _) = first_grant(TokioRuntime::new(), &store).await;
    let config = Config::default().with_lock_ttl(Duration::ZERO);
    let open = |store: &mut Shared| Replica::open(&config, store.load().unwrap(), 1);
    await_recovery(&mut store, &config).unwrap();
    assert!(!open(&mut store).unwrap().member().lessor().is_retired(id));
    announce_recovery(&mut store).unwrap();
    assert_eq!(open(&mut store).unwrap_err(), ReplicaError::Announced);
    await_recovery(&mut store, &config).unwrap();
    assert!(open(&mut store).unwrap().member().lessor().is_retired(id));
}

#[tokio::test]
async fn announcement_needs_a_used_store() {
    let directory = tempfile::tempdir().unwrap();
    let [path, misspelt] = ["store", "stroe"].map(|name| directory.path().join(name));
    open(&path).await.stop().await.unwrap();
    announce_recovery(&mut RedbBackend::open(&path).unwrap()).unwrap();
    let mut new = RedbBackend::open(&misspelt).unwrap();
    assert!(matches!(announce_recovery(&mut new), Err(BackendError::Unused)));
    assert_eq!(new.load().unwrap().snapshot.leases, []);
}

#[tokio::test(start_paused = true)]
async fn recovery_after_a_start_on_a_fast_clock() {
    for (ahead, is_refused) in [(30 * SECOND, false), (3_650 * DAY, true)] {
        let store = Shared::default();
        let fast = TokioRuntime::new().unix_micros().unwrap() + ahead.as_secs() * 1_000_000;
        first_grant(SetClock(TokioRuntime::new(), Some(fast)), &store).await;
        let mut copy = store.copy();
        // An ordinary start accepts any clock.
        first_grant(TokioRuntime::new(), &store).await;
        let (_, lost) = first_grant(TokioRuntime::new(), &store).await;

        let before = copy.load().unwrap();
        let announced = announce_recovery(&mut copy);
        assert_eq!(announced.is_err(), is_refused);
        if let Err(error) = announced {
            assert!(matches!(error, BackendError::AheadOfClock { .. }));
            assert_eq!(copy.load().unwrap(), before);
            let suggested = error.to_string().split(' ').rev().find_map(|word| word.parse().ok());
            announce_recovery_at(&mut copy, LogIndex(suggested.unwrap())).unwrap();
        }
        assert!(first_grant(TokioRuntime::new(), &copy).await.1 > lost);
    }
}

#[tokio::test(start_paused = true)]
async fn wait_covers_a_long_session_with_a_lock() {
    for (kind, wait) in [("keys", 62), ("mutex", 602), ("election", 602)] {
        let store = Shared::default();
        let leases = drive(TokioRuntime::new(), store.clone()).await;
        let session = Session::new(&leases, 600 * SECOND).await.unwrap();
        leases.attach(session.lease(), ["key"]).await.unwrap();
        let (mutex, election) =
            (Lock::new(&session, "a").unwrap(), Election::new(&session, "a").unwrap());
        let _guard = if kind == "mutex" { mutex.lock().await.ok() } else { None };
        let _leadership =
            if kind == "election" { election.campaign("me").await.ok() } else { None };
        let mut copy = store.copy();
        announce_recovery(&mut copy).unwrap();
        #[expect(clippy::disallowed_methods, reason = "the test measures the engine's wait")]
        let started = Instant::now();
        drive(TokioRuntime::new(), copy).await;
        assert_eq!(started.elapsed().as_secs(), wait, "{kind}");
    }
}

/// Starts a replica on a store, passes it these inputs, and stores its commits.
fn replicate(store: &mut Shared, inputs: Vec<MemberInput>) -> Result<Replica, ReplicaError> {
    let config = Config::default().with_lock_ttl(Duration::ZERO);
    await_recovery(store, &config).unwrap();
    let mut replica = Replica::open(&config, store.load().unwrap(), 1)?;
    for input in inputs {
        replica.handle_input(lessor::Instant::ZERO, input)?;
        while let Some(output) = replica.poll_output() {
            if let Output::Commit(transaction) = output {
                store.commit(transaction).unwrap();
            }
        }
    }
    Ok(replica)
}

#[test]
fn recovered_stores_refuse_their_old_log() {
    let id = |number| LeaseId::new(number).unwrap();
    let grant = |index: u64, term, lease| {
        let command = Command::Grant { id: id(lease), ttl: Ttl::from_secs(10) };
        let proposal = Some(Proposal { term: Term(term), sequence: index, command });
        Entry { index: LogIndex(index), term: Term(term), proposal }
    };
    let old_log = vec![grant(1, 1, 1), grant(2, 1, 2)];
    let leads = |barrier| MemberInput::Role(Role::Leader { term: Term(2), barrier });
    let mut stores = [Shared::default(), Shared::default()];
    // The first store trails by a grant.
    for (store, entries) in stores.iter_mut().zip(1..) {
        replicate(store, vec![MemberInput::Committed(old_log[..entries].to_vec())]).unwrap();
        announce_recovery(store).unwrap();
        let inputs = vec![MemberInput::Committed(old_log.clone()), leads(LogIndex(2))];
        let Err(ReplicaError::Log(violation)) = replicate(store, inputs) else {
            panic!("a recovered store leads its old log");
        };
        assert_eq!(violation.rule(), "barrier");
    }

    // As the guide says, every member gets a copy of one store, and a new log starts at its index.
    let start = stores[1].load().unwrap().applied;
    let members = [stores[1].copy(), stores[1].copy()].map(|mut store| {
        let inputs = vec![
            leads(start),
            MemberInput::Committed(vec![Entry { proposal: None, ..grant(start.0 + 1, 2, 3) }]),
        ];
        replicate(&mut store, inputs).unwrap()
    });
    let [one, other] = members.each_ref().map(|replica| replica.member().lessor());
    assert!(one.is_retired(id(2)) && one.digest() == other.digest());
}
