//! An executable specification of the lease engine that docs/reference/semantics.md describes.
//!
//! [`Core`] models the results and effects of each call to a [`Lessor`](lessor::Lessor). [`Specification`] checks the
//! outputs, state and timer of a [`Member`](lessor::Member) after each input.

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
