//! What all connections share.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::BoxStream;
use http::{Request, Response};
use lessor_etcd::Error;
use lessor_etcd::proto::etcdserverpb::SnapshotResponse;
use lessor_raft::Status;
use lessor_raft::internal::BackupSource;
use tokio::sync::{Notify, RwLock, Semaphore, mpsc, oneshot};
use tonic::body::Body;

use crate::admission::Admission;
use crate::admission::budget::Budget;
use crate::admission::class::Class;
use crate::config::Config;
use crate::engine::Engine;
use crate::machine::{Machine, SimulatedMachine};
use crate::renew_deadlines::RenewDeadlines;
use crate::series::Statistics;
use crate::{Failure, knobs, lock};

/// The version of etcd whose behaviour the server matches. Clients choose paths and features by it.
pub(crate) const ETCD_VERSION: &str = "3.5.16";

/// The channel on which the result of a defragmentation is sent to its caller.
pub(crate) type Defragmented = oneshot::Sender<Result<(), String>>;

/// How long a shutdown waits for calls in flight.
pub(crate) const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);
/// How long streams get to notify their clients after the engine has stopped.
pub(crate) const STREAM_CLOSE_GRACE: Duration = Duration::from_millis(50);

/// What a service has besides its member. By default it uses no file and no socket.
pub(crate) struct Process {
    pub(crate) machine: Arc<dyn Machine>,
    pub(crate) extensions: Option<Box<dyn Extensions>>,
    pub(crate) statistics: Statistics,
    pub(crate) defragmentations: Option<mpsc::UnboundedSender<Defragmented>>,
}

impl Default for Process {
    fn default() -> Self {
        Self {
            machine: Arc::new(SimulatedMachine),
            extensions: None,
            statistics: Statistics::default(),
            defragmentations: None,
        }
    }
}

/// The parts that only flags switch on. `program` implements them, since an application's simulation does without them
/// and their dependencies.
pub(crate) trait Extensions: Send + Sync {
    fn serve_json(
        &self,
        service: Arc<Service>,
        budget: Arc<Budget>,
        request: Request<Body>,
    ) -> BoxFuture<'_, Result<Response<Body>, tonic::Status>>;

    fn render_metrics<'a>(&'a self, service: &'a Service) -> BoxFuture<'a, String>;

    /// Frees the samples that no scrape has taken.
    fn run_upkeep(&self);

    /// Saves a backup. The responses have no header.
    fn snapshot<'a>(
        &'a self,
        service: Arc<Service>,
        backups: &'a BackupSource,
    ) -> BoxFuture<'a, io::Result<SnapshotChunks>>;
}

pub(crate) type SnapshotChunks = BoxStream<'static, io::Result<SnapshotResponse>>;

pub(crate) struct Service {
    pub(crate) config: Config,
    pub(crate) admission: Admission,
    pub(crate) process: Process,
    /// Calls hold this lock for reading, and a defragmentation holds it for writing.
    pub(crate) gate: RwLock<()>,
    pub(crate) renew_deadlines: RenewDeadlines,
    /// Has no permits; closing it wakes all connections.
    pub(crate) shutdown: Semaphore,
    /// Notified when this member has had no leader for longer than elections take.
    leader_lost: Notify,
    is_leader_lost: AtomicBool,
    /// Notified of each status that has a leader.
    leader_known: Notify,
    /// Notified when the cluster works, but this member does not catch up.
    pub(crate) lagging: Notify,
    /// A permit for each large message that the JSON gateway translates.
    pub(crate) json_threads: Semaphore,
    engine: Mutex<Arc<Engine>>,
    status: Mutex<Status>,
    /// The result of the last probe.
    health: Mutex<Result<(), Error>>,
    was_healthy: AtomicBool,
}

impl Service {
    pub(crate) fn new(config: Config, engine: Engine, status: Status, process: Process) -> Self {
        Self {
            admission: Admission::new(
                config.max_streams as usize,
                config.streams_per_connection as usize,
            ),
            json_threads: Semaphore::new(knobs::JSON_THREADS.get()),
            config,
            process,
            gate: RwLock::new(()),
            renew_deadlines: RenewDeadlines::default(),
            shutdown: Semaphore::new(0),
            leader_lost: Notify::new(),
            is_leader_lost: AtomicBool::new(false),
            leader_known: Notify::new(),
            lagging: Notify::new(),
            engine: Mutex::new(engine.into()),
            status: Mutex::new(status),
            health: Mutex::new(Err(Error::NoLeader)),
            was_healthy: AtomicBool::new(false),
        }
    }

