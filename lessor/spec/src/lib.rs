//! An executable specification of the lease engine that docs/reference/semantics.md describes.
//!
//! [`Core`] models the results and effects of each call to a [`Lessor`](lessor::Lessor). [`Specification`] checks the
//! outputs, state and timer of a [`Member`](lessor::Member) after each input.
//!
//! ```
//! use std::num::NonZeroU32;
//! use std::time::Duration;
//!
//! use lessor::{Command, Input, LeaseId, Ttl};
//! use lessor_spec::{Core, SECOND};
//!
//! let revokes_per_second = NonZeroU32::new(1_000).unwrap();
//! let mut core = Core::new(revokes_per_second, Duration::from_secs(3), Duration::from_secs(300));
//! let id = LeaseId::new(7).unwrap();
//! core.input(0, &Input::Promote { extend: Duration::ZERO });
//! core.input(0, &Input::Apply(Command::Grant { id, ttl: Ttl::from_secs(10) }));
//!
//! assert!(core.input(9 * SECOND, &Input::Timeout).expired.is_empty());
//! assert_eq!(core.input(10 * SECOND, &Input::Timeout).expired, [id]);
//! ```

mod check;
mod clause;
mod core;
mod digest;
mod display;
#[doc(hidden)]
pub mod harness;
mod request;
mod specification;
mod store;

/// Formats responses, changes and outputs for traces and error messages.
pub mod words {
    pub use crate::display::{
        SHOWN, answer, changes, ids_in_words, keys, list, millis, output, proposal,
    };
}

pub use self::clause::{Clause, Deviation};
pub use self::core::{Core, Expected, MILLI, Row, SECOND, nanos};
pub use self::specification::Specification;
