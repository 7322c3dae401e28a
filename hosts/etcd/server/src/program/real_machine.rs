//! The files, the supervisor and the process of a real machine.

use std::fmt::Write as _;
use std::fs::File;
use std::io::{self, Write as _};
use std::path::Path;

use ring::rand::{SecureRandom as _, SystemRandom};
use tempfile::TempDir;

use super::log_queue::LogQueue;
use crate::machine::Machine;

pub(super) struct RealMachine {
    pub(super) logs: Vec<LogQueue>,
}

impl Machine for RealMachine {
    fn file_bytes(&self, path: &Path) -> u64 {
        path.metadata().map_or(0, |file| file.len())
    }

    fn reserve(&self, directory: &Path, mebibytes: u64) -> io::Result<Option<File>> {
        let mut file = tempfile::tempfile_in(directory)?;
        let mut block = vec![0; 1 << 20];
        // Zeros take no room on a file system that compresses.
        SystemRandom::new().fill(&mut block).map_err(|_| io::Error::other("no random numbers"))?;
        (0..2 * mebibytes).try_for_each(|_| file.write_all(&block))?;
        file.set_len(mebibytes << 20)?;
        Ok(Some(file))
    }

    fn temporary_directory(&self, parent: &Path, prefix: &str) -> io::Result<Option<TempDir>> {
        tempfile::Builder::new().prefix(prefix).tempdir_in(parent).map(Some)
    }

    fn notify_ready(&self) {
        #[cfg(unix)]
        if let Err(error) = sd_notify::notify(&[sd_notify::NotifyState::Ready]) {
            tracing::warn!(%error, "cannot notify systemd");
        }
    }

    // The text is formatted here, because the counters of `metrics` cannot hold fractions.
    fn process_metrics(&self) -> String {
        let process = metrics_process::collector::collect();
        let whole = |value: Option<u64>| value.map(|value| value as f64);
        let mut text = String::new();
        for (name, kind, value) in [
            ("cpu_seconds_total", "counter", process.cpu_seconds_total),
            ("open_fds", "gauge", whole(process.open_fds)),
            ("max_fds", "gauge", whole(process.max_fds)),
            ("resident_memory_bytes", "gauge", whole(process.resident_memory_bytes)),
            ("virtual_memory_bytes", "gauge", whole(process.virtual_memory_bytes)),
            ("start_time_seconds", "gauge", whole(process.start_time_seconds)),
        ] {
            if let Some(value) = value {
                writeln!(text, "# TYPE process_{name} {kind}\nprocess_{name} {value}")
                    .expect("a string grows");
            }
        }
        text
    }

    fn dropped_log_lines(&self) -> u64 {
        self.logs.iter().map(LogQueue::dropped).sum()
    }
}
