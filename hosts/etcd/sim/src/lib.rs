//! Runs a program that was written for etcd under lessor's simulator. Each simulated member runs the code of
//! `lessor-server` on Raft, and seeds add what etcd's users meet: failovers, broken streams, timeouts and compactions.
//!
//! Start a test with [`etcd_simulation`], and give the program the URLs of [`endpoints`]. On Linux its own
//! `etcd_client::Client::connect` then reaches the simulated members. docs/simulate/etcd-programs.md is the guide.
//!
//! ```no_run
//! # mod my_app { pub async fn run(_: Vec<String>) -> Result<(), lessor_sim::ClientError> { Ok(()) } }
//! use lessor_etcd_sim::{endpoints, etcd_simulation};
//!
//! etcd_simulation(|| ())
//!     .clients(["a", "b"], async |client| my_app::run(endpoints(&client)).await)
//!     .deny_all_warnings()
//!     .run();
//! ```

use std::fmt::Debug;

use lessor_etcd::with_tables;
pub use lessor_sim::scenario::Script;
pub use lessor_sim::{Client, Simulation};

pub use self::channel::Channel;
#[cfg(feature = "etcd-client")]
pub use self::connect::connect;

mod channel;
#[cfg(feature = "etcd-client")]
mod connect;
mod describe;
mod etcd;
mod frame;
mod grpc;
mod member;
mod monitor;
mod rpc;

/// What this crate's own tests need. None of it is a stable API.
#[doc(hidden)]
pub mod internal {
    pub mod describe {
        pub use crate::describe::*;
    }

    pub mod rpc {
        pub use crate::rpc::*;
    }
}

#[cfg(not(tokio_unstable))]
compile_error!(
    "lessor-etcd-sim needs `--cfg tokio_unstable`; add it to the rustflags beside `--cfg madsim`"
);

/// A simulation for a program that runs on etcd in production. It is a [`simulation`] whose seeds also switch on the
/// behaviours in which etcd is harsher than `lessor-server`.
pub fn etcd_simulation<S: Debug + Send + 'static>(
    new_state: impl Fn() -> S + Send + Sync + 'static,
) -> Simulation<S> {
    simulation(new_state).behaviours(&etcd::BEHAVIOURS)
}

/// A simulation whose members are `lessor-server`s. `new_state` creates the shared state of each run, as for
/// [`Simulation::new`]. Do not call its method `store`.
pub fn simulation<S: Debug + Send + 'static>(
    new_state: impl Fn() -> S + Send + Sync + 'static,
) -> Simulation<S> {
    Simulation::new(new_state)
        .servers_with_state(with_tables, |_, _, store| member::open(store))
        .monitor(monitor::EtcdMonitor::for_run, &monitor::WARNINGS)
}

/// The members' URLs, such as `http://member-1:2379`, for the program's settings. Only on Linux can its own sockets reach
/// them.
///
/// # Panics
///
/// If the test has not begun with [`etcd_simulation`] or [`simulation`].
#[must_use]
#[track_caller]
pub fn endpoints<S: Debug + Send + 'static>(client: &Client<S>) -> Vec<String> {
    assert!(
        client.has_servers(),
        "the members are no etcd servers; begin the test with `lessor_etcd_sim::simulation` or `etcd_simulation`"
    );
    client.members().into_iter().map(channel::url).collect()
}
