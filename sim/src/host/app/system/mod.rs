//! The operating system of a user's process: its sockets, name lookups, signals and blocking threads.

use std::sync::Arc;

use lessor_sim_libc::Call;

use self::kernel::Kernel;
pub(super) use self::member::MemberSystem;
use super::net::ClientNetwork;
use super::process::Process;
use crate::host::Shared;
use crate::host::time::WakerSlot;
use crate::world::{Endpoint, World};

mod blocking;
mod kernel;
mod member;
mod tcp;

pub(super) struct System {
    kernel: Kernel,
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
        Self { kernel: Kernel::new(shared, Endpoint::Client(client), driver), network }
    }

    pub(super) fn configure(&self, runtime: &mut tokio::runtime::Builder) {
        self.kernel.configure(runtime);
    }

    pub(super) fn within<T>(&self, work: impl FnOnce() -> T) -> T {
        self.kernel.within(work)
    }

    /// Does what the process has asked for while it ran.
    pub(super) fn finish_turn(&self, process: &Process) {
        self.kernel.finish_turn(|call| match call {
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
        });
    }

    pub(super) fn raise_sigterm(&self) {
        lessor_sim_libc::raise_sigterm();
    }

    pub(super) fn end(&self) {
        self.kernel.end();
    }
}
