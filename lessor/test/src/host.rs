//! The trait through which a test runs the user's host.

use std::path::Path;

use lessor::{Config, Instant};

use crate::{Call, Guarantees, Leases, Model};

/// Why a host has ended. Without a fault, that fails the test.
pub type HostError = Box<dyn std::error::Error + Send + Sync>;

/// What an operator runs on a backup that was put back, before the host starts. It gets the
/// directory, the settings, and the microseconds since 1970.
pub type Restore = fn(&Path, &Config, u64) -> Result<(), HostError>;

/// One process of your host. Its event loop is the test's: each turn gets the time and the requests that have arrived.
///
/// The host may block on its files, which must be in the directory that it is given. It must read no clock, and must not
/// sleep. A kill or a power cut drops it, and nothing that it writes or responds from then on counts.
///
/// `M` is the [`Model`] of its protocol. The default is that of lessor's own requests.
pub trait Host<M: Model = Leases> {
    /// Starts the process from what `directory` holds, which is nothing at first. Use `config` for the core: each
    /// case draws its checkpoint interval, its minimum TTL and its `extend`. Each start may have a clock with another origin.
    ///
    /// # Errors
    ///
    /// If the host cannot recover.
    fn start(now: Instant, config: &Config, directory: &Path) -> Result<Self, HostError>
    where
        Self: Sized;

    /// Runs one turn of the loop: handles the calls, of which there may be none, and the timers that are due. A call may
    /// be answered in a later turn. A standby may be paused after `now` was read, so if it takes the lock in this
    /// turn, it must restart its leases in the next.
    ///
    /// # Errors
    ///
    /// If the process would exit, as it may after an error of its disk.
    fn turn(&mut self, now: Instant, calls: Vec<Call<M>>) -> Result<(), HostError>;

    /// When the host needs its next turn even if no call arrives.
    fn deadline(&self) -> Option<Instant>;

    /// What the host promises. The default is everything but a standby.
    fn guarantees() -> Guarantees
    where
        Self: Sized,
    {
        Guarantees::default()
    }

    /// How the host is told that its directory is an older copy. With `Some`, runs also put backups back.
    fn restore() -> Option<Restore>
    where
        Self: Sized,
    {
        None
    }

    /// Checks a rule of your own after each start and each turn, such as that no key outlives its lease.
    ///
    /// # Errors
    ///
    /// What is wrong, which fails the test.
    fn invariant(&self) -> Result<(), HostError> {
        Ok(())
    }
}
