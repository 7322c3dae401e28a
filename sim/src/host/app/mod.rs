//! An application's clients, as simulated processes.

mod addresses;
mod application;
mod client;
#[cfg(tokio_unstable)]
mod event_loop;
mod logging;
pub mod machine;
#[cfg(tokio_unstable)]
mod member;
mod monitor;
mod net;
mod process;
mod recipes;
mod remote;
mod sandbox;
pub mod server;
mod stand_in;
mod state;
mod storage;
mod supervisor;
#[cfg(all(tokio_unstable, target_os = "linux"))]
mod system;
#[cfg(not(all(tokio_unstable, target_os = "linux")))]
#[path = "system/absent.rs"]
mod system;
#[cfg(tokio_unstable)]
mod tasks;

pub use self::addresses::member_name;
pub(crate) use self::application::{AnyApplication, Application, Store, WrapStore};
pub use self::client::{Client, ClientError};
pub(crate) use self::logging::LogFilter;
#[cfg(feature = "cli")]
pub(crate) use self::logging::is_of_application;
#[cfg(tokio_unstable)]
pub(super) use self::member::on_tokio;
pub use self::net::Listener;
pub(super) use self::recipes::recipes;
pub use self::state::RunStatus;
pub(crate) use self::state::{Condition, When};
pub use self::storage::Storage;
pub(super) use self::supervisor::Supervisor;
pub(super) use self::system::{
    control_threads, enter_run, reserve_descriptors, take_refused_thread,
};

/// The prefix of the line in which a process of the test program reports the turn and the code of a client's `exit`.
pub(crate) const EXIT_MARKER: &str = "lessor-sim: exit in turn ";
