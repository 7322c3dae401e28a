//! Lease storage: the [`Backend`] trait, with implementations in memory and on redb.

mod error;
mod lock_check;
mod memory;
mod recovery;
#[cfg(feature = "redb")]
mod redb;
mod retry;
mod store;

pub use self::error::BackendError;
pub use self::lock_check::LockCheck;
pub use self::memory::MemoryBackend;
#[cfg(feature = "tokio")]
pub(crate) use self::recovery::RecoveryWait;
pub use self::recovery::{announce_recovery, announce_recovery_at, await_recovery};
#[cfg(feature = "redb")]
pub use self::redb::{Files, HostTables, IsAt, OpenFile, RedbBackend};
pub use self::retry::DeletionRetry;
pub use self::store::{Backend, Stored, Undeleted};
