//! A simulated process, and which one a thread is in.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::marker::PhantomData;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Waker;

use crate::HAS_OVERRIDES;
use crate::socket::{Attempt, Backlog, Sockets};
use crate::wire::Wires;

thread_local! {
    static CURRENT: RefCell<Option<Arc<Process>>> = const { RefCell::new(None) };
    /// Guards `CURRENT`, whose first use on a thread allocates to register a destructor. This flag has no destructor.
    static HAS_ENTERED: Cell<bool> = const { Cell::new(false) };
    static IS_SIMULATION: Cell<bool> = const { Cell::new(false) };
    static HAS_REFUSED_THREAD: Cell<bool> = const { Cell::new(false) };
    /// On the thread of a run, the state of the generator that stands in for the system's.
    static RUN_RANDOM: Cell<Option<u64>> = const { Cell::new(None) };
}

/// What a process knows of its surroundings.
pub struct Settings {
    /// The name of the process's machine.
    pub host_name: String,
    /// The process ID. With `None`, the process sees the test program's ID.
    pub process_id: Option<i32>,
    /// The process's own IP address.
    pub address: Ipv4Addr,
    /// The hosts that the process can resolve, keyed by lower-case name.
    pub hosts: BTreeMap<String, Ipv4Addr>,
    /// Woken when one of the process's sockets may have become ready.
    pub waker: Waker,
    /// Called with the exit code when the process calls `exit`, before the test program exits.
    pub on_exit: Box<dyn Fn(i32) + Send + Sync>,
}

/// What a process needs from the simulator.
pub enum Call {
    /// The process connects to this address.
    Connect(SocketAddr, Attempt),
    /// The process listens at this address.
    Listen(SocketAddr, Backlog),
    /// The process has installed a handler for SIGTERM.
    CatchSigterm,
    /// A call has failed, for this reason.
    Refused(String),
    /// A call has failed only because the test program has too many open files.
    OutOfDescriptors,
}

/// The state of one process that a kernel would keep.
pub struct Process {
    pub(crate) settings: Settings,
    pub(crate) sockets: Mutex<Sockets>,
    pub(crate) wires: Arc<Wires>,
    calls: Mutex<VecDeque<Call>>,
    admits_thread: AtomicBool,
}

/// A guard that makes the thread leave the process when it is dropped.
pub struct Entered(Option<Arc<Process>>, PhantomData<*const ()>);

impl Process {
    /// A process without sockets.
    #[must_use]
    pub fn new(settings: Settings) -> Arc<Self> {
        if !HAS_OVERRIDES {
            panic!(
                "a simulated process would reach the real network, because this program cannot override libc; \
                link it dynamically, for x86, Arm or RISC-V"
            );
        }
        let wires = Arc::new(Wires::new(settings.waker.clone()));
        Arc::new(Self {
            settings,
            sockets: Mutex::default(),
            wires,
            calls: Mutex::default(),
            admits_thread: AtomicBool::new(false),
        })
    }

    /// Attributes this thread's libc calls to the process, until the guard is dropped.
    #[must_use]
    pub fn enter(self: &Arc<Self>) -> Entered {
        let outer = CURRENT.replace(Some(self.clone()));
        HAS_ENTERED.set(true);
        Entered(outer, PhantomData)
    }

    /// Lets the process's next `pthread_create` succeed. The caller must keep the new thread from running concurrently
    /// with the simulation.
    pub fn admit_thread(&self) {
        self.admits_thread.store(true, Ordering::Relaxed);
    }

    /// Returns the process's oldest call that the simulator has not seen.
    pub fn poll_call(&self) -> Option<Call> {
        lock(&self.calls).pop_front()
    }

    /// Wakes the tasks whose [`Wire`](crate::Wire) has become ready. Call it whenever the process has run.
    pub fn wake_wires(&self) {
        self.wires.wake_ready();
    }

    /// Closes the process's sockets, even those that it has not dropped. Data already written can still be read.
    pub fn end(&self) {
        self.wires.end();
    }

    pub(crate) fn current() -> Option<Arc<Self>> {
        HAS_ENTERED.get().then_some(())?;
        CURRENT.try_with(|current| current.try_borrow().ok()?.clone()).ok()?
    }

    pub(crate) fn push(&self, call: Call) {
        lock(&self.calls).push_back(call);
    }

    pub(crate) fn resolve(&self, name: &str) -> Option<IpAddr> {
        let lower = name.trim_end_matches('.').to_ascii_lowercase();
        let local = (lower == "localhost").then_some(Ipv4Addr::LOCALHOST);
        let host = self.settings.hosts.get(&lower).copied().or(local);
        let address = host.map(IpAddr::V4).or_else(|| name.parse().ok());
        if address.is_none() {
            let hosts = Vec::from_iter(self.settings.hosts.keys().map(String::as_str)).join(", ");
            self.push(Call::Refused(format!("cannot resolve {name:?}: the hosts are {hosts}")));
        }
        address
    }
}

impl Drop for Entered {
    fn drop(&mut self) {
        // The thread may be exiting.
        let _ = CURRENT.try_with(|current| current.replace(self.0.take()));
    }
}

/// Marks this thread as a simulation's thread. From now on it starts only those threads that a process
/// [admits](Process::admit_thread).
pub fn enter_simulation() {
    IS_SIMULATION.set(true);
}

/// Marks this thread as that of a run. Its random numbers follow from `seed` even while no process is running, and an
/// `exit` fails the test program, whatever its code.
pub fn enter_run(seed: u64) {
    RUN_RANDOM.set(Some(seed));
}

pub(crate) fn is_run() -> bool {
    RUN_RANDOM.get().is_some()
}

/// Returns the next byte of a run's stand-in for the system's generator. The stand-in is
/// apart from madsim's generator, so a draw moves no schedule, and builds without this crate have the same trace.
pub(crate) fn draw_outside_process() -> u8 {
    // Knuth's linear congruential generator of MMIX, whose highest bits are its best.
    let state = RUN_RANDOM
        .get()
        .unwrap_or_default()
        .wrapping_mul(6_364_136_223_846_793_005)
        .wrapping_add(1_442_695_040_888_963_407);
    RUN_RANDOM.set(Some(state));
    state.to_be_bytes()[0]
}

pub(crate) fn may_start_thread() -> bool {
    match Process::current() {
        Some(process) => process.admits_thread.swap(false, Ordering::Relaxed),
        None => {
            HAS_REFUSED_THREAD.set(IS_SIMULATION.get());
            !IS_SIMULATION.get()
        }
    }
}

/// Whether this simulation has refused a thread outside any process, since the last call.
pub fn take_refused_thread() -> bool {
    HAS_REFUSED_THREAD.take()
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
