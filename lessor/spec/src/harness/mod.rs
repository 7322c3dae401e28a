//! Members on a fake log, each checked against its specification. Not a stable API.
//!
//! The harness decides nothing. Its caller (a property test, the exhaustive search or a fuzzer)
//! owns the clocks and picks every [`Action`].

mod group;
mod log;
mod node;
mod subject;

pub use self::group::{Action, Group};
pub use self::log::{FakeLog, Proposals};
pub use self::node::{Node, ReadIndex};
pub use self::subject::Subject;
