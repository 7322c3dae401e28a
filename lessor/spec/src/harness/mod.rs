//! What `lessor-sim` shares with the tests of the other crates, which cannot depend on it. Not a stable API.
//!
//! A [`Group`] has members on a fake log, each checked against its specification. It decides nothing. Its caller (a property test, the exhaustive search or a fuzzer)
//! owns the clocks and picks every [`Action`].

mod group;
mod log;
mod node;
pub mod seeds;
pub mod shell;
mod subject;

pub use self::group::{Action, Group};
pub use self::log::{FakeLog, Proposals};
pub use self::node::{Node, ReadIndex};
pub use self::subject::Subject;
