//! One run over the selected banks: a common build, and then each bank's control run and bugs.

use std::collections::{BTreeMap, BTreeSet};

use super::args::BugsArgs;
use super::bank::Bank;
use super::found_by;
use super::fuzzers::have_found;
use super::measure::{Runner, build};
use super::schemata::Schemata;
use super::search::Programs;
use super::workspace::Workspace;
use crate::campaign::bank::{Baseline, Figures};
use crate::cli::output::{BAD_INPUT, REGRESSED, print_error};

/// The figures of one bank, by the names of its bugs.
pub(super) type Measured = BTreeMap<String, Figures>;

pub(super) struct Run<'a> {
    args: &'a BugsArgs,
    banks: &'a [Bank],
    workspace: &'a Workspace,
    schemata: Schemata,
    /// The numbers of the bugs in the common build.
    combined: BTreeSet<usize>,
    /// The numbers of the bugs that need a build of their own.
    separate: BTreeSet<usize>,
    /// Whether a selected bug could not be injected or measured.
    pub(super) is_stale: bool,
}

impl<'a> Run<'a> {
    /// Reads all patches, and reports those that do not apply.
    pub(super) fn new(args: &'a BugsArgs, banks: &'a [Bank], workspace: &'a Workspace) -> Self {
        let mut run = Self {
            args,
            banks,
            workspace,
            schemata: Schemata::default(),
            combined: BTreeSet::new(),
            separate: BTreeSet::new(),
            is_stale: false,
        };
        for (&number, bug) in banks.iter().flat_map(|bank| &bank.all) {
            match workspace.edits(bug) {
                Ok(edits) if run.schemata.add(number, &edits) => _ = run.combined.insert(number),
                Ok(_) if args.sample.is_some() => run.reject(number, "needs a build of its own"),
                Ok(_) => _ = run.separate.insert(number),
                Err(what) => run.reject(number, &what),
            }
        }
        run
    }

    /// Returns the figures of each bank. A bug's search ends early once it shows no regression against the baseline.
    pub(super) fn measure(
        &mut self,
        baselines: &[Baseline],
    ) -> Result<Vec<Measured>, (String, u8)> {
        let Self { args, banks, workspace, .. } = *self;
        let unchanged_fails = |what| (format!("the unchanged workspace fails: {what}"), REGRESSED);
        let has_control = args.names.is_empty() || args.gate || args.bless;
        let mut programs = Programs::new();
        if has_control || self.combined.iter().any(|number| self.selecting(*number).is_some()) {
            programs = self.build_combined().map_err(unchanged_fails)?;
        }
        let mut runners =
            Vec::from_iter(banks.iter().map(|bank| Runner::new(workspace, args, bank)));
        for (bank, runner) in
            banks.iter().zip(&mut runners).filter(|(bank, _)| has_control && !bank.bugs.is_empty())
        {
            let figures = runner.control(&programs).map_err(unchanged_fails)?;
            if figures.is_found() {
                return Err(unchanged_fails(found_by(&figures).join(", ")));
            }
            print_error(&format!("{}control run: {figures}", bank.prefix));
        }
        let numbers = self.combined.iter().chain(&self.separate);
        let selected = numbers.filter_map(|number| Some((*number, self.selecting(*number)?)));
        let selected = Vec::from_iter(selected.take(args.mutants.unwrap_or(usize::MAX)));
        let mut measured = vec![Measured::new(); banks.len()];
        for (done, &(number, position)) in (1..).zip(&selected) {
            let bank = &banks[position];
            let bug = &bank.all[&number];
            let before = baselines.get(position).and_then(|baseline| baseline.bugs.get(&bug.name));
            let is_separate = self.separate.contains(&number);
            let injected = if is_separate { workspace.inject(bug) } else { Ok(()) };
            let programs = || match is_separate {
                true => build(workspace, &args.package, &banks[position..=position]),
                false => Ok(programs.clone()),
            };
            match injected.and_then(|()| runners[position].measure(programs, number, bug, before)) {
                Ok(figures) => {
                    let by = if have_found(&figures) { "  found by a fuzzer" } else { "" };
                    print_error(&format!(
                        "{done}/{} {}{}: {figures}{by}",
                        selected.len(),
                        bank.prefix,
                        bug.name
                    ));
                    measured[position].insert(bug.name.clone(), figures);
                }
                Err(what) => self.reject(number, &what),
            }
            // Write the baseline after each bug, so that an interrupted run keeps its results.
            if args.bless {
                bank.bless(&measured[position]).map_err(|what| (what, BAD_INPUT))?;
            }
        }
        Ok(measured)
    }

    /// Builds the combined bugs into one set of programs, and drops those that do not compile until the build succeeds.
    fn build_combined(&mut self) -> Result<Programs, String> {
        loop {
            let injected = self.workspace.inject_all(&self.schemata);
            let built =
                injected.and_then(|()| build(self.workspace, &self.args.package, self.banks));
            if built.is_ok() || self.combined.is_empty() {
                return built;
            }
            let unviable = self.workspace.unviable(&self.schemata);
            if unviable.is_empty() {
                // No error points at a single bug, so each bug gets a build of its own.
                self.schemata = Schemata::default();
                self.separate.append(&mut self.combined);
            }
            for number in unviable {
                self.combined.remove(&number);
                self.schemata.remove(number);
                self.reject(number, "does not compile");
            }
        }
    }

    /// The position of a bug's bank, if the bug is selected.
    fn selecting(&self, number: usize) -> Option<usize> {
        self.banks
            .iter()
            .position(|bank| bank.all.get(&number).is_some_and(|bug| bank.bugs.contains(bug)))
    }

    fn reject(&mut self, number: usize, what: &str) {
        if let Some(position) = self.selecting(number) {
            print_error(&format!("{}: {what}", self.banks[position].all[&number].path.display()));
            // A random sample has spare mutants, so losing one is not an error.
            self.is_stale |= self.args.sample.is_none();
        }
    }
}
