//! The flight recorder: records the inputs and outputs of a member, for a later replay.
#![expect(
    clippy::disallowed_methods,
    reason = "the writer thread and the wall-clock timestamps never affect the engine"
)]

use std::collections::VecDeque;
use std::fmt;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::task::Waker;
use std::thread::{self, JoinHandle};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tracing::{error, warn};

use super::Observer;
use crate::recording::{Begin, Writer};
use crate::{Config, Instant, Member, MemberInput, Output};

/// Records an engine into a directory, so that what happened in production can be replayed: `cargo sim replay FOLDER`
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
    most_pending: usize,
    /// Whether records are dropped until the thread catches up.
    behind: bool,
}

impl FlightRecorder {
    /// Creates a recorder that writes to this directory, which is created if it does not exist. Nothing is written
    /// before an engine is observed.
    ///
    /// # Errors
    ///
    /// If the directory cannot be created or read.
    pub fn create(folder: impl AsRef<Path>) -> io::Result<Self> {
        Self::new(Folder::open(folder.as_ref())?, true)
    }

    /// Creates a recorder without a thread, for simulations: call [`write`](Self::write) to flush it to `files`. It
    /// drops new records once the backlog exceeds a quarter of its limit.
    ///
    /// # Errors
    ///
    /// If the files cannot be listed.
    pub fn without_thread(files: impl RecordingFiles + 'static) -> io::Result<Self> {
        let recorder = Self::new(files, false)?;
        recorder.queue.hungry.store(true, Ordering::Relaxed);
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
            most_pending: 0,
            behind: false,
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
    pub fn files(folder: impl AsRef<Path>) -> io::Result<Vec<PathBuf>> {
        let paths = fs::read_dir(folder)?.map(|entry| entry.map(|entry| entry.path()));
        let mut files = paths.collect::<io::Result<Vec<_>>>()?;
        files.retain(|path| number(path).is_some());
        files.sort_unstable_by_key(|path| number(path));
        Ok(files)
    }

    /// Starts the next file with a snapshot of the member, or drops records if the backlog is too large.
    #[cold]
    fn start(&mut self, begin: Begin, now: Instant, member: &Member) {
        self.hand_over();
        let Some(config) = &self.config else { return };
        {
            let mut pending = self.queue.lock();
            self.behind = pending.len() > self.most_pending;
            if self.behind {
                return;
            }
            let last = std::mem::take(&mut pending.block);
            pending.ended.push(last);
        }
        self.writer.start(begin, time_of_day(), now, config, member);
        let state = self.hand_over();
        self.room = self.file_limit.max(SHARE * state) - state;
        // Simulations use small files and must be able to produce gaps.
        let least = if self.has_thread { MOST_PENDING } else { self.file_limit.saturating_mul(2) };
        self.most_pending = least.max(2 * state);
    }

    #[cold]
    fn is_woken_by(&mut self, waker: &Waker) {
        self.waker = Some(waker.clone());
        self.queue.lock().engine = Some(waker.clone());
    }

    /// Resumes recording once the backlog is written.
    #[cold]
    fn catch_up(&mut self, now: Instant, member: &Member) {
        let writes = match &self.thread {
            Some(thread) => !thread.is_finished(),
            None => self.ring.is_some(),
        };
        if writes && self.queue.lock().is_empty() {
            self.start(Begin::Gap, now, member);
        }
    }

    /// Queues the buffered records. If the thread is busy, the buffer overflowed, so later records are dropped.
    #[cold]
    fn feed(&mut self, is_hungry: bool) {
        if !self.behind {
            let written = self.hand_over();
            self.room = self.room.saturating_sub(written);
            self.behind = !is_hungry;
        }
    }

    /// Writes the records queued since the last call. A no-op once a writer thread runs.
    pub fn write(&mut self) {
        if let Some(ring) = &mut self.ring {
            let mut block = Vec::new();
            let ended = take(&mut self.queue.lock(), &mut block);
            if ended.is_some_and(|ended| !ring.has_written(ended, &block)) {
                self.ring = None;
                self.behind = true;
            }
            self.queue.hungry.store(true, Ordering::Relaxed);
        }
    }

    /// Queues the buffered records for the thread and returns their size in bytes.
    fn hand_over(&mut self) -> usize {
        let mut pending = self.queue.lock();
        let before = pending.block.len();
        self.writer.take_records(&mut pending.block);
        let written = pending.block.len() - before;
        if written > 0 && self.queue.hungry.swap(false, Ordering::Relaxed) {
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
        match thread.spawn(move || ring.record(&queue)) {
            Ok(thread) => self.thread = Some(thread),
            Err(error) => {
                error!(%error, "recording disabled: cannot spawn the writer thread");
                self.behind = true;
            }
        }
    }

    fn before(&mut self, now: Instant, input: &MemberInput) {
        if !self.behind {
            self.writer.input(now, input);
        }
    }

    fn after(&mut self, now: Instant, member: &Member) {
        if self.behind {
            self.catch_up(now, member);
        } else if self.writer.pending() > self.room {
            self.start(Begin::NextFile, now, member);
        }
    }

    fn output(&mut self, output: &Output) {
        if !self.behind {
            self.writer.output(output);
        }
    }

    fn idle(&mut self) {
        let is_hungry = self.queue.hungry.load(Ordering::Relaxed);
        if is_hungry || self.writer.pending() > self.most_pending {
            self.feed(is_hungry);
        }
    }

    fn waits(&mut self, waker: &Waker) {
        if !self.waker.as_ref().is_some_and(|known| known.will_wake(waker)) {
            self.is_woken_by(waker);
        }
        self.idle();
    }
}

/// Waits until everything is written.
impl Drop for FlightRecorder {
    fn drop(&mut self) {
        if !self.behind {
            self.hand_over();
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
    /// The thread waits for something to write.
    hungry: AtomicBool,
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
        let gathers = |pending: &mut Pending| !pending.closed;
        let pending = self.wake.wait_timeout_while(self.lock(), GATHER, gathers);
        let (pending, _) = pending.unwrap_or_else(PoisonError::into_inner);
        let engine = pending.engine.clone().filter(|_| pending.is_empty());
        self.hungry.store(pending.is_empty(), Ordering::Relaxed);
        drop(pending);
        if let Some(engine) = engine {
            engine.wake();
        }
        let idles = |pending: &mut Pending| pending.is_empty() && !pending.closed;
        let pending = self.wake.wait_while(self.lock(), idles);
        take(&mut pending.unwrap_or_else(PoisonError::into_inner), block)
    }
}

/// Takes the tails of finished files and the next block, if any.
fn take(pending: &mut Pending, block: &mut Vec<u8>) -> Option<Vec<Vec<u8>>> {
    let some = !pending.is_empty();
    // The engine reuses the previous block's allocation.
    block.clear();
    std::mem::swap(block, &mut pending.block);
    some.then(|| std::mem::take(&mut pending.ended))
}

impl Pending {
    fn is_empty(&self) -> bool {
        self.ended.is_empty() && self.block.is_empty()
    }

    fn len(&self) -> usize {
        self.block.len() + self.ended.iter().map(Vec::len).sum::<usize>()
    }
}

/// The sequentially numbered files of a recording, in a directory or simulated.
pub trait RecordingFiles: fmt::Debug + Send {
    /// The number and size in bytes of each file, oldest first.
    ///
    /// # Errors
    ///
    /// If the files cannot be listed.
    fn list(&self) -> io::Result<Vec<(u64, u64)>>;

    /// Creates the next file.
    ///
    /// # Errors
    ///
    /// If the file cannot be created, or already exists.
    fn create(&mut self, number: u64) -> io::Result<()>;

    /// Appends to the file that was created last.
    ///
    /// # Errors
    ///
    /// If the write fails.
    fn append(&mut self, bytes: &[u8]) -> io::Result<()>;

    /// Removes a file.
    ///
    /// # Errors
    ///
    /// If the file cannot be removed.
    fn remove(&mut self, number: u64) -> io::Result<()>;
}

/// Recording files in a directory.
struct Folder {
    path: PathBuf,
    last: Option<File>,
}

impl Folder {
    fn open(path: &Path) -> io::Result<Self> {
        fs::create_dir_all(path)?;
        Ok(Self { path: path.to_owned(), last: None })
    }

    fn path_of(&self, number: u64) -> PathBuf {
        self.path.join(format!("{PREFIX}{number:08}{SUFFIX}"))
    }
}

impl fmt::Debug for Folder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.path.fmt(f)
    }
}

impl RecordingFiles for Folder {
    fn list(&self) -> io::Result<Vec<(u64, u64)>> {
        let files = FlightRecorder::files(&self.path)?.into_iter();
        let numbered = files.filter_map(|path| Some((number(&path)?, path)));
        numbered.map(|(number, path)| Ok((number, fs::metadata(path)?.len()))).collect()
    }

