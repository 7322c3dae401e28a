//! Runs a user's scenario files on their application: one on each seed, or a saved one once.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Mutex, MutexGuard};
use std::time::Duration;

use super::failure::Failure;
use super::job::Outcome;
use super::runner::{Mode, Runner};
use crate::campaign::answers::Answer;
use crate::campaign::results::FileResults;
use crate::campaign::summary::Summary;
use crate::generate::{Calibration, kind_of};
use crate::host::lock;
use crate::model::text::count;
use crate::record::fulfilment::{Checked, Status};
use crate::scenario::{Condition, Environment, PartName, Script, ScriptStep, Span};
use crate::world::UNSERVED;

/// The short form waits for several TTLs, so a longer one would make a seed take minutes.
const LONGEST_ASSUMED_TTL: Duration = Duration::from_secs(600);

/// The prefix of the comment that gives the fingerprint of the file from which a failure was saved.
const SAVED_FROM: &str = "Script: ";

/// The file that replaces the drawn faults, with its results and the number of its seeds.
pub(super) struct Question {
    file: Script,
    /// The [fingerprint](Script::fingerprint) of the file as the test has given it.
    fingerprint: String,
    invariants: Vec<Invariant>,
    /// The last of its expectations are the invariants.
    results: Mutex<FileResults<usize>>,
    /// The requests that have counted in no seed, by position. Each has its line and the reason.
    unserved: Mutex<BTreeMap<usize, (usize, String)>>,
}

pub(super) struct Invariant {
    pub(super) name: String,
    pub(super) is_final: bool,
}

impl Question {
    pub(super) fn count(&self, outcome: &Outcome) {
        let mut results = self.results();
        results.tally += 1;
        results.count(&self.file, outcome.seed, &outcome.results);
        lock(&self.unserved).retain(|position, (_, why)| {
            outcome.results.reasons.get(position).into_iter().for_each(|it| why.clone_from(it));
            !outcome.results.effective.contains(position)
        });
        let title = outcome.property.as_ref().map(|(_, title)| title);
        let violated = self.invariants.iter().position(|it| Some(&it.name) == title);
        let first = results.expectations.len() - self.invariants.len();
        for (number, Invariant { is_final, .. }) in self.invariants.iter().enumerate() {
            // The final conditions are checked in order, up to the first that fails.
            let is_reached = !is_final || violated.is_none_or(|it| number < it);
            let status = if violated == Some(number) {
                Status::Missed
            } else if outcome.summary.is_complete && is_reached {
                Status::Met
            } else {
                Status::Skipped { why: "another failure had ended the run".to_owned() }
            };
            results.expectations[first + number].count(outcome.seed, &Checked::from(status));
        }
    }

    /// Whether the file itself has a step of this kind, which `leave_out` does not remove.
    pub(super) fn has_kind_of(&self, step: &ScriptStep) -> bool {
        self.file.steps.iter().any(|it| kind_of(&it.action) == kind_of(&step.action))
    }

