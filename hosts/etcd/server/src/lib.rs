//! The code of `lessor-server`, so that `lessor-etcd-sim` can run it too. It has no stable API.
//!
//! An application's simulation needs only the gRPC service. So the module `program` is behind the feature `cli`, and no
//! other module may import it.
#![cfg_attr(not(feature = "cli"), allow(dead_code, reason = "the program uses the rest"))]

use std::sync::{Mutex, MutexGuard, PoisonError};

use self::failure::Failure;

mod admission;
mod compactor;
mod config;
mod connection;
mod data_dir;
mod defrag;
mod embedded;
mod engine;
mod failure;
mod identity;
mod knobs;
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

/// What the program and `lessor-etcd-sim` call.
#[doc(hidden)]
pub mod internal {
    #[cfg(feature = "cli")]
    pub use crate::program::main;

    pub mod embedded {
        pub use crate::embedded::*;
    }

    pub mod knobs {
        pub use crate::knobs::*;
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
