//! The flight recorder: records the inputs and outputs of a member, for a later replay.
#![expect(
    clippy::disallowed_methods,
    reason = "the writer thread and the wall-clock timestamps never affect the engine"
)]

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::task::Waker;
use std::thread::{self, JoinHandle};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tracing::error;

use super::Observer;
use super::recording_files::{DEFAULT_LIMIT, Directory, RecordingFiles, Ring, files_in};
use crate::recording::{Begin, Writer};
use crate::{Config, Instant, Member, MemberInput, Output};

/// Records an engine into a directory, so that what happened in production can be replayed: `cargo sim replay DIRECTORY`
/// of the crate `lessor-sim`.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let directory = tempfile::tempdir()?;
/// # let path = directory.path().join("leases.redb");
/// # let flight = directory.path().join("flight");
/// use lessor::backend::RedbBackend;
/// use lessor::driver::FlightRecorder;
///
/// let store = RedbBackend::open(path)?;
/// let recorder = FlightRecorder::create(&flight)?;
/// let leases = lessor::open_observed(store, lessor::Config::default(), recorder).await?;
/// leases.stop().await?;
/// assert!(std::fs::read_dir(flight)?.next().is_some());
/// # Ok(()) }
/// ```
///
/// With your own driver, call `driver.observe(recorder)`. With your own event loop, call each method of [`Observer`] as
/// its docs describe; without [`waits`](Observer::waits) the last records are written late.
///
/// The directory holds a ring of files of the format [`recording`](crate::recording). Together they stay [within a
/// limit](Self::with_limit) of 64 MiB, and the oldest is removed first. Each file begins with a snapshot of the member,
/// so it can be replayed without the earlier ones. A directory may be reused, by one engine at a time. It reveals as
/// much as the store does: every ID, item and TTL.
///
/// The engine never waits for the recorder. A thread writes every 20 ms. So a killed process loses the last 20 ms, and
/// a power loss also loses what the file system had not written yet. If the disk is too slow, records are dropped, and
/// the replay reports the gap. If the disk fails, the recorder reports an error to [`tracing`](https://docs.rs/tracing)
/// and ends; the engine continues.
///
/// See docs/reference/measurements.md for the overhead.
#[derive(Debug)]
pub struct FlightRecorder {
    /// The files, until the writer thread (if any) takes them.
    ring: Option<Ring>,
    has_thread: bool,
    thread: Option<JoinHandle<()>>,
    queue: Arc<Queue>,
    /// The engine's waker, as last shared with the thread.
    waker: Option<Waker>,
    writer: Writer,
    /// Set when the engine opens.
    config: Option<Config>,
    /// The file size in bytes that triggers rotation.
    file_limit: usize,
    /// Bytes left in the current file after the records already queued.
    room: usize,
    /// The backlog in bytes above which new records are dropped.
    max_backlog: usize,
    /// Whether records are dropped until the thread catches up.
    is_dropping: bool,
}

impl FlightRecorder {
    /// Creates a recorder that writes to this directory, which is created if it does not exist. Nothing is written
    /// before an engine is observed.
    ///
    /// # Errors
    ///
    /// If the directory cannot be created or read.
    pub fn create(directory: impl AsRef<Path>) -> io::Result<Self> {
        Self::new(Directory::open(directory.as_ref())?, true)
    }

    /// Creates a recorder without a thread, for simulations: call [`write`](Self::write) to flush it to `files`. It
    /// drops new records once the backlog exceeds a quarter of its limit.
    ///
    /// # Errors
    ///
    /// If the files cannot be listed.
    pub fn without_thread(files: impl RecordingFiles + 'static) -> io::Result<Self> {
        let recorder = Self::new(files, false)?;
        recorder.queue.is_writer_idle.store(true, Ordering::Relaxed);
        Ok(recorder)
    }

    fn new(files: impl RecordingFiles + 'static, has_thread: bool) -> io::Result<Self> {
        let recorder = Self {
            ring: Some(Ring::open(files)?),
            has_thread,
            thread: None,
            queue: Arc::default(),
            waker: None,
            writer: Writer::new(),
            config: None,
            file_limit: 0,
            room: 0,
            max_backlog: 0,
            is_dropping: false,
        };
        Ok(recorder.with_limit(DEFAULT_LIMIT))
    }

