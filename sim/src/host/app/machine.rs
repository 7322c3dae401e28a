//! Machines that a client controls as their operator. It starts whole programs on them, on the simulator's disks and
//! connections. Only for `lessor-etcd-sim`'s tests; not a stable API.

use std::fmt::{self, Debug};
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::BoxFuture;
use futures_util::stream::{self, StreamExt as _};
use lessor::Instant;
use lessor::driver::{Runtime as _, TokioRuntime};
use lessor::internal::simulation::ExecutorPlatform;
use lessor_raft::internal::{Callback, FileSystem, Listener, Platform, Stream};
use tokio::sync::{Notify, mpsc};

use super::addresses::split;
use super::monitor::Note;
use super::net::{Acceptor, ClientNetwork};
use super::{Client, process};
pub use crate::env::disk::volume::Volume;
use crate::env::disk::{DiskFiles, FaultyDisk};
use crate::host::socket::Socket;
use crate::judge::Topic;
use crate::scenario::operation::{Activity, Procedure};
use crate::scenario::{ScriptStep, Unsynced};

/// A host name with its ports, and a lane in the timeline.
#[derive(Clone)]
pub struct Host {
    operator: process::Process,
    network: Arc<ClientNetwork>,
    client: usize,
    /// The last time that any process of this host has read from the wall clock.
    last_unix_micros: Arc<AtomicU64>,
}

/// One run of a program on a [`Host`]. Its tasks run on the operator's tokio runtime until the process ends.
#[derive(Clone)]
pub struct Process {
    life: process::Process,
    network: Arc<ClientNetwork>,
    clock: TokioRuntime,
    last_unix_micros: Arc<AtomicU64>,
    disk: FaultyDisk,
    files: Arc<DiskFiles>,
    was_interrupted: Arc<AtomicBool>,
    names: Option<NameService>,
}

/// Returns how long the look-up of an address takes, and its result. `None` stands for the right one at once.
pub type NameService = Arc<dyn Fn(&str) -> Option<(Duration, String)> + Send + Sync>;

/// What interrupts a process at a step on its disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Interruption {
    /// The process is killed, and the page cache survives.
    Kill,
    /// Unsynced writes are kept, dropped or torn.
    PowerCut,
    /// The next fsync fails, and its writes stay in the page cache.
    FailedFsync,
}

impl<S: Debug + Send + 'static> Client<S> {
    /// The name and the seed of each [episode](crate::Simulation::episodes) of this run, in order.
    #[doc(hidden)]
    #[must_use]
    pub fn episodes(&self) -> Vec<(String, u32)> {
        let episode = |step: &ScriptStep| {
            let Activity::Admin(Procedure::OperatorEpisode { name, seed }) =
                &step.action.operation()?.what
            else {
                return None;
            };
            Some((name.clone(), *seed))
        };
        self.process.shared.world().scenario().steps.iter().filter_map(episode).collect()
    }

    /// Returns the host with this name, and adds it if it is new. Its TCP segments take up to `max_latency`.
    #[doc(hidden)]
    #[must_use]
    pub fn host(&self, name: &str, max_latency: Duration) -> Host {
        let client = self.process.shared.world().add_host(name, max_latency);
        Host {
            operator: self.process.clone(),
            network: self.network.clone(),
            client,
            last_unix_micros: Arc::default(),
        }
    }
}

impl Host {
    /// Starts a process that has no task yet. End the previous process on this volume first.
    #[must_use]
    pub fn boot(&self, volume: &Volume) -> Process {
        volume.0.disarm_io_error();
        let shared = self.operator.shared.clone();
        let life =
            process::Process::new(shared, self.client, self.operator.options.clone(), None, None);
        let journal_blocks = [2, 16, 64, 128][(life.random() % 4) as usize];
        let cache_bytes = if life.random().is_multiple_of(2) { 0 } else { usize::MAX };
        let source = life.clone();
        let random = Box::new(move || source.random());
        Process {
            life,
            network: self.network.clone(),
            clock: TokioRuntime::new(),
            last_unix_micros: self.last_unix_micros.clone(),
            disk: volume.0.clone(),
            files: Arc::new(DiskFiles {
                mount: volume.0.mount().with_cache(cache_bytes),
                random,
                journal_blocks,
            }),
            was_interrupted: Arc::default(),
            names: None,
        }
    }

    /// Adds a line to the host's lane in the timeline.
    pub fn note(&self, text: &str) {
        self.operator.shared.world().client_note_about(
            self.client,
            "process",
            text,
            Topic::Operation.into(),
        );
    }

    /// Like [`note`](Self::note), for a write that the host has acknowledged.
    pub fn note_write(&self, note: &Note) {
        self.operator.shared.world().client_note_about(self.client, "call", &note.text, note.tag());
    }

    /// Partitions this host from the others for `lasts`. Their bytes are delayed, not lost.
    pub fn isolate(&self, lasts: Duration) {
        self.operator.shared.update(|world| world.isolate_host(self.client, lasts));
    }
}

impl Process {
    /// Makes the process look names up in this service.
    #[must_use]
    pub fn with_names(self, names: NameService) -> Self {
        Self { names: Some(names), ..self }
    }

    /// Whether the process has exited, or was killed.
    #[must_use]
    pub fn has_ended(&self) -> bool {
        !self.life.is_alive()
    }

