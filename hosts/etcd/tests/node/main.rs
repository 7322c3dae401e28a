//! A node on tokio.

mod generated;
mod leases;
mod locks;
mod runtimes;
mod setup;
mod spawnable;
