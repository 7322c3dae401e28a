//! An application's clients, as simulated processes.

mod application;
mod client;
mod logging;
mod process;
mod recipes;
mod supervisor;

pub(crate) use self::application::{AnyApplication, Application, Invariant, Store, WrapStore};
pub use self::client::{Client, ClientError};
pub(super) use self::recipes::recipes;
pub(super) use self::supervisor::Supervisor;