    /// Limits the total size of the files, in bytes. The two newest are always kept, and each can hold several times
    /// the member's state.
    ///
    /// Default 64 MiB.
    #[must_use]
    pub fn with_limit(mut self, bytes: u64) -> Self {
        self.file_limit = usize::try_from(bytes / FILES).unwrap_or(usize::MAX);
        if let Some(ring) = &mut self.ring {
            ring.limit = bytes;
        }
        self
    }

    /// The files of the recording in a directory, in order.
    ///
    /// # Errors
    ///
    /// If the directory cannot be read.
    pub fn files(directory: impl AsRef<Path>) -> io::Result<Vec<PathBuf>> {
        files_in(directory.as_ref())
    }

    /// Starts the next file with a snapshot of the member, or drops records if the backlog is too large.
    #[cold]
    fn start(&mut self, begin: Begin, now: Instant, member: &Member) {
        self.enqueue();
        let Some(config) = &self.config else { return };
        {
            let mut pending = self.queue.lock();
            self.is_dropping = pending.len() > self.max_backlog;
            if self.is_dropping {
                return;
            }
            let last = std::mem::take(&mut pending.block);
            pending.ended.push(last);
        }
        self.writer.start(begin, time_of_day(), now, config, member);
        let state = self.enqueue();
        self.room = self.file_limit.max(SNAPSHOT_MULTIPLE * state) - state;
        // Simulations use small files and must be able to produce gaps.
        let least = if self.has_thread { MAX_BACKLOG } else { self.file_limit.saturating_mul(2) };
        self.max_backlog = least.max(2 * state);
    }

    #[cold]
    fn set_waker(&mut self, waker: &Waker) {
        self.waker = Some(waker.clone());
        self.queue.lock().engine = Some(waker.clone());
    }

    /// Resumes recording once the backlog is written.
    #[cold]
    fn resume(&mut self, now: Instant, member: &Member) {
        let can_write = match &self.thread {
            Some(thread) => !thread.is_finished(),
            None => self.ring.is_some(),
        };
        if can_write && self.queue.lock().is_empty() {
            self.start(Begin::Gap, now, member);
        }
    }

    /// Queues the buffered records. If the thread is busy, the buffer overflowed, so later records are dropped.
    #[cold]
    fn flush_buffer(&mut self, is_writer_idle: bool) {
        if !self.is_dropping {
            let written = self.enqueue();
            self.room = self.room.saturating_sub(written);
            self.is_dropping = !is_writer_idle;
        }
    }

    /// Writes the records queued since the last call. A no-op once a writer thread runs.
    pub fn write(&mut self) {
        if let Some(ring) = &mut self.ring {
            let mut block = Vec::new();
            let ended = take(&mut self.queue.lock(), &mut block);
            if ended.is_some_and(|ended| ring.write_batch(ended, &block).is_err()) {
                self.ring = None;
                self.is_dropping = true;
            }
            self.queue.is_writer_idle.store(true, Ordering::Relaxed);
        }
    }

    /// Queues the buffered records for the thread and returns their size in bytes.
    fn enqueue(&mut self) -> usize {
        let mut pending = self.queue.lock();
        let before = pending.block.len();
        self.writer.take_records(&mut pending.block);
        let written = pending.block.len() - before;
        if written > 0 && self.queue.is_writer_idle.swap(false, Ordering::Relaxed) {
            self.queue.wake.notify_one();
        }
        written
    }
}

impl Observer for FlightRecorder {
    fn opened(&mut self, now: Instant, config: &Config, member: &Member) {
        // The hash key is secret, and replay does not depend on it.
        self.config = Some(Config { hash_key: None, ..config.clone() });
        self.start(Begin::Opened, now, member);
        let Some(ring) = self.ring.take_if(|_| self.has_thread) else { return };
        let queue = Arc::clone(&self.queue);
        let thread = thread::Builder::new().name("lessor-recorder".to_owned());
        match thread.spawn(move || write_until_closed(ring, &queue)) {
            Ok(thread) => self.thread = Some(thread),
            Err(error) => {
                error!(%error, "recording disabled: cannot spawn the writer thread");
                self.is_dropping = true;
            }
        }
    }

    fn before(&mut self, now: Instant, input: &MemberInput) {
        if !self.is_dropping {
            self.writer.input(now, input);
        }
    }

