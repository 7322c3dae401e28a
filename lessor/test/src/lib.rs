//! Property tests for your own service on [`lessor`], in an ordinary `cargo test`.
//!
//! Implement [`Host`], and a [`Model`] of what its clients know. A host of lessor's own requests
//! needs no model: [`check`] it against random [`steps`]. Those are requests, waits, kills, power
//! cuts and disk errors. The host keeps its files in a real [`Directory`], and time is virtual.
//!
//! ```should_panic
//! use std::path::Path;
//!
//! use lessor::{Config, Instant, Standalone, Start};
//! use lessor_test::{Call, Guarantees, Host, HostError};
//! use proptest::prelude::*;
//!
//! /// A host in memory, which forgets to run its timer.
//! struct Cache(Standalone);
//!
//! impl Host for Cache {
//!     fn guarantees() -> Guarantees {
//!         Guarantees::default().without_durability()
//!     }
//!
//!     fn start(_: Instant, config: &Config, _: &Path) -> Result<Self, HostError> {
//!         Ok(Self(Standalone::new(config, Start::new(0, 0))))
//!     }
//!
//!     fn turn(&mut self, now: Instant, calls: Vec<Call>) -> Result<(), HostError> {
//!         for call in calls {
//!             call.reply.send(self.0.request(now, call.arrived, call.request));
//!         }
//!         Ok(())
//!     }
//!
//!     fn deadline(&self) -> Option<Instant> {
//!         None
//!     }
//! }
//!
//! proptest! {
//! #   #![proptest_config(ProptestConfig { failure_persistence: None, ..Default::default() })]
//! #   /*
//!     #[test]
//! #   */
//!     fn cache_keeps_its_promises(steps in lessor_test::steps()) {
//!         lessor_test::check::<Cache>(&steps)?;
//!     }
//! }
//! # cache_keeps_its_promises();
//! ```
//!
//! The test fails with the broken promise and the shrunk run, and a plain test to paste follows:
//!
//! ```text
//! expected lease 1, whose TTL is 2s, to have ended at 3.001, got "look up lease 1: 0s of 2s left, no items" [H2, timely end]
//!
//!    0.000  the host starts
//!    0.001  grant lease 1, ttl 1s: granted lease 1, ttl 2s, at #2
//!    0.002    reads find lease 1
//!    0.003  the clients wait for up to 9s
//!    6.005  look up lease 1: 0s of 2s left, no items
//! ```
//!
//! `docs/use/property-tests.md` is the guide. [`check_backend`] cuts the power of a `Backend`.
//!
//! # Features
//!
//! - `proptest`, a default: the strategies.
//! - `quickcheck`: [`Step`] is an `Arbitrary` that shrinks.
//! - `tracing`: a [`Transcript`] has the host's lines of `tracing`.

#[cfg(feature = "quickcheck")]
mod arbitrary;
mod backend;
mod call;
mod delays;
mod directory;
mod failure;
mod guarantees;
#[expect(missing_docs, reason = "only `internal` exports it")]
mod history;
mod host;
mod leases;
mod model;
mod run;
mod step;
#[cfg(feature = "proptest")]
mod strategy;
#[expect(missing_docs, reason = "only `internal` exports it")]
mod survival;
mod transcript;

pub use self::backend::check_backend;
pub use self::call::{Call, Reply};
pub use self::directory::{Directory, Loss};
pub use self::failure::Failure;
pub use self::guarantees::{Guarantees, RequestKind};
pub use self::host::{Host, HostError, Restore};
pub use self::leases::{GENERATED, Leases};
pub use self::model::{Exchange, Model};
pub use self::run::{check, check_model};
pub use self::step::Step;
#[cfg(feature = "proptest")]
pub use self::strategy::{Draw, command, item, lease_id, request, step, steps, steps_of, ttl};
pub use self::transcript::Transcript;

/// What `lessor-sim` and our tests need of this crate. The hidden methods and fields of public types serve the same
/// users. None of it is a stable API.
#[doc(hidden)]
pub mod internal {
    pub use crate::call::Replies;
    pub use crate::directory::{DiskOperation, Injected};
    pub use crate::guarantees::MOST_MEMBERS;

    pub mod history {
        pub use crate::history::*;
    }

    pub mod survival {
        pub use crate::survival::*;
    }
}

/// Locks a mutex. Poison is ignored, because a host may panic while it writes.
fn lock<T>(mutex: &std::sync::Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}
