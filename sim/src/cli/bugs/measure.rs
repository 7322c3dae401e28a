//! Measures how often campaigns and tests detect an injected bug.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use lessor_spec::harness::seeds::SHRINK;

use super::args::{BugsArgs, OURS};
use super::bank::Bank;
use super::fuzzers;
use super::program::{LogFile, within};
use super::schemata::SWITCH;
use super::search::{Found, Programs, Search};
use super::simulation::Simulation;
use super::workspace::Workspace;
use crate::campaign::bank::{Bug, Figures};
use crate::scenario::Script;

/// Runs one bank's simulations and tests in the workspace copy.
pub(super) struct Runner<'a> {
    pub(super) workspace: &'a Workspace,
    pub(super) args: &'a BugsArgs,
    bank: &'a Bank,
    /// The trace hash of each seed in the control run.
    without: BTreeMap<u64, String>,
    /// The number of the active bug.
    switch: Option<usize>,
}

/// Builds the programs of all banks' simulations.
pub(super) fn build(
    workspace: &Workspace,
    package: &str,
    banks: &[Bank],
) -> Result<Programs, String> {
    let simulations = BTreeSet::from_iter(banks.iter().flat_map(|bank| &bank.simulations));
    let mut build = vec!["build", "--release", "--config", "profile.release.debug=false"];
    let has_tests = simulations.iter().any(|it| it.test().is_some());
    for simulation in &simulations {
        match simulation.test() {
            Some(test) => build.extend(["--package", &test.package, "--test", &test.target]),
            None if has_tests => build.extend(["--package", package, "--bin", package]),
            None => build.extend(["--package", package]),
        }
    }
    let built = workspace.build(&build)?;
    let program = |simulation: &Simulation| {
        let name = simulation.test().map_or(package.to_owned(), |it| format!("{}-", it.target));
        let is_named = |path: &&PathBuf| {
            !has_tests || path.file_name().is_some_and(|it| it.to_string_lossy().starts_with(&name))
        };
        match built.iter().filter(is_named).collect::<Vec<_>>()[..] {
            [program] => Ok((simulation.clone(), program.clone())),
            _ => Err("the package must have exactly one executable".to_owned()),
        }
    };
    simulations.into_iter().map(program).collect()
}

impl<'a> Runner<'a> {
    pub(super) fn new(workspace: &'a Workspace, args: &'a BugsArgs, bank: &'a Bank) -> Self {
        Self { workspace, args, bank, without: BTreeMap::new(), switch: None }
    }

    /// Runs the simulations, and the tests that the selected bugs may need, with no bug active.
    pub(super) fn control(&mut self, programs: &Programs) -> Result<Figures, String> {
        let kept = self.results("control")?;
        if self.fuzzer_fails(&kept, &self.bank.bugs)? {
            return Err(format!("a fuzzer fails; see {}", kept.display()));
        }
        let Found { mut figures, hashes, .. } = self.search(&kept, None).run(programs, None)?;
        self.without = hashes;
        if self.runs_tests(&figures) {
            figures.tests = Some(self.test(&kept, &self.bank.bugs)?);
        }
        Ok(figures)
    }

