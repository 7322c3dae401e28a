//! A node on tokio.

mod leases;
mod runtimes;
mod spawnable;
