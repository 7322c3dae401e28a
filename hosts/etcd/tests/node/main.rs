//! A node on tokio.

mod generated;
mod leases;
mod runtimes;
mod spawnable;
