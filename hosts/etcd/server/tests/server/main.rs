//! Runs the real program, on loopback ports of its own.

mod client;
mod cluster;
mod flags;
mod limits;
mod process;
mod protocol;
mod released;
#[path = "../../../../raft/tests/it/timing.rs"]
mod timing;
mod tls;
