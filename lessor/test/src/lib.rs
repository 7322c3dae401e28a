//! Property tests for your own host of [`lessor`], in an ordinary `cargo test`.
//!
//! Implement [`Host`], and [`check`] it against random [`steps`]: requests, waits, kills and power cuts. The host keeps
//! its files in a real [`Directory`], with `std::fs` or any library, and time is virtual.
//!
//! ```
//! use std::path::Path;
//!
//! use lessor::{Command, Config, Instant, Lessor, LogIndex, Request, Response};
//! use lessor_test::{Call, Guarantees, Host, HostError, RequestKind};
//! use proptest::prelude::*;
//!
//! /// A host that only grants, and never runs its timer.
//! struct Forgetful(Lessor);
//!
//! impl Host for Forgetful {
//!     fn guarantees() -> Guarantees {
//!         use RequestKind::{Grant, LeaseOf};
//!         let others = RequestKind::ALL.into_iter().filter(|kind| ![Grant, LeaseOf].contains(kind));
//!         Guarantees::default().without_durability().without_requests(others)
//!     }
//!
//!     fn start(now: Instant, config: &Config, _: &Path) -> Result<Self, HostError> {
//!         let mut lessor = Lessor::new(config);
//!         lessor.promote(now, config.extend);
//!         Ok(Self(lessor))
//!     }
//!
//!     fn turn(&mut self, now: Instant, calls: Vec<Call>) -> Result<(), HostError> {
//!         for call in calls {
//!             let result = match call.request {
//!                 Request::Grant { id, ttl } => {
//!                     let id = id.or(lessor::LeaseId::new(9)).unwrap();
//!                     let granted = Response::Granted { id, ttl, index: LogIndex(1) };
//!                     self.0.apply(now, Command::Grant { id, ttl }).map(|()| granted)
//!                 }
//!                 _ => Ok(Response::LeaseOf(None)),
//!             };
//!             call.reply.send(result.map_err(Into::into));
//!         }
//!         Ok(())
//!     }
//!
//!     fn deadline(&self) -> Option<Instant> {
//!         None
//!     }
//! }
//!
//! let mut runner = proptest::test_runner::TestRunner::deterministic();
//! let result = runner.run(&lessor_test::steps(), |steps| {
//!     lessor_test::check::<Forgetful>(&steps)?;
//!     Ok(())
//! });
//! assert!(result.is_err());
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
mod directory;
mod failure;
mod guarantees;
#[doc(hidden)]
pub mod history;
mod host;
mod judge;
mod run;
mod step;
#[cfg(feature = "proptest")]
mod strategy;
#[doc(hidden)]
pub mod survival;
mod transcript;

pub use self::backend::check_backend;
#[doc(hidden)]
pub use self::call::Replies;
pub use self::call::{Call, Reply};
pub use self::directory::{Directory, Loss};
#[doc(hidden)]
pub use self::directory::{DiskOperation, Injected};
pub use self::failure::Failure;
#[doc(hidden)]
pub use self::guarantees::MOST_MEMBERS;
pub use self::guarantees::{Guarantees, RequestKind};
#[doc(hidden)]
pub use self::host::caught;
pub use self::host::{Host, HostError};
pub use self::run::check;
pub use self::step::Step;
#[cfg(feature = "proptest")]
pub use self::strategy::{command, item, lease_id, request, step, steps, ttl};
pub use self::transcript::Transcript;

/// Locks a mutex. Poison is ignored, because a host may panic while it writes.
fn lock<T>(mutex: &std::sync::Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}
