//! What a server uses of its machine, beyond the platform of `lessor-raft`.

use std::fs::File;
use std::io;
use std::path::Path;

use lessor_raft::Wait;
use tempfile::TempDir;

/// The methods that take a path may block.
pub(crate) trait Machine: Send + Sync {
    /// Returns the file's size, or 0 if it is unknown.
    fn file_bytes(&self, path: &Path) -> u64;
    /// Checks that a directory has room for twice this many MiB, and holds half of that until the file is dropped.
    fn reserve(&self, directory: &Path, mebibytes: u64) -> io::Result<Option<File>>;
    fn temporary_directory(&self, parent: &Path, prefix: &str) -> io::Result<Option<TempDir>>;
    /// Tells the supervisor that the server is ready.
    fn notify_ready(&self);
    /// Tells the supervisor what the server waits for, if anything, and asks for the time that it needs.
    fn notify_wait(&self, wait: Option<&Wait>);
    /// Returns the process's metrics, in the text format of Prometheus.
    fn process_metrics(&self) -> String;
    fn dropped_log_lines(&self) -> u64;
}

/// A machine whose disk never fills up and has no directories, and whose process has no supervisor.
pub(crate) struct SimulatedMachine;

impl Machine for SimulatedMachine {
    fn file_bytes(&self, _: &Path) -> u64 {
        0
    }

    fn reserve(&self, _: &Path, _: u64) -> io::Result<Option<File>> {
        Ok(None)
    }

    fn temporary_directory(&self, _: &Path, _: &str) -> io::Result<Option<TempDir>> {
        Ok(None)
    }

    fn notify_ready(&self) {}

    fn notify_wait(&self, _: Option<&Wait>) {}

    fn process_metrics(&self) -> String {
        String::new()
    }

    fn dropped_log_lines(&self) -> u64 {
        0
    }
}
