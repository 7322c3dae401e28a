//! The lease engine of [`lessor`] on several machines: each has all leases, and as long as a majority of them runs,
//! nobody notices that one is gone.
//!
//! ```
//! # #[tokio::main]
//! # async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let directory = tempfile::tempdir()?;
//! # let path = directory.path().join("leases.redb");
//! use lessor::{MemberId, Ttl};
//! use lessor_raft::{Config, open};
//!
//! // A group of one. For three, list all of them, and open one on each machine.
//! let members = [(MemberId(1), "127.0.0.1:0".to_owned())];
//! let leases = open(Config::new(MemberId(1), path, members)).await?;
//! leases.promote().await?; // returns when this member leads
//! let lease = leases.grant(None, Ttl::from_secs(10)).await?;
//! assert_eq!(leases.renew(lease.id).await?, lease.ttl);
//! # Ok(()) }
//! ```
//!
//! The consensus is [`raft`], the Raft of TiKV. [`RaftLog`] puts it under the driver of the lease engine, over any
//! [`Transport`]; `cargo sim fuzz --log raft` runs the same code in the simulator.

#[cfg(test)]
mod format_tests;
mod group;
mod log;
mod memory;
#[cfg(feature = "metrics")]
mod metrics;
mod open;
mod peer;
mod questions;
mod store;
mod stores;
mod tcp;
#[cfg(test)]
mod tests;
#[cfg(feature = "tls")]
mod tls;

pub use self::group::{Group, GroupError, GroupMember, Status};
pub use self::log::{RaftLog, Transport};
pub use self::open::{Config, OpenError, leave_group, open, open_with_group};
pub use self::peer::Settings;
pub use self::questions::status;
pub use self::tcp::{Security, Tcp};
#[cfg(feature = "tls")]
pub use self::tls::{Tls, TlsError};

/// The version of redb whose types appear in this crate's API.
pub use redb;
