//! Runs child processes with a timeout and a log file.

use std::fs::File;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use lessor_spec::harness::seeds::{RESULTS, Record};
use process_wrap::std::{CommandWrap, ProcessGroup};

use crate::cli::interrupt::Interrupt;
use crate::cli::output::INTERRUPTED;

/// The file that captures a program's standard output.
pub(super) struct LogFile(pub(super) PathBuf);

impl LogFile {
    /// The file that captures the program's standard error.
    fn errors(&self) -> PathBuf {
        self.0.with_extension("err")
    }

    /// The records that the program has written so far.
    pub(super) fn records(&self) -> Vec<Record> {
        Record::parse_all(&std::fs::read_to_string(self.results()).unwrap_or_default())
    }

    pub(super) fn has_failure(&self) -> bool {
        self.records().iter().any(|record| matches!(record, Record::Failed { .. }))
    }

    fn results(&self) -> PathBuf {
        self.0.with_extension("results")
    }

    pub(super) fn read(&self) -> Result<String, String> {
        let text = std::fs::read(&self.0).map_err(|error| self.failed(&error))?;
        Ok(String::from_utf8_lossy(&text).into_owned())
    }

    fn failed(&self, error: &std::io::Error) -> String {
        format!("{}: {error}", self.0.display())
    }
}

/// Runs a program and returns its exit code. At the timeout, kills its process group and returns `None`.
pub(super) fn within(
    command: Command,
    limit: Duration,
    log: &LogFile,
) -> Result<Option<i32>, String> {
    within_until(command, limit, log, || false)
}

/// Like [`within`], but also kills the program once `is_enough` returns true.
pub(super) fn within_until(
    mut command: Command,
    limit: Duration,
    log: &LogFile,
    is_enough: impl Fn() -> bool,
) -> Result<Option<i32>, String> {
    let failed = |error: std::io::Error| format!("cannot run a program: {error}");
    let output = File::create(&log.0).map_err(|error| log.failed(&error))?;
    let errors = File::create(log.errors()).map_err(|error| log.failed(&error))?;
    File::create(log.results()).map_err(|error| log.failed(&error))?;
    command.env(RESULTS, std::path::absolute(log.results()).map_err(failed)?);
    command.stdin(Stdio::null()).stdout(output).stderr(errors);
    // The terminal's Ctrl-C does not reach another process group.
    static INTERRUPT: LazyLock<Interrupt> = LazyLock::new(|| Interrupt::listen("stopping"));
    let start = Instant::now();
    let interrupt = &*INTERRUPT;
    let mut child =
        CommandWrap::from(command).wrap(ProcessGroup::leader()).spawn().map_err(failed)?;
    loop {
        if let Some(status) = child.try_wait().map_err(failed)? {
            return Ok(Some(status.code().unwrap_or(-1)));
        }
        if start.elapsed() > limit || is_enough() || interrupt.is_requested() {
            child.kill().map_err(failed)?;
            if interrupt.is_requested() {
                std::process::exit(INTERRUPTED.into());
            }
            return Ok(None);
        }
        std::thread::sleep(Duration::from_millis(50));
    }
}