    fn create(&mut self, number: u64) -> io::Result<()> {
        self.last = Some(File::create_new(self.path_of(number))?);
        Ok(())
    }

    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.last.as_mut().map_or(Ok(()), |file| file.write_all(bytes))
    }

    fn remove(&mut self, number: u64) -> io::Result<()> {
        fs::remove_file(self.path_of(number))
    }
}

/// Keeps the files within their limit.
#[derive(Debug)]
struct Ring {
    files: Box<dyn RecordingFiles>,
    limit: u64,
    /// The number and the size in bytes of each file, oldest first.
    lengths: VecDeque<(u64, u64)>,
}

impl Ring {
    fn open(files: impl RecordingFiles + 'static) -> io::Result<Self> {
        let lengths = files.list()?.into();
        Ok(Self { files: Box::new(files), limit: DEFAULT_LIMIT, lengths })
    }

    /// Writes records until the queue closes or a write fails.
    fn record(mut self, queue: &Queue) {
        let mut block = Vec::new();
        while let Some(ended) = queue.next(&mut block) {
            if !self.has_written(ended, &block) {
                return;
            }
        }
    }

    /// Writes the tails of finished files, then a block. Logs any failure.
    fn has_written(&mut self, ended: Vec<Vec<u8>>, block: &[u8]) -> bool {
        let written = self.write_all(ended, block);
        if let Err(error) = &written {
            error!(%error, folder = ?self.files, "recording stopped: write failed");
        }
        written.is_ok()
    }

