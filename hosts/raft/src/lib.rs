//! The lease engine of [`lessor`] on several machines. Each member stores all leases, and the group serves as long as a
//! majority runs. If the leader fails, requests wait or fail until the others have elected a new one, which can take 4 s.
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
//! Other processes get a handle from [`connect`].
//!
//! The consensus is [`raft`], the Raft of TiKV. [`RaftLog`] puts it under the driver of the lease engine, over any
//! [`Transport`]; `cargo sim fuzz --log raft` runs the same code in the simulator.

use std::sync::{Mutex, MutexGuard, PoisonError};

mod admin;
mod advice;
mod bar;
mod codec;
mod config;
mod directory;
mod error;
#[cfg(test)]
mod format_tests;
#[cfg(test)]
mod fuzz_tests;
mod group;
mod identity;
mod knobs;
mod limits;
mod lineage;
mod log;
#[cfg(feature = "metrics")]
mod metrics;
mod open;
mod peer;
mod rank;
mod recovery;
mod remote;
mod roster;
mod startup;
mod storage;
mod transport;

pub use self::admin::{Admin, AdminError, status};
pub use self::bar::{Bar, BarCause};
pub use self::config::{Config, Settings};
pub use self::error::{OpenError, RaftError, Remedy};
pub use self::group::{Group, GroupError, GroupMember, MemberState, Status, Wait};
pub use self::log::RaftLog;
pub use self::open::{StoreInfo, open, open_with, open_with_backend, open_with_group};
pub use self::recovery::{
    Salvaged, compact, leave_group, leave_group_with_backend, restore, resume,
    resume_after_rehearsal, salvage,
};
pub use self::remote::client::{ClientConfig, ConnectError, connect, connect_with};
pub use self::remote::listener::ClientListener;
pub use self::roster::{Roster, RosterEntry, is_replacement_id, member_id};
pub use self::transport::Transport;
pub use self::transport::handshake::{Refusal, RefusalKind, Security};
#[cfg(feature = "tls")]
pub use self::transport::pem::TlsError;
pub use self::transport::tcp::Tcp;
#[cfg(feature = "tls")]
pub use self::transport::tls::Tls;

/// The version of redb whose types appear in this crate's API.
pub use redb;

/// What `lessor-sim` and our programs need of this crate. The hidden methods and fields of public types serve the same
/// users. None of it is a stable API.
#[doc(hidden)]
pub mod internal {
    pub use crate::advice::{Advice, Diagnosis, Reader};
    pub use crate::open::open_on;
    pub use crate::peer::{SavedLog, Stats};
    pub use crate::recovery::{Recovery, detach};
    pub use crate::remote::client::start_client;
    pub use crate::remote::listener::ClientPort;
    pub use crate::remote::server::{ClientServer, Engine, Outcome};
    pub use crate::startup::{Server, Startup};
    pub use crate::storage::backend::StreamingBackend;
    pub use crate::storage::backup::{BackupSource, strip_log};
    pub use crate::storage::disk::saved_starts;
    pub use crate::storage::files::FileSystem;
    pub use crate::storage::journal_file::{BesideStore, reject_orphaned_journal};
    pub use crate::storage::snapshot::Spools;
    pub use crate::transport::activity::Activity;
    pub use crate::transport::describe::{StreamDescriber, describe_message};
    #[cfg(feature = "tls")]
    pub use crate::transport::pem::{PemFile, explain_handshake, provider};
    pub use crate::transport::platform::{
        ByteStream, Callback, Listener, Platform, Stream, TokioPlatform,
    };

    pub mod knobs {
        pub use crate::knobs::*;
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
