//! Measures how often campaigns and tests detect an injected bug.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use super::args::{BugsArgs, OURS};
use super::program::{LogFile, within};
use super::schemata::SWITCH;
use super::workspace::Workspace;
use crate::campaign::bank::{Bug, Figures};
use crate::campaign::seeds::{Outcome, Tally};
use crate::cli::fuzz::HANGS_AT;
use crate::record::report::Verdict;
use crate::scenario::Script;

/// Runs what the workspace copy holds.
pub(super) struct Runner<'a> {
    workspace: &'a Workspace,
    args: &'a BugsArgs,
    /// The `--log` arguments.
    log: &'a [String],
    /// The trace hash of each seed in the control run.
    without: BTreeMap<u64, String>,
    /// The number of the active bug.
    switch: Option<usize>,
}

impl<'a> Runner<'a> {
    pub(super) fn new(workspace: &'a Workspace, args: &'a BugsArgs, log: &'a [String]) -> Self {
        Self { workspace, args, log, without: BTreeMap::new(), switch: None }
    }

    /// Builds the simulator.
    pub(super) fn build(&self) -> Result<PathBuf, String> {
        let build = [
            "build",
            "--release",
            "--config",
            "profile.release.debug=false",
            "--package",
            &self.args.package,
        ];
        let programs = <[_; 1]>::try_from(self.workspace.build(&build)?);
        let [program] = programs.map_err(|_| "the package must have exactly one executable")?;
        Ok(program)
    }

    /// Runs a campaign, and the tests that `bugs` may need, with no bug active.
    pub(super) fn control(&mut self, bugs: &[Bug]) -> Result<Figures, String> {
        let kept = self.results("control")?;
        let (mut figures, _) = self.campaign(&self.build()?, &kept, None)?;
        let tally = read_tally(&kept.join(CAMPAIGN))?;
        self.without = tally.seeds.into_iter().map(|one| (one.seed, one.hash)).collect();
        if self.runs_tests(&figures) {
            figures.tests = Some(self.test(&kept, bugs)?);
        }
        Ok(figures)
    }

    /// Runs a campaign, the shrinker and the tests. The campaign ends early once it matches `before`.
    pub(super) fn measure(
        &mut self,
        number: usize,
        bug: &Bug,
        before: Option<&Figures>,
    ) -> Result<Figures, String> {
        self.switch = Some(number);
        let (kept, program, budget) = (self.results(&bug.name)?, self.build()?, self.args.shrink);
        let (mut figures, shortest) = self.campaign(&program, &kept, before)?;
        let commonest = figures.by.iter().max_by_key(|(_, hits)| **hits);
        let seed = commonest.and_then(|(fingerprint, _)| shortest.get(fingerprint));
        if let Some(seed) = seed.filter(|_| !budget.is_zero()) {
            let (file, time) = (kept.join("shrunk.toml"), format!("{}s", budget.as_secs_f64()));
            let mut shrink = self.command(&program);
            shrink
                .args(["shrink", &seed.to_string(), "--time", &time, "-o"])
                .arg(&file)
                .args(self.log);
            within(shrink, budget + SHRINK_GRACE, &LogFile(kept.join("shrink.txt")))?;
            let shrunk = Script::from_file(&file).map_err(|error| error.to_string())?;
            figures.steps = Some((shrunk.steps.len() + shrunk.herds.len()) as u64);
        }
        if self.runs_tests(&figures) {
            figures.tests = Some(self.test(&kept, std::slice::from_ref(bug))?);
        }
        Ok(figures)
    }

    fn runs_tests(&self, campaign: &Figures) -> bool {
        let is_settled = self.args.hits.is_some() && campaign.hits > 0;
        !self.args.no_tests && self.args.package == OURS && !is_settled
    }

    /// An empty directory for the results of one run.
    fn results(&self, name: &str) -> Result<PathBuf, String> {
        let kept = self.workspace.directory.join(name);
        let emptied = if kept.exists() { std::fs::remove_dir_all(&kept) } else { Ok(()) };
        let made = emptied.and_then(|()| std::fs::create_dir_all(&kept));
        made.map_err(|error| format!("{}: {error}", kept.display()))?;
        Ok(kept)
    }

    fn command(&self, program: &Path) -> Command {
        let mut command = Command::new(program);
        command.env(SWITCH, self.switch.map(|bug| bug.to_string()).unwrap_or_default());
        command.current_dir(&self.workspace.tree);
        command
    }