    fn write_all(&mut self, ended: Vec<Vec<u8>>, block: &[u8]) -> io::Result<()> {
        for last in ended {
            self.write_block(&last)?;
            self.begin_file()?;
        }
        self.write_block(block)
    }

    fn begin_file(&mut self) -> io::Result<()> {
        let next = self.lengths.back().map_or(1, |(last, _)| last + 1);
        self.files.create(next)?;
        self.lengths.push_back((next, 0));
        self.write(Writer::HEADER)
    }

    fn write_block(&mut self, records: &[u8]) -> io::Result<()> {
        if records.is_empty() {
            return Ok(());
        }
        self.write(&Writer::head(records))?;
        self.write(records)
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.files.append(bytes)?;
        if let Some((_, length)) = self.lengths.back_mut() {
            *length += bytes.len() as u64;
        }
        while self.lengths.len() > 2
            && self.lengths.iter().map(|(_, bytes)| bytes).sum::<u64>() > self.limit
        {
            if let Some((oldest, _)) = self.lengths.pop_front()
                && let Err(error) = self.files.remove(oldest)
            {
                warn!(%error, number = oldest, "cannot remove an old recording file");
            }
        }
        Ok(())
    }
}

/// The number of a file, if it is one of a recording.
fn number(path: &Path) -> Option<u64> {
    path.file_name()?.to_str()?.strip_prefix(PREFIX)?.strip_suffix(SUFFIX)?.parse().ok()
}

fn time_of_day() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

const PREFIX: &str = "flight-";
const SUFFIX: &str = ".rec";
const DEFAULT_LIMIT: u64 = 64 << 20;
/// How many files share the limit.
const FILES: u64 = 8;
/// A file's size limit is at least this multiple of its initial snapshot.
const SHARE: usize = 4;
/// Records are dropped when the backlog exceeds both this many bytes and twice the file's snapshot.
const MOST_PENDING: usize = 16 << 20;
/// The writer thread's batching interval.
const GATHER: Duration = Duration::from_millis(20);
