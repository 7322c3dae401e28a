//! Runs a user's scenario files on their application: one on each seed, or a saved one once.

use std::path::Path;
use std::sync::{Mutex, MutexGuard};

use super::failure::Failure;
use super::job::Outcome;
use super::runner::{Mode, Runner};
use crate::campaign::answers::Answer;
use crate::campaign::results::FileResults;
use crate::campaign::summary::Summary;
use crate::model::text::count;
use crate::scenario::{Condition, PartName, Script};

/// The file that replaces the drawn faults, with its results and the number of its seeds.
pub(super) struct Question {
    file: Script,
    results: Mutex<FileResults<usize>>,
}

impl Question {
    pub(super) fn count(&self, outcome: &Outcome) {
        let mut results = self.results();
        results.tally += 1;
        results.count(&self.file, outcome.seed, &outcome.results);
    }

    /// Prints the summary, and returns it as a failure if it is vacuous. The replay of one seed is spared, because a step
    /// need not take effect on every seed.
    pub(super) fn conclude(&self, is_replay: bool) -> Result<(), Failure> {
        let mut results = self.results();
        if results.tally == 0 {
            return Ok(());
        }
        results.summarise();
        let example = &|it: &Answer| it.missed.first().map(|seed| format!("seed {seed}"));
        let assumed = self.file.describe_defaults();
        let lines = Summary { file: &results, seeds: results.tally, assumed, example }.text(true);
        let seeds = count(results.tally, "seed", "seeds");
        let text = format!("{} on {}, {seeds}\n{lines}", results.file, results.log);
        print!("{text}");
        if results.is_vacuous() && !is_replay {
            Err(Failure::other(format!("vacuous: {text}")))
        } else {
            Ok(())
        }
    }

    fn results(&self) -> MutexGuard<'_, FileResults<usize>> {
        self.results.lock().expect("no holder panics")
    }
}

impl Runner {
    pub(super) fn ask(&mut self, file: &Script) -> Result<(), String> {
        let name = &file.name;
        let file = self.deployed.on_own_log(file).map_err(|why| format!("{name}: {why}"))?;
        self.fit(file.drawn()).map_err(|why| format!("{name}: {why}"))?;
        let mut notes = self.executor.testbed.notes(&file);
        let of_test = &self.deployed.empty;
        if file.members != of_test.members {
            notes.push(format!(
                "the file has members = {}, in place of the test's {}",
                file.members, of_test.members
            ));
        }
        if of_test.config.all.clone().with_hash_key(None) != lessor::Config::default() {
            notes.push("the file's [config] replaces the test's `config`".to_owned());
        }
        let results = FileResults::new(name.clone(), &file, notes).into();
        self.question = Some(Question { file, results });
        Ok(())
    }

    pub(super) fn scenario_of(&self, Question { file, .. }: &Question, seed: u64) -> Script {
        let mut scenario = file.with_seed(seed).drawn();
        scenario.story = format!("Seed {seed} of {}. Its test replays this file first.", file.name);
        scenario.name = format!("seed-{seed}");
        // A step need not take effect on every seed.
        scenario.may_miss = true;
        scenario.duration += self.overtime;
        self.deployed.equip(&mut scenario);
        self.with_overtime(scenario)
    }

    pub(super) fn load(&self, file: &Path) -> Result<Script, String> {
        let scenario = Script::from_file(file).map_err(|error| error.to_string())?;
        self.fit(scenario.drawn()).map_err(|why| format!("{}: {why}", file.display()))
    }

    /// Fits a scenario to the application, or says why it cannot run there.
    fn fit(&self, mut scenario: Script) -> Result<Script, String> {
        // Only a file that the user has written lacks the application's store.
        if self.deployed.empty.store == PartName::APPLICATION
            && scenario.store != PartName::APPLICATION
        {
            scenario = self.deployed.on_own_log(&scenario)?;
            self.deployed.equip(&mut scenario);
        }
        self.executor.testbed.validate_script(&scenario).map_err(|error| error.to_string())?;
        let clients = &self.deployed.clients;
        let mut named = scenario.steps.iter().filter_map(|it| it.action.operation()?.what.client());
        if let Some(name) = named.find(|name| !clients.contains(name)) {
            return Err(format!(
                "it names the client {name:?}, but the test has {clients:?}; edit or delete it"
            ));
        }
        let of_belief = scenario
            .expects
            .iter()
            .find(|it| matches!(it.condition, Condition::Lock(..) | Condition::Lapsed(_)));
        if let Some(expect) = of_belief.filter(|_| self.deployed.has_servers) {
            return Err(format!(
                "line {}: `lock` and `lapsed` say what a client believes, which the traffic of etcd's client does not show. \
                 Let the program record that with `Client::state`, and check it with an `invariant` or `finally`",
                expect.line
            ));
        }
        Ok(self.with_overtime(scenario))
    }

    fn with_overtime(&self, mut scenario: Script) -> Script {
        if let (Some(ending), Mode::Application) = (&scenario.ending, self.mode) {
            // The test may have added overtime since the file was saved.
            scenario.duration = scenario.duration.max(ending.at * 3 / 2 + self.overtime);
        }
        scenario
    }
}