    /// Whether a failure was saved from another file. That of an earlier release does not say.
    pub(super) fn has_replaced(&self, saved: &Script) -> bool {
        let mut fingerprints = saved.story.lines().filter_map(|it| it.strip_prefix(SAVED_FROM));
        fingerprints.any(|it| it != self.fingerprint)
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
        let lines = Summary { file: &results, script: &self.file, seeds: results.tally, example }
            .text(true);
        let seeds = count(results.tally, "seed", "seeds");
        let mut text = format!("{} on {}, {seeds}\n{lines}", results.file, results.log);
        let unserved = lock(&self.unserved);
        text.extend(unserved.values().map(|(line, why)| format!("  line {line}: {why}\n")));
        print!("{text}");
        if (results.is_vacuous() || !unserved.is_empty()) && !is_replay {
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
    pub(super) fn ask(&mut self, file: &Script, invariants: Vec<Invariant>) -> Result<(), Failure> {
        if file.has_defaults() {
            self.calibrate()?;
        }
        let fingerprint = file.fingerprint();
        let name = &file.name;
        let named = |why| Failure::other(format!("{name}: {why}"));
        let file = file.in_environment(&self.environment());
        let file = file.map_err(|error| Failure::other(error.to_string()))?;
        let file = self.deployed.on_own_log(&file).map_err(named)?;
        self.fit(file.drawn()).map_err(named)?;
        let mut notes = self.executor.testbed.notes(&file);
        notes.extend(self.replaced_settings(&file));
        notes.extend(self.describe_long_ttl(&file));
        notes.extend(file.describe_slow_disk().filter(|_| !self.deployed.behaviours.is_empty()));
        let mut results = FileResults::new(name.clone(), &file, notes);
        results.expectations.extend(invariants.iter().map(|Invariant { name, .. }| Answer {
            text: format!("invariant {name:?}"),
            ..Answer::default()
        }));
        let requests = file.steps.iter().filter(|it| !it.is_fallible() && !file.may_miss);
        let unserved = Mutex::new(
            requests
                .filter_map(|it| Some((it.position?, (it.line, UNSERVED.to_owned()))))
                .collect(),
        );
        let results = results.into();
        self.question = Some(Question { file, fingerprint, invariants, results, unserved });
        Ok(())
    }

    /// The test's settings and the program's pace, for the keys that a file in the short form leaves out.
    fn environment(&self) -> Environment {
        let of_test = &self.deployed.empty;
        let config = of_test.config.all.clone().with_hash_key(None);
        let longest = self.ttls().filter(|ttl| *ttl <= LONGEST_ASSUMED_TTL).max();
        Environment {
            host: None,
            store: None,
            members: of_test.members,
            log: None,
            config: Some(config).filter(|it| *it != lessor::Config::default()),
            min_duration: if self.follows_ttls { Duration::ZERO } else { of_test.duration },
            ttl: longest.or(self.ttls().next().and(Some(LONGEST_ASSUMED_TTL))),
            start_up: self.windows().map_or(Duration::ZERO, Calibration::start_up),
        }
    }

    /// Names the test's settings that the file overrides.
    fn replaced_settings(&self, file: &Script) -> Vec<String> {
        let Environment { members, config, min_duration, .. } = self.environment();
        let mut notes = Vec::new();
        if file.members != members && file.founders().count() != usize::from(members) {
            let own = file.members;
            notes.push(format!("the file has members = {own}, in place of the test's {members}"));
        }
        if config.is_some() && !file.has_defaults() {
            notes.push("the file's [config] replaces the test's `config`".to_owned());
        }
        if file.duration < min_duration {
            notes.push("the file's `duration` replaces the test's".to_owned());
        }
        notes
    }

    /// Says so if a lease of the program could outlast a run on a dead cluster.
    fn describe_long_ttl(&self, file: &Script) -> Option<String> {
        let ttl = Span(self.ttls().max().filter(|ttl| *ttl > file.duration)?);
        Some(format!(
            "the program's TTL of {ttl} can outlast the run; to let it expire, set a longer `duration`"
        ))
    }

    pub(super) fn scenario_of(
        &self,
        Question { file, fingerprint, .. }: &Question,
        seed: u64,
    ) -> Script {
        let mut scenario = file.with_seed(seed).drawn();
        scenario.story = format!(
            "Seed {seed} of {}. Its test replays this file first.\n{SAVED_FROM}{fingerprint}",
            file.name
        );
        scenario.name = format!("seed-{seed}");
        // A step need not take effect on every seed.
        scenario.may_miss = true;
        self.deployed.equip(&mut scenario);
        self.deployed.imitate(&mut scenario);
        scenario.duration += self.overtime;
        scenario
    }

    pub(super) fn load(&self, file: &Path) -> Result<Script, String> {
        let scenario = Script::from_file(file).map_err(|error| error.to_string())?;
        let fitted = match self.mode {
            Mode::Testbed => self.fit_to_testbed(&scenario).map_err(|why| why.to_string()),
            Mode::Application | Mode::Members | Mode::Operator(_) => self.fit(scenario.drawn()),
        };
        fitted.map_err(|why| format!("{}: {why}", file.display()))
    }

    fn fit_to_testbed(&self, file: &Script) -> Result<Script, crate::host::HostError> {
        let scenario = self.executor.testbed.with_defaults(file)?.drawn();
        self.executor.testbed.validate(&scenario).map(|()| scenario)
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
        self.executor.testbed.validate(&scenario).map_err(|error| error.to_string())?;
        let clients = &self.deployed.clients;
        let mut named = scenario.steps.iter().filter_map(|it| it.action.client());
        if let Some(name) = named.find(|name| !clients.contains(name)) {
            return Err(format!(
                "it names the client {name:?}, but the test has {clients:?}; edit or delete it"
            ));
        }
        for expect in scenario.expects.iter().filter(|_| self.deployed.has_servers) {
            if let Some(why) = why_unknown_of_etcd(&expect.condition) {
                return Err(format!(
                    "line {}: {why}. Let the program record that with `Client::state`, and check it with an `invariant` or `finally`",
                    expect.line
                ));
            }
        }
        Ok(self.with_overtime(scenario))
    }

    /// Gives a saved failure the overtime that the test may have added since.
    fn with_overtime(&self, mut saved: Script) -> Script {
        let asked = self.question.as_ref().map(|it| it.file.with_seed(saved.seed).drawn());
        let duration = match (asked, &saved.ending, self.mode) {
            (Some(asked), ..) if asked.ending == saved.ending => asked.duration,
            // Drawn faults end after two thirds of a run.
            (_, Some(ending), Mode::Application) => ending.at * 3 / 2,
            _ => return saved,
        };
        saved.duration = saved.duration.max(duration + self.overtime);
        saved
    }
}

/// Says why a condition cannot be checked for a program on etcd's client.
fn why_unknown_of_etcd(condition: &Condition) -> Option<&'static str> {
    match condition {
        Condition::Lock(..) | Condition::Lapsed(_) => Some(
            "`lock` and `lapsed` say what a client believes, which the traffic of etcd's client does not show",
        ),
        Condition::Leases(_)
        | Condition::Items(..)
        | Condition::Holder(..)
        | Condition::Key(..) => Some(
            "`leases`, `item`, `items` and `key` read the engine, which has a hidden lease and none of etcd's keys, so they \
             cannot say what etcd's client would find",
        ),
        Condition::Present(..)
        | Condition::Primary
        | Condition::OtherPrimary
        | Condition::Remaining { .. }
        | Condition::Expired { .. } => None,
    }
}
