//! The async driver of a [`Member`](crate::Member). It waits for events, feeds them to the member, and executes the
//! outputs in order. All decisions about leases are the member's.
//!
//! ```text
//!   Handle ──requests──▶ ┌────────┐ ──commit──▶ Backend (blocking, one at a time)
//!   Log ─────events────▶ │ Member │ ──propose─▶ Log
//!   Runtime ──time─────▶ └────────┘ ──answer──▶ Handle
//! ```
//!
//! The driver keeps serving while a commit is in flight. The member holds back the responses that depend on it, and
//! changes that arrive meanwhile share the next commit.

mod bridge;
mod call;
mod error;
mod event_loop;
mod executor;
mod exit;
mod expired;
#[cfg(feature = "recording")]
mod flight_recorder;
mod flush;
mod forward;
mod handle;
mod keep_alive;
mod lock_gate;
mod log;
#[cfg(feature = "metrics")]
mod metrics;
mod off_thread;
#[cfg(feature = "redb")]
mod open;
mod pinned;
pub(crate) mod platform;
pub(crate) mod proxy;
#[cfg(feature = "recording")]
mod recording_files;
mod rejection;
mod runtime;
mod snapshot;
mod startup;
mod subscribers;
mod suspend;
mod watch;
pub(crate) mod watchers;

pub use self::bridge::{Bridge, BridgeLog, LogCall};
pub use self::error::{CallError, DriverError};
pub use self::event_loop::Driver;
pub use self::executor::Executor;
pub use self::expired::Expired;
#[cfg(feature = "recording")]
pub use self::flight_recorder::FlightRecorder;
pub use self::forward::{Forward, Forwarded};
pub use self::handle::{Handle, Replied, WeakHandle};
pub use self::keep_alive::KeepAlive;
pub(crate) use self::keep_alive::{Probe, may_succeed_later};
pub use self::log::{LocalLog, Log, LogError};
#[cfg(feature = "redb")]
pub use self::open::{open, open_observed, open_store};
pub(crate) use self::platform::Milestone;
#[cfg(feature = "recording")]
pub use self::recording_files::RecordingFiles;
pub use self::rejection::{Rejection, RejectionKind};
pub use self::runtime::{Runtime, TokioRuntime};
pub use self::subscribers::Missed;
pub use self::watch::Watch;
pub use self::watchers::WatchEvent;
pub(crate) use self::watchers::{QUEUES, Scope};
pub use crate::limits::RequestTooLarge;
pub use crate::{Granted, LogEvent, Observer};
