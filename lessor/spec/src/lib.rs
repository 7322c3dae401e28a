//! What a lease engine must do, as docs/SEMANTICS.md says it, in a form that can be run beside one.
//!
//! [`Core`] says what each call of a [`Lessor`](lessor::Lessor) must answer and emit. [`Specification`]
//! judges a [`Member`](lessor::Member): whatever it decides, says and holds after each input.

mod clause;
mod core;
mod digest;
#[doc(hidden)]
pub mod harness;
mod judge;
mod serve;
mod specification;
mod store;
pub mod words;

pub use self::clause::{Clause, Deviation};
pub use self::core::{Core, Expected, MILLI, Row, SECOND, nanos};
pub use self::specification::Specification;