    /// Returns the figures, and a failing seed for each fingerprint.
    fn campaign(
        &self,
        program: &Path,
        kept: &Path,
        before: Option<&Figures>,
    ) -> Result<(Figures, BTreeMap<String, u64>), String> {
        let (mut figures, mut shortest) = (Figures::default(), BTreeMap::new());
        let (mut unjudged, mut core_us) = (0, 0);
        let (seeds, hits) = (self.args.seeds, self.args.hits.filter(|_| self.switch.is_some()));
        let is_enough = |figures: &Figures| {
            hits.is_some_and(|hits| figures.hits >= hits)
                || before.is_some_and(|before| figures.is_enough_after(before))
        };
        while figures.seeds < seeds && !is_enough(&figures) {
            let left = seeds - figures.seeds;
            let batch = (figures.seeds / 2).clamp(16, 96);
            let part = if before.is_some() || hits.is_some() { left.min(batch) } else { left };
            let json = kept.join(CAMPAIGN);
            let mut fuzz = self.command(program);
            fuzz.args(["fuzz", "--keep-going", "--start", &figures.seeds.to_string()]);
            fuzz.args(self.log).args(["--seeds", &part.to_string(), "--json"]).arg(&json);
            let log = LogFile(kept.join("campaign.txt"));
            if within(fuzz, CAMPAIGN_TIMEOUT, &log)?.is_none() {
                let limit = CAMPAIGN_TIMEOUT.as_secs();
                return Err(format!("the campaign did not end within {limit} s"));
            }
            // A campaign that hangs leaves no results.
            if LogFile(log.errors())
                .read()
                .is_ok_and(|text| text.contains(&format!(": {HANGS_AT} ")))
            {
                figures.seeds += part;
                figures.hits += 1;
                *figures.by.entry("hang".to_owned()).or_default() += 1;
                break;
            }
            let tally = read_tally(&json)?;
            figures.seeds += tally.seeds.len() as u64;
            if tally.seeds.len() as u64 != part {
                return Err(format!("the campaign stopped early, after {} seeds", figures.seeds));
            }
            core_us += tally.seeds.iter().map(|one| one.wall_us).sum::<u64>();
            let differs = |one: &&Outcome| {
                one.fingerprint.is_empty()
                    && self.without.get(&one.seed).is_some_and(|hash| *hash != one.hash)
            };
            unjudged += tally.seeds.iter().filter(differs).count() as u64;
            for (fingerprint, outcomes) in tally.failures() {
                let of_testbed =
                    |one: &&&Outcome| Verdict::of_word(&one.verdict) == Some(Verdict::Testbed);
                if let Some(outcome) = outcomes.iter().find(of_testbed) {
                    return Err(format!(
                        "the testbed itself fails: {}",
                        outcome.findings.join("; ")
                    ));
                }
                figures.hits += outcomes.len() as u64;
                *figures.by.entry(fingerprint.to_owned()).or_default() += outcomes.len() as u64;
                shortest.entry(fingerprint.to_owned()).or_insert(outcomes[0].seed);
            }
        }
        figures.unjudged = (!self.without.is_empty()).then_some(unjudged);
        figures.core_ms = Some(core_us / 1_000);
        Ok((figures, shortest))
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
            // Shrinking one case may take longer than all tests.
            tests.env("PROPTEST_MAX_SHRINK_ITERS", "0");
            let ended = within(tests, TEST_TIMEOUT, &log)?;
            let text = log.read()?;
            let names = text.lines().filter_map(|line| {
                line.strip_prefix("test ").and_then(|rest| rest.strip_suffix(" ... FAILED"))
            });
            let (mut silent, mut count) = (true, |kind: &str| {
                *failed.entry(kind.to_owned()).or_default() += 1;
            });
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

fn read_tally(path: &Path) -> Result<Tally, String> {
    let text = std::fs::read(path)
        .map_err(|error| format!("cannot read the campaign's result: {error}"))?;
    serde_json::from_slice(&text).map_err(|error| error.to_string())
}

/// The layer that a test of `lessor` belongs to.
fn kind_of(test: &str) -> &'static str {
    let module = test.split("::").next().unwrap_or_default();
    match module {
        "conformance" => "conformance",
        "random" | "member_machine" | "crash_machine" | "crash_driver" | "laws" => "proptest",
        _ => "unit",
    }
}

const CAMPAIGN: &str = "campaign.json";
const CAMPAIGN_TIMEOUT: Duration = Duration::from_secs(1_800);

const TEST_TIMEOUT: Duration = Duration::from_secs(300);

/// Allows for the shrinker's replays before and after its time limit.
const SHRINK_GRACE: Duration = Duration::from_secs(120);