    fn search<'b>(&'b self, kept: &'b Path, bug: Option<&'b Bug>) -> Search<'b> {
        Search { runner: self, args: self.args, bank: self.bank, without: &self.without, kept, bug }
    }

    /// Runs a campaign, the shrinker and the tests with one bug active. The campaign ends early once it shows no
    /// regression against the baseline figures in `before`. `programs` may build, so it is called only if a campaign runs.
    pub(super) fn measure(
        &mut self,
        programs: impl FnOnce() -> Result<Programs, String>,
        number: usize,
        bug: &Bug,
        before: Option<&Figures>,
    ) -> Result<Figures, String> {
        self.switch = Some(number);
        let kept = self.results(&bug.name)?;
        let is_fuzzed = self.fuzzer_fails(&kept, std::slice::from_ref(bug))?;
        let fuzzed = is_fuzzed.then(|| (fuzzers::KIND.to_owned(), 1));
        // A campaign that has never found the bug cannot regress.
        if is_fuzzed && before.is_some_and(|before| before.hits == 0) {
            return Ok(Figures { tests: Some(fuzzed.into_iter().collect()), ..Figures::default() });
        }
        let programs = &programs()?;
        let budget = self.args.shrink;
        let Found { mut figures, shortest, .. } =
            self.search(&kept, Some(bug)).run(programs, before)?;
        let commonest = figures.by.iter().max_by_key(|(_, hits)| **hits);
        let seed = commonest.and_then(|(fingerprint, _)| shortest.get(fingerprint));
        let campaign = programs.get(&Simulation::Campaign);
        if let Some((seed, program)) = seed.zip(campaign).filter(|_| !budget.is_zero()) {
            let file = kept.join("shrunk.toml");
            let time = format!("{}s", budget.as_secs_f64());
            let mut shrink = self.command(program);
            shrink
                .args(["shrink", &seed.to_string(), "--time", &time, "-o"])
                .arg(&file)
                .args(&self.bank.log);
            within(shrink, budget + SHRINK_GRACE, &LogFile(kept.join("shrink.txt")))?;
            let shrunk = Script::from_file(&file).map_err(|error| error.to_string())?;
            figures.steps = Some((shrunk.steps.len() + shrunk.herds.len()) as u64);
        }
        if self.runs_tests(&figures) {
            figures.tests = Some(self.test(&kept, std::slice::from_ref(bug))?);
        }
        if let Some((kind, count)) = fuzzed {
            figures.tests.get_or_insert_default().insert(kind, count);
        }
        Ok(figures)
    }

    fn runs_tests(&self, campaign: &Figures) -> bool {
        let is_settled = self.args.hits.is_some() && campaign.hits > 0;
        let is_of_engine =
            self.args.package == OURS && self.bank.simulations == [Simulation::Campaign];
        !self.args.no_tests && is_of_engine && !is_settled
    }

    /// An empty directory for the results of one run.
    fn results(&self, name: &str) -> Result<PathBuf, String> {
        let kept = self.workspace.directory.join(&self.bank.prefix).join(name);
        let emptied = if kept.exists() { std::fs::remove_dir_all(&kept) } else { Ok(()) };
        let made = emptied.and_then(|()| std::fs::create_dir_all(&kept));
        made.map_err(|error| format!("{}: {error}", kept.display()))?;
        Ok(kept)
    }

    pub(super) fn command(&self, program: &Path) -> Command {
        let mut command = Command::new(program);
        command.env(SWITCH, self.switch.map(|bug| bug.to_string()).unwrap_or_default());
        command.current_dir(&self.workspace.tree);
        command
    }

    /// Counts the failing tests of the patched package by kind; `hang` is a test binary that timed out. If all `bugs`
    /// name a regression test, only those run.
    fn test(&self, kept: &Path, bugs: &[Bug]) -> Result<BTreeMap<String, u64>, String> {
        let is_raft = bugs.iter().flat_map(Bug::files).any(|file| file.starts_with("hosts/raft"));
        let (package, directory) =
            if is_raft { ("lessor-raft", "hosts/raft") } else { ("lessor", "lessor") };
        let filters: Option<Vec<_>> = bugs.iter().map(Bug::regression_test).collect();
        let programs = self.workspace.build(&[
            "test",
            "--no-run",
            "--package",
            package,
            "--lib",
            "--test",
            "it",
        ])?;
        if programs.len() != 2 {
            return Err(format!("cargo built {} test programs instead of 2", programs.len()));
        }
        let mut failed = BTreeMap::<String, u64>::new();
        for program in programs {
            let name = program.file_name().unwrap_or_default().to_string_lossy();
            let log = LogFile(kept.join(format!("tests-{name}.txt")));
            let mut tests = self.command(&program);
            tests.args(filters.iter().flatten()).current_dir(self.workspace.tree.join(directory));
            // Shrinking one proptest case may take longer than running all tests.
            tests.env("PROPTEST_MAX_SHRINK_ITERS", "0").env(SHRINK, "0");
            let ended = within(tests, TEST_TIMEOUT, &log)?;
            let text = log.read()?;
            let names = text.lines().filter_map(|line| {
                line.strip_prefix("test ").and_then(|rest| rest.strip_suffix(" ... FAILED"))
            });
            let mut silent = true;
            let mut count = |kind: &str| {
                *failed.entry(kind.to_owned()).or_default() += 1;
            };
            for name in names {
                silent = false;
                count(kind_of(name));
            }
            match ended {
                None => count("hang"),
                Some(code) if code != 0 && silent => count("crash"),
                Some(_) => {}
            }
            if self.args.hits.is_some() && !failed.is_empty() {
                break;
            }
        }
        Ok(failed)
    }
}

/// The layer that a test of `lessor` belongs to.
fn kind_of(test: &str) -> &'static str {
    let is_in = |module: &str| test.starts_with(module);
    if is_in("core::conformance") {
        "conformance"
    } else if test.contains("fuzzer::") || is_in("properties") {
        "proptest"
    } else {
        "unit"
    }
}

const TEST_TIMEOUT: Duration = Duration::from_secs(300);

/// Extra time for the replays that the shrinker runs before and after its time-limited search.
const SHRINK_GRACE: Duration = Duration::from_secs(120);
