//! The operating system of a user's process: its sockets, name lookups, signals and blocking threads.

use std::io::Write as _;
use std::sync::Arc;

use lessor_sim_libc::{Call, Settings};

use self::blocking::BlockingPool;
use super::addresses;
use super::net::ClientNetwork;
use super::process::Process;
use crate::host::Shared;
use crate::host::time::WakerSlot;
use crate::world::{Endpoint, World};

mod blocking;
mod tcp;

pub(super) struct System {
    libc: Arc<lessor_sim_libc::Process>,
    pool: Arc<BlockingPool>,
    network: Arc<ClientNetwork>,
}

/// Call it on the thread of a run. madsim would refuse all threads, also that of `spawn_blocking`.
pub(in crate::host) fn control_threads(runtime: &mut madsim::runtime::Runtime) {
    runtime.set_allow_system_thread(true);
    lessor_sim_libc::enter_simulation();
}

impl System {
    pub(super) fn new(
        shared: &Shared,
        client: usize,
        driver: &Arc<WakerSlot>,
        network: Arc<ClientNetwork>,
    ) -> Self {
        let (hosts, exiting) = (addresses::hosts(&shared.world()), shared.clone());
        let libc = lessor_sim_libc::Process::new(Settings {
            address: addresses::of(Endpoint::Client(client)),
            hosts,
            waker: driver.clone().into(),
            on_exit: Box::new(move |code| report_exit(&exiting, client, code)),
        });
        Self { pool: BlockingPool::new(libc.clone(), driver.clone()), libc, network }
    }

    pub(super) fn configure(&self, runtime: &mut tokio::runtime::Builder) {
        self.pool.configure(runtime.enable_io());
    }

    pub(super) fn within<T>(&self, work: impl FnOnce() -> T) -> T {
        let _entered = self.libc.enter();
        work()
    }

    /// Does what the process has asked for while it ran.
    pub(super) fn finish_turn(&self, process: &Process) {
        self.pool.run();
        while let Some(call) = self.libc.poll_call() {
            match call {
                Call::Connect(to, attempt) => tcp::connect(&self.network, process, to, attempt),
                Call::Listen(port, backlog) => tcp::listen(&self.network, process, port, backlog),
                Call::CatchSigterm if process.options.is_isolated => {
                    process.shared.update(World::catch_sigterm);
                }
                Call::CatchSigterm => process.shared.abort(
                    process.client,
                    "handles SIGTERM, and tokio would deliver that to the seeds that run beside this one. Add \
                     `.process_per_seed()` to the simulation, or use `Client::stop_requested`",
                ),
                Call::Refused(why) => process.note("call", &why),
            }
        }
        self.libc.wake_wires();
    }

    pub(super) fn raise_sigterm(&self) {
        lessor_sim_libc::raise_sigterm();
    }

    pub(super) fn end(&self) {
        // Destructors may have started the thread.
        self.pool.run();
        self.libc.end();
    }
}

fn report_exit(shared: &Shared, client: usize, code: i32) {
    let what = format!(
        "calls `process::exit({code})`, which ends all tests of this program. Return from the client instead"
    );
    // libtest would drop what it has captured.
    let _ = writeln!(
        std::io::stderr(),
        "\n{}",
        crate::host::abort_text(&shared.world, Some(client), &what)
    );
}
