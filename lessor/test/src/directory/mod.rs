//! A real directory that loses power.
#![cfg_attr(
    not(all(target_os = "linux", target_env = "gnu")),
    allow(dead_code, reason = "no operation is seen")
)]

use std::collections::BTreeSet;
use std::io::{self, Write as _};
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Once};
use std::{fmt, fs};

use tempfile::TempDir;

use self::disk::{Disk, remove_tree};
use self::injection::Injector;
pub use self::injection::{DiskOperation, Injected};
pub use self::loss::Loss;
use crate::lock;

#[cfg(all(target_os = "linux", target_env = "gnu"))]
mod aliases;
#[cfg(all(target_os = "linux", target_env = "gnu"))]
mod content;
#[cfg(all(target_os = "linux", target_env = "gnu"))]
mod data;
#[cfg_attr(not(all(target_os = "linux", target_env = "gnu")), path = "absent.rs")]
mod disk;
mod injection;
mod loss;
#[cfg(all(target_os = "linux", target_env = "gnu"))]
mod names;
#[cfg(all(target_os = "linux", target_env = "gnu"))]
mod watcher;

/// A temporary directory whose power can be cut. A clone is another handle to it, and the last one deletes it.
///
/// Any code can use it, with `std::fs` or through a library, on any thread. The model is fsync(2): a file's data needs
/// the file's fsync, and a name needs that of its directory. `fdatasync`, `O_SYNC`, `O_DSYNC`, `msync`, `syncfs` and
/// `sync` count too. A cut keeps or loses each other sector of 512 bytes, each change of a length and each change of a
/// name. A rename is atomic. `docs/use/property-tests.md` lists all that the model assumes.
///
/// It sees the calls of libc, so an fsync by a raw system call or by io_uring does not count. That needs Linux on
/// x86, Arm or RISC-V, and a dynamically linked glibc. Elsewhere, and under Miri, a cut
/// [loses nothing](Self::can_cut_power), and one line on stderr says so.
///
/// ```
/// let directory = lessor_test::Directory::new()?;
/// let path = directory.path().join("state");
/// std::fs::write(&path, "7")?;
/// std::fs::File::open(&path)?.sync_all()?;
///
/// directory.cut_power(0);
/// let losses = directory.restart()?;
/// # if directory.can_cut_power() {
/// assert_eq!(losses[0].to_string(), "`state` was created, and its directory was not synced");
/// assert!(!path.exists());
/// # }
/// # Ok::<(), std::io::Error>(())
/// ```
#[derive(Clone)]
pub struct Directory(Arc<Shared>);

struct Shared {
    path: PathBuf,
    state: Mutex<State>,
    /// Counts failures and restarts, so it is even while a process may run.
    epoch: Arc<AtomicU64>,
    _parent: TempDir,
}

struct State {
    disk: Disk,
    fuse: Option<Fuse>,
    injector: Option<Injector>,
    /// What the power cut has lost, until the restart.
    losses: Option<Vec<Loss>>,
    /// The threads that have used the directory.
    threads: BTreeSet<u64>,
    interrupted: Option<String>,
    /// Each is called just before a failure, and returns whether it is still needed.
    listeners: Vec<Box<dyn FnMut() -> bool + Send>>,
}

/// A failure that is still to come.
struct Fuse {
    fault: Fault,
    /// How many disk operations precede it.
    operations: u32,
    counts_only_syncs: bool,
}

#[derive(Clone, Copy)]
pub(crate) enum Fault {
    Kill,
    PowerCut { seed: u64 },
}

/// Whether the directory has not failed since some moment. It takes no lock, so a listener may ask.
pub(crate) struct Liveness {
    epoch: Arc<AtomicU64>,
    since: u64,
}

impl Directory {
    /// Creates an empty directory below [`std::env::temp_dir`].
    ///
    /// # Errors
    ///
    /// If it cannot be created.
    pub fn new() -> io::Result<Self> {
        Self::with_prefix("lessor-test-")
    }

    #[doc(hidden)]
    pub fn with_prefix(prefix: &str) -> io::Result<Self> {
        let parent = tempfile::Builder::new().prefix(prefix).tempdir()?;
        let path = parent.path().canonicalize()?.join("on");
        fs::create_dir(&path)?;
        let state = State {
            disk: Disk::new(&path)?,
            fuse: None,
            injector: None,
            losses: None,
            threads: [this_thread()].into(),
            interrupted: None,
            listeners: Vec::new(),
        };
        let epoch = Arc::default();
        let directory =
            Self(Arc::new(Shared { path, state: Mutex::new(state), epoch, _parent: parent }));
        lock(&directory.0.state).disk.watch(&directory.0);
        if !directory.can_cut_power() {
            static SAID: Once = Once::new();
            let text = "lessor-test: power cuts need Linux on x86, Arm or RISC-V, /proc and a dynamically linked glibc, so here they lose no data";
            // `eprintln!` would be captured by the test harness.
            SAID.call_once(|| drop(writeln!(io::stderr(), "{text}")));
        }
        Ok(directory)
    }

    /// The absolute path, which stays the same at a restart.
    #[must_use]
    pub fn path(&self) -> PathBuf {
        self.0.path.clone()
    }

    /// Whether this system lets a power cut lose data, and come between two disk operations.
    #[must_use]
    pub fn can_cut_power(&self) -> bool {
        Disk::is_supported()
    }