    /// Runs `work` as part of the process. Returns `None` if the process ends first.
    pub async fn run<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        self.life.run(work).await
    }

    /// Ends the process's tasks, closes its sockets and releases its locks.
    pub fn end(&self) {
        if self.life.is_alive() {
            self.life.kill();
            self.disk.remove_trap();
            self.disk.heal();
            self.disk.kill_process();
        }
    }

    /// Injects a fault now. The power is back at once after a cut.
    pub fn interrupt(&self, how: Interruption) {
        let seed = self.life.random();
        let unsynced =
            [Unsynced::Drop, Unsynced::Tear, Unsynced::Tear, Unsynced::Keep][(seed >> 62) as usize];
        match how {
            Interruption::Kill => {
                self.life.note("fault", "is killed");
                self.end();
            }
            Interruption::PowerCut => {
                self.life.note("fault", "loses power");
                self.end();
                self.disk.cut_power(unsynced, seed);
                self.disk.power_on();
            }
            Interruption::FailedFsync => {
                self.life.note("fault", "its next fsync fails");
                self.disk.fail_syncs(1, unsynced, seed);
            }
        }
    }

    /// Injects a fault after `steps` steps on the disk. A step is an fsync, or a change of a file's length or name.
    pub fn arm(&self, steps: usize, how: Interruption) {
        if self.has_ended() {
            return;
        }
        self.disk.take_met();
        let process = self.clone();
        self.disk.set_trap(steps, move || {
            process.was_interrupted.store(true, Ordering::Relaxed);
            process.interrupt(how);
        });
    }

    /// Lets `operations` disk operations succeed, including reads, and fails the next one.
    pub fn arm_io_error(&self, operations: usize) {
        self.life.note(
            "fault",
            &format!("an I/O error will follow {operations} operations on its disk"),
        );
        self.disk.arm_io_error(operations);
    }

    /// Cancels the armed fault. Returns whether it has happened.
    pub fn disarm(&self) -> bool {
        self.disk.remove_trap();
        self.disk.heal();
        let has_met_trap = self.was_interrupted.swap(false, Ordering::Relaxed)
            && (self.has_ended() || self.disk.take_met().failed_syncs > 0);
        self.disk.disarm_io_error() || has_met_trap
    }

    /// Makes the disk full, until the process ends or this is called with `false`.
    pub fn set_disk_full(&self, is_full: bool) {
        self.life
            .note("fault", if is_full { "its disk is full" } else { "its disk has room again" });
        self.disk.set_full(is_full);
    }
}

impl Platform for Process {
    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Stream>> {
        Box::pin(async move {
            let (host, port) = split(address)?;
            Ok(Box::new(self.network.dial(&self.life, host, port.into(), 0).await?) as Stream)
        })
    }

    fn look_up(&self, address: &str) -> Option<BoxFuture<'static, io::Result<Vec<String>>>> {
        let (delay, found) = self.names.as_ref()?(address)?;
        Some(Box::pin(async move {
            tokio::time::sleep(delay).await;
            Ok(vec![found])
        }))
    }

    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Listener>> {
        Box::pin(async move {
            let (backlog, mut accepted) = mpsc::unbounded_channel::<Stream>();
            self.network.add_port(
                &self.life,
                (std::net::Ipv4Addr::UNSPECIFIED, split(address)?.1).into(),
                Arc::new(backlog),
            )?;
            Ok(stream::poll_fn(move |cx| accepted.poll_recv(cx)).map(Ok).boxed())
        })
    }

    fn sleep(&self, duration: Duration) -> BoxFuture<'static, ()> {
        Box::pin(tokio::time::sleep(duration))
    }

    fn spawn_detached(&self, task: BoxFuture<'static, ()>) {
        let life = self.life.clone();
        tokio::spawn(async move { life.run(task).await });
    }

    /// The work waits for up to 64 ms, and short waits are the most common.
    fn run_blocking(&self, work: Callback) -> BoxFuture<'static, ()> {
        let longest = self.random() % (2 << (self.random() % 6));
        let wait = Duration::from_millis(self.random() % (longest + 1));
        let done = Arc::new(Notify::new());
        let notified = done.clone().notified_owned();
        self.spawn_detached(Box::pin(async move {
            tokio::time::sleep(wait).await;
            work();
            done.notify_one();
        }));
        Box::pin(notified)
    }

    fn files(&self) -> Arc<dyn FileSystem> {
        self.files.clone()
    }

    fn draw_keys(&self, config: lessor::Config) -> lessor::Config {
        config.with_hash_key(u128::from(self.random())).with_id_salt(self.random())
    }

    fn executor(&self) -> Option<Arc<dyn ExecutorPlatform>> {
        Some(Arc::new(self.clone()))
    }

    /// Starts and disk operations take no virtual time, but a real clock advances during them. So
    /// each reading is at least a millisecond after the last. Otherwise a repeated recovery would
    /// mistake the index of its first attempt for that of a faster clock.
    fn unix_micros(&self) -> u64 {
        let earliest = self.last_unix_micros.load(Ordering::Relaxed) + 1_000;
        let now = self.life.shared.time.unix_micros().max(earliest);
        self.last_unix_micros.store(now, Ordering::Relaxed);
        now
    }
}

impl ExecutorPlatform for Process {
    fn now(&self) -> Instant {
        self.clock.now()
    }

    fn sleep_until(&self, deadline: Instant) -> BoxFuture<'_, ()> {
        Box::pin(self.clock.sleep_until(deadline))
    }

    fn spawn(&self, task: BoxFuture<'static, ()>) {
        self.spawn_detached(task);
    }

    fn random(&self) -> u64 {
        self.life.random()
    }
}

impl Debug for Process {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a process on host {}", self.life.client)
    }
}

impl Acceptor for mpsc::UnboundedSender<Stream> {
    fn is_open(&self) -> bool {
        !self.is_closed()
    }

    fn accept(&self, _: &ClientNetwork, _: &process::Process, socket: Socket, _: SocketAddr) {
        let _ = self.send(Box::new(socket));
    }
}
