//! Many scenarios and many seeds, all orders of a few steps, short scenarios of long ones, and injected bugs.

pub mod bank;
#[cfg(madsim)]
pub mod batch;
#[cfg(madsim)]
pub(crate) mod deadline;
#[cfg(madsim)]
pub mod exhaust;
#[cfg(madsim)]
pub mod guided;
#[cfg(madsim)]
pub mod machine;
pub mod mutants;
#[cfg(madsim)]
pub mod pool;
#[cfg(madsim)]
pub mod seeds;
#[cfg(madsim)]
pub mod shrink;
#[cfg(madsim)]
pub mod why;
