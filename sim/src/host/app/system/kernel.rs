//! What the processes of clients and of members have in common: libc's state, and the thread of `spawn_blocking`.

use std::io::Write as _;
use std::sync::Arc;

use lessor_sim_libc::{Call, Settings};

use super::super::addresses;
use super::super::application::ProcessOptions;
use super::blocking::BlockingPool;
use crate::host::Shared;
use crate::host::time::WakerSlot;
use crate::world::Endpoint;

/// This exceeds Linux's highest PID, so that a signal to a simulated process reaches no real one.
const FIRST_PROCESS_ID: i32 = 5_000_000;

pub(super) struct Kernel {
    libc: Arc<lessor_sim_libc::Process>,
    pool: Arc<BlockingPool>,
}

impl Kernel {
    /// `options` is `None` for a member.
    pub(super) fn new(
        shared: &Shared,
        machine: Endpoint,
        driver: &Arc<WakerSlot>,
        options: Option<&ProcessOptions>,
    ) -> Self {
        let world = shared.world();
        let is_isolated = options.is_some_and(|it| it.is_isolated);
        let (host_name, process_id) = match machine {
            Endpoint::Member(member) => (addresses::member_name(member), None),
            Endpoint::Client(client) => {
                let number = world.clients[client].starts() * world.clients.names().len() as u64
                    + client as u64;
                let id = FIRST_PROCESS_ID.saturating_add(number.try_into().unwrap_or(i32::MAX));
                (world.clients.name(client).to_owned(), is_isolated.then_some(id))
            }
        };
        let exiting = shared.clone();
        let may_crash = is_isolated && options.is_some_and(|it| it.allows_crashes);
        let libc = lessor_sim_libc::Process::new(Settings {
            host_name,
            process_id,
            address: addresses::of(machine),
            hosts: addresses::hosts(&world),
            waker: driver.clone().into(),
            on_exit: Box::new(move |code| report_exit(&exiting, machine, code, may_crash)),
        });
        Self { pool: BlockingPool::new(libc.clone(), driver.clone()), libc }
    }

    pub(super) fn configure(&self, runtime: &mut tokio::runtime::Builder) {
        self.pool.configure(runtime.enable_io());
    }

    pub(super) fn within<T>(&self, work: impl FnOnce() -> T) -> T {
        let _entered = self.libc.enter();
        work()
    }

    /// Runs the blocking work, and handles the libc calls, that the process queued during its turn.
    pub(super) fn finish_turn(&self, handle: impl FnMut(Call)) {
        self.pool.run();
        std::iter::from_fn(|| self.libc.poll_call()).for_each(handle);
        self.libc.wake_wires();
    }

    pub(super) fn end(&self) {
        // Destructors may have started the blocking thread.
        self.pool.run();
        self.libc.end();
    }
}

fn report_exit(shared: &Shared, machine: Endpoint, code: i32, may_crash: bool) {
    let what = if may_crash {
        let turn = shared.world().clients.turns();
        let _ = writeln!(std::io::stderr(), "\n{}{turn} {code}", super::super::EXIT_MARKER);
        format!("calls `process::exit({code})` again, or in a destructor. Return from it instead")
    } else {
        format!(
            "calls `process::exit({code})`, which ends all tests of this program. If it does so by design, add \
             `.process_per_seed().allow_crashes()` to the simulation"
        )
    };
    let client = if let Endpoint::Client(client) = machine { Some(client) } else { None };
    // Write to stderr directly, because libtest's captured output would be lost at the exit.
    let _ =
        writeln!(std::io::stderr(), "\n{}", crate::host::abort_text(&shared.world, client, &what));
}
