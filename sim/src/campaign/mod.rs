//! Runs many scenarios: campaigns over seeds, shrinking, model checking and injected bugs.

#[cfg(feature = "cli")]
pub mod bank;
#[cfg(feature = "cli")]
pub mod batch;
pub(crate) mod deadline;
#[cfg(feature = "cli")]
pub mod exhaust;
mod fingerprint;
#[cfg(feature = "cli")]
pub mod guided;
#[cfg(feature = "cli")]
pub mod machine;
#[cfg(feature = "cli")]
pub mod mutants;
pub mod pool;
#[cfg(feature = "cli")]
pub mod seeds;
pub mod shrink;
#[cfg(feature = "cli")]
pub mod why;

pub(crate) use self::fingerprint::fingerprint;