    pub(crate) fn engine(&self) -> Arc<Engine> {
        lock(&self.engine).clone()
    }

    pub(crate) fn statistics(&self) -> &Statistics {
        &self.process.statistics
    }

    /// Runs work that blocks, off the async threads.
    pub(crate) fn blocking<T: Send + 'static, F: FnOnce() -> T + Send + 'static>(
        &self,
        work: F,
    ) -> impl Future<Output = T> + use<T, F> {
        let (sender, result) = oneshot::channel();
        let running =
            self.config.platform.run_blocking(Box::new(move || drop(sender.send(work()))));
        async move {
            running.await;
            result.await.expect("the work has run")
        }
    }

    pub(crate) fn set_engine(&self, engine: Engine) {
        *lock(&self.engine) = engine.into();
    }

    pub(crate) fn status(&self) -> Status {
        lock(&self.status).clone()
    }

    pub(crate) fn set_status(&self, status: Status) {
        self.engine().node.set_term(status.term);
        let has_leader = status.leader.is_some();
        *lock(&self.status) = status;
        if has_leader {
            self.leader_known.notify_waiters();
        }
    }

    pub(crate) fn set_leader_lost(&self, is_lost: bool) {
        self.is_leader_lost.store(is_lost, Ordering::Relaxed);
        if is_lost {
            self.leader_lost.notify_waiters();
        }
    }

    /// Waits out a handover or an election, because etcd's Go client gives up its watches after `NoLeader`. The grace
    /// period starts when the member loses its leader, so one that stays in a minority refuses calls at once.
    pub(crate) async fn wait_for_leader(&self) -> Result<(), Error> {
        let known = self.leader_known.notified();
        let lost = self.leader_lost.notified();
        if lock(&self.status).leader.is_some() {
            return Ok(());
        }
        if self.is_leader_lost.load(Ordering::Relaxed) {
            return Err(Error::NoLeader);
        }
        tokio::select! {
            biased;
            _ = self.shutdown.acquire() => Err(Error::Stopped),
            () = known => Ok(()),
            () = lost => Err(Error::NoLeader),
            // The status is not updated during a defragmentation.
            () = tokio::time::sleep(self.config.leader_grace()) => Err(Error::NoLeader),
        }
    }

    pub(crate) fn health(&self) -> Result<(), Error> {
        *lock(&self.health)
    }

    pub(crate) fn set_health(&self, health: Result<(), Error>) {
        *lock(&self.health) = health;
        self.was_healthy.fetch_or(health.is_ok(), Ordering::Relaxed);
    }

    pub(crate) fn was_healthy(&self) -> bool {
        self.was_healthy.load(Ordering::Relaxed)
    }

    /// Returns when a stream should move to another member: this one has no leader and the client requires one, or
    /// the stream waits for a replica that lags behind a working cluster or is about to close.
    pub(crate) async fn unfit(
        &self,
        engine: &Engine,
        requires_leader: bool,
        needs_replica: bool,
    ) -> Error {
        tokio::select! {
            biased;
            _ = engine.closing.acquire(), if needs_replica => Error::Stopped,
            () = self.lagging.notified(), if needs_replica => Error::Lagging,
            () = self.leader_lost.notified(), if requires_leader => Error::NoLeader,
            else => std::future::pending().await,
        }
    }

    /// Lets the calls in flight finish, hands over the leadership, and closes the store.
    pub(crate) async fn stop(&self) -> Result<(), Failure> {
        let _ = tokio::time::timeout(DRAIN_TIMEOUT, self.drain()).await;
        self.engine().stop(&self.config).await
    }

    /// Closes the connections to new calls, and returns when those in flight have ended and left their queues.
    async fn drain(&self) {
        self.shutdown.close();
        self.engine().drain().await;
        let short = [Class::Request, Class::Release, Class::Admin];
        while short.iter().any(|class| self.admission.calls(*class) > 0) {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    /// The size of the store's file.
    pub(crate) async fn file_bytes(&self) -> u64 {
        if !self.engine().has_data_dir() {
            return 0;
        }
        let machine = self.process.machine.clone();
        let store = self.config.raft.path.clone();
        self.blocking(move || machine.file_bytes(&store)).await
    }
}
