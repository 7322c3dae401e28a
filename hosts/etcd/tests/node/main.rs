//! A node on tokio.

mod fuzzer;
mod generated;
mod leases;
mod locks;
mod runtimes;
mod setup;
mod spawnable;
