//! What the processes of clients and of members have in common: libc's state, and the thread of `spawn_blocking`.

use std::io::Write as _;
use std::sync::Arc;

use lessor_sim_libc::{Call, Settings};

use super::super::addresses;
use super::blocking::BlockingPool;
use crate::host::Shared;
use crate::host::time::WakerSlot;
use crate::world::Endpoint;

pub(super) struct Kernel {
    libc: Arc<lessor_sim_libc::Process>,
    pool: Arc<BlockingPool>,
}

impl Kernel {
    pub(super) fn new(shared: &Shared, machine: Endpoint, driver: &Arc<WakerSlot>) -> Self {
        let (hosts, exiting) = (addresses::hosts(&shared.world()), shared.clone());
        let libc = lessor_sim_libc::Process::new(Settings {
            address: addresses::of(machine),
            hosts,
            waker: driver.clone().into(),
            on_exit: Box::new(move |code| report_exit(&exiting, machine, code)),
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

    /// Does what the process has asked for while it ran.
    pub(super) fn finish_turn(&self, handle: impl FnMut(Call)) {
        self.pool.run();
        std::iter::from_fn(|| self.libc.poll_call()).for_each(handle);
        self.libc.wake_wires();
    }

    pub(super) fn end(&self) {
        // Destructors may have started the thread.
        self.pool.run();
        self.libc.end();
    }
}

fn report_exit(shared: &Shared, machine: Endpoint, code: i32) {
    let what = format!(
        "calls `process::exit({code})`, which ends all tests of this program. Return from it instead"
    );
    let client = if let Endpoint::Client(client) = machine { Some(client) } else { None };
    // libtest would drop what it has captured.
    let _ =
        writeln!(std::io::stderr(), "\n{}", crate::host::abort_text(&shared.world, client, &what));
}
