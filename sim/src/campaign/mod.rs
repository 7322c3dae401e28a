//! Runs many scenarios: campaigns over seeds, shrinking, model checking and injected bugs.

pub(crate) mod answers;
#[cfg(feature = "cli")]
pub(crate) mod bank;
#[cfg(feature = "cli")]
pub(crate) mod batch;
pub(crate) mod deadline;
#[cfg(feature = "cli")]
pub(crate) mod exhaust;
#[cfg(feature = "cli")]
pub(crate) mod files;
mod fingerprint;
pub(crate) mod guided;
pub(crate) mod moved_cuts;
#[cfg(feature = "cli")]
pub(crate) mod mutants;
pub(crate) mod pool;
pub(crate) mod results;
pub(crate) mod seeds;
pub(crate) mod shrink;
pub(crate) mod summary;
#[cfg(feature = "cli")]
pub(crate) mod why;

pub(crate) use self::fingerprint::{EXPECTATION, fails_like, fingerprint, property_of};
