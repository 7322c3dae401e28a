//! The code of `lessor-server`, so that `lessor-etcd-sim` can run it too. It has no stable API.
//!
//! An application's simulation needs only the gRPC service. So the module `program` is behind the feature `cli`, and no
//! other module may import it.
#![cfg_attr(not(feature = "cli"), allow(dead_code, reason = "the program uses the rest"))]

use std::sync::{Mutex, MutexGuard, PoisonError};

use self::failure::Failure;
#[cfg(feature = "cli")]
#[doc(hidden)]
pub use self::program::main;

mod admission;
mod compactor;
mod config;
mod connection;
mod data_dir;
mod defrag;
#[doc(hidden)]
pub mod embedded;
mod engine;
mod failure;
mod identity;
#[doc(hidden)]
pub mod knobs;
mod lifecycle;
mod limits;
mod machine;
mod monitor;
mod native;
#[cfg(feature = "cli")]
mod program;
mod remedy;
mod renew_deadlines;
mod revision;
mod rpc;
mod series;
mod service;
mod status;
mod url;

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
