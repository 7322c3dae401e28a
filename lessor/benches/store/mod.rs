//! Stores for the driver's benchmarks.

use std::error::Error;
use std::path::Path;

use lessor::backend::{Backend, RedbBackend};
use lessor::{Change, Command, Config, Effect, Instant, Lessor, LogIndex, Transaction, Ttl};

use super::ids::id;

type Outcome<T = ()> = Result<T, Box<dyn Error>>;

/// Creates a store with `leases` granted leases.
pub(crate) fn fill(path: &Path, leases: u64) -> Outcome {
    let mut backend = RedbBackend::open(path)?;
    let mut lessor = Lessor::new(&Config::default());
    let mut changes = Vec::new();
    for number in 1..=leases {
        let id = id(number);
        let ttl = Ttl::from_secs(3600);
        lessor.apply(Instant::ZERO, Command::Grant { id, ttl })?;
        while let Some(Effect::Write(write)) = lessor.poll_effect() {
            changes.push(Change::Write(write));
        }
    }
    let digest = lessor.digest();
    let after = LogIndex(0);
    let applied = LogIndex(leases);
    Ok(backend.commit(Transaction { after, applied, digest, reset: false, changes })?)
}

/// Creates a temporary directory in the target directory, because the system's temporary directory may be a tmpfs.
pub(crate) fn temp_dir() -> Outcome<tempfile::TempDir> {
    Ok(tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR"))?)
}
