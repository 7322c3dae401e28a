//! Programs on the stock etcd-client. `LESSOR_SIM_SEEDS=2000` runs the correct ones for longer.
#![expect(
    clippy::disallowed_methods,
    reason = "applications use what the simulator's own code must not"
)]

// The example is a workspace of its own. Including its files lets it share this build.
extern crate self as discovery;

mod baseline;
mod correct;
#[path = "../../../../../examples/discovery/tests/discovery.rs"]
mod example;
mod holders;
#[path = "../../../../../examples/discovery/src/lib.rs"]
mod library;
mod mistakes;
mod on_etcd;
mod outage;
mod questions;
mod reports;
mod scripts;
mod warnings;

pub use self::library::*;