    fn after(&mut self, now: Instant, member: &Member) {
        if self.is_dropping {
            self.resume(now, member);
        } else if self.writer.pending() > self.room {
            self.start(Begin::NextFile, now, member);
        }
    }

    fn output(&mut self, output: &Output) {
        if !self.is_dropping {
            self.writer.output(output);
        }
    }

    fn idle(&mut self) {
        let is_writer_idle = self.queue.is_writer_idle.load(Ordering::Relaxed);
        if is_writer_idle || self.writer.pending() > self.max_backlog {
            self.flush_buffer(is_writer_idle);
        }
    }

    fn waits(&mut self, waker: &Waker) {
        if !self.waker.as_ref().is_some_and(|known| known.will_wake(waker)) {
            self.set_waker(waker);
        }
        self.idle();
    }
}

/// Waits until everything is written.
impl Drop for FlightRecorder {
    fn drop(&mut self) {
        if !self.is_dropping {
            self.enqueue();
        }
        self.write();
        self.queue.lock().closed = true;
        self.queue.wake.notify_one();
        if let Some(thread) = self.thread.take()
            && thread.join().is_err()
        {
            error!("the recorder has panicked; the end of the recording is missing");
        }
    }
}

/// Connects the engine to the writer thread. The engine queues records only when the thread is idle, so it rarely takes
/// the lock.
#[derive(Debug, Default)]
struct Queue {
    pending: Mutex<Pending>,
    wake: Condvar,
    /// Whether the writer thread waits for records.
    is_writer_idle: AtomicBool,
}

/// Records queued for the thread.
#[derive(Debug, Default)]
struct Pending {
    /// The final records of each earlier file.
    ended: Vec<Vec<u8>>,
    /// The records of the current file.
    block: Vec<u8>,
    closed: bool,
    /// Wakes the engine, which may be idle with buffered records.
    engine: Option<Waker>,
}

impl Queue {
    fn lock(&self) -> MutexGuard<'_, Pending> {
        // A panic under the lock at worst loses or truncates a block.
        self.pending.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits one batching interval, then for records: the tails of finished files and the next block. `None` once the
    /// queue is closed and empty.
    fn next(&self, block: &mut Vec<u8>) -> Option<Vec<Vec<u8>>> {
        let is_open = |pending: &mut Pending| !pending.closed;
        let pending = self.wake.wait_timeout_while(self.lock(), BATCH_INTERVAL, is_open);
        let (pending, _) = pending.unwrap_or_else(PoisonError::into_inner);
        let engine = pending.engine.clone().filter(|_| pending.is_empty());
        self.is_writer_idle.store(pending.is_empty(), Ordering::Relaxed);
        drop(pending);
        if let Some(engine) = engine {
            engine.wake();
        }
        let has_no_work = |pending: &mut Pending| pending.is_empty() && !pending.closed;
        let pending = self.wake.wait_while(self.lock(), has_no_work);
        take(&mut pending.unwrap_or_else(PoisonError::into_inner), block)
    }
}

/// Takes the tails of finished files and the next block, if any.
fn take(pending: &mut Pending, block: &mut Vec<u8>) -> Option<Vec<Vec<u8>>> {
    let has_records = !pending.is_empty();
    // The engine reuses the previous block's allocation.
    block.clear();
    std::mem::swap(block, &mut pending.block);
    has_records.then(|| std::mem::take(&mut pending.ended))
}

impl Pending {
    fn is_empty(&self) -> bool {
        self.ended.is_empty() && self.block.is_empty()
    }

    fn len(&self) -> usize {
        self.block.len() + self.ended.iter().map(Vec::len).sum::<usize>()
    }
}

/// The writer thread. It ends when the queue closes or a write fails.
fn write_until_closed(mut ring: Ring, queue: &Queue) {
    let mut block = Vec::new();
    while let Some(ended) = queue.next(&mut block) {
        if ring.write_batch(ended, &block).is_err() {
            return;
        }
    }
}

fn time_of_day() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

/// How many files share the limit.
const FILES: u64 = 8;
/// A file's size limit is at least this multiple of its initial snapshot.
const SNAPSHOT_MULTIPLE: usize = 4;
/// Records are dropped when the backlog exceeds both this many bytes and twice the file's snapshot.
const MAX_BACKLOG: usize = 16 << 20;
/// The writer thread's batching interval.
const BATCH_INTERVAL: Duration = Duration::from_millis(20);
