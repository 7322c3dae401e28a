//! Runs the fuzzers of the crates that an injected bug has changed. Each fuzzer is a test of its crate.

use std::path::{Path, PathBuf};
use std::time::Duration;

use lessor_spec::harness::seeds::SEEDS;

use super::measure::Runner;
use super::program::{LogFile, within_until};
use crate::campaign::bank::{Bug, Figures};

/// The fuzzers' key in [`Figures::tests`].
pub(super) const KIND: &str = "fuzzer";
/// The end of each fuzzer's test name.
const FILTER: &str = "fuzzer::fuzzer";
/// The sources of each crate, and the beginning of the name of the test program with its fuzzers.
const CRATES: [(&str, &str); 3] =
    [("lessor/src", "it-"), ("hosts/raft/src", "lessor_raft-"), ("hosts/etcd/src", "node-")];
const BUILD: &str =
    "test --no-run -p lessor -p lessor-raft -p lessor-etcd --lib --test it --test node";
/// A fuzzer counts as hung if it exceeds its time by this much.
const HANG_TIMEOUT: Duration = Duration::from_secs(20);

pub(super) fn have_found(figures: &Figures) -> bool {
    figures.tests.as_ref().is_some_and(|tests| tests.contains_key(KIND))
}

impl Runner<'_> {
    /// Whether a fuzzer fails or hangs. The fuzzers of a crate share the time.
    pub(super) fn fuzzer_fails(&self, kept: &Path, bugs: &[Bug]) -> Result<bool, String> {
        let Some(time) = self.args.fuzzers else { return Ok(false) };
        for (sources, name) in CRATES {
            if !bugs.iter().flat_map(Bug::files).any(|file| file.starts_with(sources)) {
                continue;
            }
            let (program, count) = self.find_fuzzers(name)?;
            let mut command = self.command(&program);
            command.args([FILTER, "--nocapture", "--quiet", "--test-threads", "1"]);
            command.env("LESSOR_FUZZ_MILLIS", (time / count).as_millis().max(1).to_string());
            command.env(SEEDS, format!("{}..{}", self.args.start, u64::MAX));
            let log = LogFile(kept.join(format!("{name}fuzzers.txt")));
            if within_until(command, time + HANG_TIMEOUT, &log, || log.has_failure())? != Some(0) {
                return Ok(true);
            }
            if log.records().len() != count as usize {
                return Err(format!("not all {count} fuzzers have run; see {}", log.0.display()));
            }
        }
        Ok(false)
    }

    /// Returns a test program, and how many fuzzers it has.
    fn find_fuzzers(&self, name: &str) -> Result<(PathBuf, u32), String> {
        let count = |program: PathBuf| {
            program.file_name()?.to_str().filter(|it| it.starts_with(name))?;
            let list = self.command(&program).args([FILTER, "--list"]).output().ok()?;
            let count = String::from_utf8_lossy(&list.stdout).matches(FILTER).count();
            Some((program, u32::try_from(count).ok().filter(|count| *count > 0)?))
        };
        let programs = self.workspace.build(&Vec::from_iter(BUILD.split(' ')))?;
        programs.into_iter().find_map(count).ok_or(format!("no test program {name}* has a fuzzer"))
    }
}
