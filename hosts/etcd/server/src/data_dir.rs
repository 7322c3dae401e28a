//! Prepares the data directory before the store is opened.

use std::path::Path;
use std::{fs, io};

use lessor::LogIndex;
use lessor_etcd::{KeyStore, Replica, with_tables};
use lessor_raft::offline::{leave_group_at, reject_orphaned_journal};
use tracing::warn;

use crate::config::{Config, FORCED};
use crate::engine::{open_failure, unused_revision};

/// The beginning of the names of the directories in which snapshots are made.
pub(crate) const SNAPSHOT_PREFIX: &str = "snapshot-in-progress-";

pub(crate) fn prepare(config: &Config) -> Result<(), String> {
    let directory = config.directory();
    create(directory).map_err(|error| {
        format!("cannot create {}: {error}; set --data-dir", directory.display())
    })?;
    // Before the ID is resolved, which would take the directory for a new one.
    reject_orphaned_journal(&config.raft.path).map_err(|error| error.to_string())?;
    for entry in directory.read_dir().into_iter().flatten().flatten() {
        if entry.file_name().to_string_lossy().starts_with(SNAPSHOT_PREFIX) {
            // A crash has left it, and it only takes space.
            let _ = fs::remove_dir_all(entry.path());
        }
    }
    let marker = directory.join(FORCED);
    if !config.forces_new_cluster {
        // It is usually absent.
        let _ = fs::remove_file(marker);
        return Ok(());
    }
    warn!("--force-new-cluster: leaving the old cluster; start without this flag next time");
    // Log indexes are the native clients' fencing tokens, and the lost members may have got further.
    let min_index = if config.keeps_revision { 0 } else { unused_revision().unsigned_abs() };
    leave_group_at(&config.raft.path, LogIndex(min_index), with_tables, |store| {
        KeyStore::new(store, Replica::new())
    })
    .map_err(|error| open_failure(&error))?;
    fs::write(&marker, "").map_err(|error| format!("cannot write {}: {error}", marker.display()))
}

/// Syncs the parent of each new directory, or a power loss could take the whole store.
fn create(directory: &Path) -> io::Result<()> {
    let directory = std::path::absolute(directory)?;
    let missing = directory.ancestors().take_while(|path| !path.exists()).count();
    let mut builder = fs::DirBuilder::new();
    #[cfg(unix)]
    std::os::unix::fs::DirBuilderExt::mode(&mut builder, 0o700);
    builder.recursive(true).create(&directory)?;
    directory.ancestors().skip(1).take(missing).try_for_each(sync)
}

pub(crate) fn sync(directory: &Path) -> io::Result<()> {
    if cfg!(unix) { fs::File::open(directory)?.sync_all() } else { Ok(()) }
}
