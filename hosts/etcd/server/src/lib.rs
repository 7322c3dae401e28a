//! The code of `lessor-server`, so that `lessor-etcd-sim` can run it too. It has no stable API.

use std::sync::{Mutex, MutexGuard, PoisonError};

#[doc(hidden)]
pub use self::program::main;

mod admission;
mod budget;
mod certificate;
mod class;
mod compactor;
mod config;
mod connection;
mod data_dir;
mod defrag;
#[doc(hidden)]
pub mod embedded;
mod engine;
mod flags;
mod identity;
#[doc(hidden)]
pub mod knobs;
mod lifecycle;
mod listener;
mod log_queue;
mod logging;
mod monitor;
mod native;
mod peer_access;
mod program;
mod prometheus;
mod recorder;
mod renew_deadlines;
mod revision;
mod rpc;
mod series;
mod service;
mod serving;
mod snapshot;
mod status;
mod tls;
mod tls_reload;

/// Why the server exits.
struct Failure {
    code: u8,
    message: String,
}

impl Failure {
    /// A restart with the same flags would not help.
    fn flags(message: String) -> Self {
        Self { code: 2, message }
    }
}

impl From<String> for Failure {
    fn from(message: String) -> Self {
        Self { code: 1, message }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
