//! Runs many scenarios: campaigns over seeds, shrinking, model checking and injected bugs.

pub(crate) mod answers;
#[cfg(not(lessor_sim_no_cli))]
pub mod bank;
#[cfg(not(lessor_sim_no_cli))]
pub mod batch;
pub(crate) mod deadline;
#[cfg(not(lessor_sim_no_cli))]
pub mod exhaust;
#[cfg(not(lessor_sim_no_cli))]
pub(crate) mod files;
mod fingerprint;
#[cfg(not(lessor_sim_no_cli))]
pub mod guided;
#[cfg(not(lessor_sim_no_cli))]
pub mod machine;
#[cfg(not(lessor_sim_no_cli))]
pub mod mutants;
pub mod pool;
pub(crate) mod results;
#[cfg(not(lessor_sim_no_cli))]
pub mod seeds;
pub mod shrink;
pub(crate) mod summary;
#[cfg(not(lessor_sim_no_cli))]
pub mod why;

pub(crate) use self::fingerprint::{EXPECTATION, fails_like, fingerprint, property_of};