    /// Cuts the power, unless it has failed already. The code that uses the directory notices nothing, but whatever it
    /// does from now on is lost. Drop it, and call [`restart`](Self::restart).
    ///
    /// The seed 0 loses everything that is not synced, 1 loses nothing, and any other a part.
    pub fn cut_power(&self, seed: u64) {
        self.0.fail(&mut lock(&self.0.state), Fault::PowerCut { seed });
    }

    /// Lets this many more disk operations happen, and [cuts the power](Self::cut_power) before the next. An operation
    /// is a write, an fsync, or a change of a length or a name.
    pub fn cut_power_after(&self, operations: u32, seed: u64) {
        self.set_fuse(Fault::PowerCut { seed }, operations, false);
    }

    /// Kills the process: its disk operations fail, and nothing that it does from now on counts. Drop the code that uses
    /// the directory, and call [`restart`](Self::restart). What is not synced stays in the page cache.
    pub fn kill(&self) {
        self.0.fail(&mut lock(&self.0.state), Fault::Kill);
    }

    /// Lets this many more disk operations happen, and [kills](Self::kill) the process before the next.
    pub fn kill_after(&self, operations: u32) {
        self.set_fuse(Fault::Kill, operations, false);
    }

    pub(crate) fn set_fuse(&self, fault: Fault, operations: u32, counts_only_syncs: bool) {
        lock(&self.0.state).fuse = Some(Fuse { fault, operations, counts_only_syncs });
    }

    /// Whether neither a power cut nor a kill has come since the last restart. A write counts as acknowledged only if
    /// this holds after it.
    #[must_use]
    pub fn is_running(&self) -> bool {
        self.0.is_running()
    }

    /// Ends a power cut or a kill, and cancels one that is still to come. It builds the directory anew from what has
    /// survived, so that the old handles, mappings and locks reach nothing. Returns what a cut has lost.
    ///
    /// # Errors
    ///
    /// If the model could not read or write a file at some time, as for lack of descriptors or of a permission.
    pub fn restart(&self) -> io::Result<Vec<Loss>> {
        self.restart_with(false)
    }

    /// `has_survivor` says that another process has outlived the kill. It keeps its handles.
    pub(crate) fn restart_with(&self, has_survivor: bool) -> io::Result<Vec<Loss>> {
        let mut state = lock(&self.0.state);
        state.fuse = None;
        state.interrupted = None;
        let losses = state.losses.take();
        state.disk.rebuild(has_survivor)?;
        self.0.epoch.fetch_add((!self.is_running()).into(), Ordering::AcqRel);
        Ok(losses.unwrap_or_default())
    }

    /// Replaces the directory's path and its random names, which differ between runs. Not a stable API.
    #[doc(hidden)]
    #[must_use]
    pub fn stable(&self, text: &str) -> String {
        let text = text.replace(&*self.0.path.to_string_lossy(), "DIRECTORY");
        lock(&self.0.state).disk.without_random_names(text)
    }

    /// Lets the simulator decide about each disk operation.
    #[doc(hidden)]
    pub fn set_injector(
        &self,
        injector: impl Fn(DiskOperation) -> Option<Injected> + Send + 'static,
    ) {
        lock(&self.0.state).injector = Some(Box::new(injector));
    }

    /// What the power cut has lost, until the restart.
    #[doc(hidden)]
    #[must_use]
    pub fn losses(&self) -> Vec<Loss> {
        lock(&self.0.state).losses.clone().unwrap_or_default()
    }

    /// The operation before which the directory has failed, in words.
    #[doc(hidden)]
    #[must_use]
    pub fn interrupted(&self) -> Option<String> {
        lock(&self.0.state).interrupted.clone()
    }

    /// Whether any file has ever had data. Not a stable API.
    #[doc(hidden)]
    #[must_use]
    pub fn was_written(&self) -> bool {
        lock(&self.0.state).disk.was_written()
    }

    pub(crate) fn was_synced(&self) -> bool {
        lock(&self.0.state).disk.was_synced()
    }

    pub(crate) fn liveness(&self) -> Liveness {
        Liveness { epoch: self.0.epoch.clone(), since: self.0.epoch.load(Ordering::Acquire) }
    }

    pub(crate) fn before_failure(&self, listener: impl FnMut() -> bool + Send + 'static) {
        lock(&self.0.state).listeners.push(Box::new(listener));
    }
}

impl fmt::Debug for Directory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Directory").field(&self.0.path).finish()
    }
}

impl Shared {
    fn is_running(&self) -> bool {
        self.epoch.load(Ordering::Acquire).is_multiple_of(2)
    }

    fn fail(&self, state: &mut State, fault: Fault) {
        state.fuse = None;
        if self.is_running() {
            state.listeners.retain_mut(|listener| listener());
            self.epoch.fetch_add(1, Ordering::AcqRel);
        }
        state.disk.freeze();
        if let (Fault::PowerCut { seed }, None) = (fault, &state.losses) {
            state.losses = Some(state.disk.cut(seed));
        }
    }
}

/// `TempDir` alone would leave a read-only directory behind.
impl Drop for Shared {
    fn drop(&mut self) {
        let _ = remove_tree(&self.path);
    }
}

/// A number that no other thread has had.
fn this_thread() -> u64 {
    static NEXT: AtomicU64 = AtomicU64::new(0);
    thread_local!(static NUMBER: u64 = NEXT.fetch_add(1, Ordering::Relaxed));
    NUMBER.with(|number| *number)
}

impl Liveness {
    pub(crate) fn is_running(&self) -> bool {
        self.since.is_multiple_of(2) && self.epoch.load(Ordering::Acquire) == self.since
    }
}
