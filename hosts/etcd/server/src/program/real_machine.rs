//! The files, the supervisor and the process of a real machine.

use std::fmt::Write as _;
use std::fs::File;
use std::io::{self, Write as _};
use std::path::Path;

use lessor_raft::Wait;
use ring::rand::{SecureRandom as _, SystemRandom};
#[cfg(unix)]
use sd_notify::NotifyState;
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
        notify(&[NotifyState::Ready]);
    }

    #[cfg_attr(not(unix), expect(unused_variables, reason = "there is no systemd"))]
    fn notify_wait(&self, wait: Option<&Wait>) {
        #[cfg(unix)]
        {
            let text = wait.map(Wait::to_string).unwrap_or_default();
            // Only this wait ends by itself. The request is repeated every second, so it need not cover all of it.
            let is_finite = matches!(wait, Some(Wait::Holders { .. }));
            let extension =
                is_finite.then_some(NotifyState::ExtendTimeoutUsec(START_EXTENSION_MICROS));
            notify(&Vec::from_iter([NotifyState::Status(&text)].into_iter().chain(extension)));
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

/// The time for the rest of a start, from the last second of the wait. It is systemd's default for a whole start.
#[cfg(unix)]
const START_EXTENSION_MICROS: u32 = 90_000_000;

#[cfg(unix)]
fn notify(states: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(states) {
        tracing::warn!(%error, "cannot notify systemd");
    }
}
