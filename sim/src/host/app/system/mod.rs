//! The operating system of a user's process: its sockets, name lookups, signals and blocking threads.

use std::sync::Arc;

use lessor_sim_libc::Call;
pub(in crate::host) use lessor_sim_libc::enter_run;
pub(in crate::host) use lessor_sim_libc::take_refused_thread;

use self::kernel::Kernel;
pub(super) use self::member::MemberSystem;
use super::application::Run;
use super::net::ClientNetwork;
use super::process::Process;
use crate::host::Shared;
use crate::host::time::WakerSlot;
use crate::world::{Endpoint, World};

mod blocking;
mod kernel;
mod member;
mod relay;
mod tcp;
mod timers;

pub(super) struct System {
    kernel: Kernel,
    network: Arc<ClientNetwork>,
}

/// Lets the simulator control threads, since madsim would refuse them all, even that of `spawn_blocking`. Call it on
/// the thread of a run.
pub(in crate::host) fn control_threads(runtime: &mut madsim::runtime::Runtime) {
    runtime.set_allow_system_thread(true);
    lessor_sim_libc::enter_simulation();
}

/// Waits until the test program has enough descriptors for a run, and keeps them until the result is dropped.
pub(in crate::host) fn reserve_descriptors(clients: usize, members: u8) -> impl Sized {
    // A runtime uses up to six descriptors, and each socket two. A client may connect twice to each member, and to a
    // few clients.
    let sockets = 2 * (u64::from(members) + clients.min(4) as u64);
    lessor_sim_libc::reserve_descriptors(clients as u64 * (6 + 2 * sockets))
}

impl System {
    pub(super) fn new(shared: &Shared, client: usize, driver: &Arc<WakerSlot>, run: &Run) -> Self {
        let kernel = Kernel::new(shared, Endpoint::Client(client), driver, Some(&run.options));
        Self { kernel, network: run.network.clone() }
    }

    pub(super) fn configure(&self, runtime: &mut tokio::runtime::Builder) {
        self.kernel.configure(runtime);
    }

    pub(super) fn within<T>(&self, work: impl FnOnce() -> T) -> T {
        self.kernel.within(work)
    }

    /// Runs the blocking work, and handles the libc calls, that the process queued during its turn.
    pub(super) fn finish_turn(&self, process: &Process) {
        self.kernel.finish_turn(|call| match call {
                Call::Connect(to, attempt) => tcp::connect(&self.network, process, to, attempt),
                Call::Listen(address, backlog) => tcp::listen(&self.network, process, address, backlog),
                Call::CatchSigterm if process.options.is_isolated => {
                    process.shared.update(World::catch_sigterm);
                }
                Call::CatchSigterm => process.shared.abort(
                    process.client,
                    "handles SIGTERM, and tokio would deliver that to the seeds that run beside this one. Add \
                     `.process_per_seed()` to the simulation, or use `Client::stop_requested`",
                ),
                Call::Refused(why) => process.note_error(&why),
                Call::OutOfDescriptors => process.shared.abort(process.client, tcp::OUT_OF_DESCRIPTORS),
        });
    }

    pub(super) fn raise_sigterm(&self) {
        lessor_sim_libc::raise_sigterm();
    }

    pub(super) fn end(&self) {
        self.kernel.end();
    }
}
