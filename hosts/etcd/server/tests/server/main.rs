//! Runs the real program, on loopback ports of its own.

mod admin;
mod advice;
mod bystanders;
mod client;
mod cluster;
mod config_file;
mod conflict;
mod cors;
mod defrag;
mod environment;
mod flags;
mod imports;
mod limits;
mod lost_locks;
mod native;
mod operation;
mod pasts;
mod peer_access;
mod process;
mod protocol;
mod recovery;
mod released;
mod required_leader;
mod shared_authority;
mod tls;
