//! Runs a job in a child process of the test program, so that all statics start fresh. The child runs the test up to
//! the same simulation, does the job, and exits.
#![expect(clippy::disallowed_methods, reason = "processes are started outside the replays")]

use std::cell::Cell;
use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;
use std::{env, fs, io};

use serde::{Deserialize, Serialize};
use tempfile::TempDir;

use super::job::{Executor, Job, Outcome};
use crate::debugger;
use crate::host::app::EXIT_MARKER;
use crate::record::breakpoint::Stop;
use crate::scenario::Script;

/// The environment variable that names the directory in which the child reads its request and writes its response.
const DIRECTORY: &str = "LESSOR_SIM_JOB";
const REQUEST: &str = "request.json";
const RESPONSE: &str = "response.json";
/// The maximum number of `exit` calls in one run. Each call costs a replay.
const MAX_EXITS: usize = 2_000;

#[derive(Serialize, Deserialize)]
struct Request {
    position: usize,
    name: String,
    scenario: String,
    /// The positions of the steps, by which results name them. TOML does not keep these.
    step_positions: Vec<Option<usize>>,
    job: Job,
    /// The exit code for each turn in which an earlier child called `exit`.
    exits: BTreeMap<u64, i32>,
}

/// How a child has ended.
enum Ended {
    Done(Box<Outcome>),
    /// The run did not finish. Holds the turn and code of the `exit` call, if the test allows one, and the error
    /// message for any other case.
    Aborted(Option<(u64, i32)>, String),
}

/// Identifies one simulation within a test, so that a child process can find it.
pub(super) struct Isolation {
    /// The number of simulations that the test has run before this one.
    position: usize,
}

impl Isolation {
    /// Identifies the test's next simulation. Call this once for each simulation.
    pub(super) fn next() -> Self {
        thread_local!(static COUNT: Cell<usize> = const { Cell::new(0) });
        Self { position: COUNT.replace(COUNT.get() + 1) }
    }

    /// In a child process, runs the job and exits if the job is for this simulation. Returns whether this process is a
    /// child.
    pub(super) fn serve(&self, executor: &Executor) -> bool {
        let Some(directory) = env::var_os(DIRECTORY) else { return false };
        let respond = |directory: &Path| -> io::Result<()> {
            let request: Request = serde_json::from_slice(&fs::read(directory.join(REQUEST))?)?;
            if request.position != self.position {
                return Ok(());
            }
            let mut scenario =
                Script::from_toml(&request.name, &request.scenario).map_err(io::Error::other)?;
            for (step, position) in scenario.steps.iter_mut().zip(request.step_positions) {
                step.position = position;
            }
            let outcome = executor.run(&scenario, &request.job, request.exits, None);
            fs::write(directory.join(RESPONSE), serde_json::to_vec(&outcome)?)?;
            std::process::exit(0)
        };
        if let Err(error) = respond(directory.as_ref()) {
            panic!("{DIRECTORY} is {directory:?}: {error}; only the simulator may set it");
        }
        true
    }

    /// Like [`Executor::run`], but in a child process. `test` is the test's name in libtest.
    ///
    /// `exit` never returns. So if a client calls it and the test allows that, the run is repeated with a crash in
    /// place of that turn.
    pub(super) fn run(
        &self,
        test: Option<&str>,
        scenario: &Script,
        job: &Job,
    ) -> Result<Outcome, String> {
        let failed =
            |error| format!("cannot run seed {} in a process of its own: {error}", scenario.seed);
        let mut request = self.request(scenario, job.clone());
        while request.exits.len() < MAX_EXITS {
            match Self::spawn(test, scenario.seed, &request).map_err(failed)? {
                Ended::Done(outcome) => return Ok(*outcome),
                Ended::Aborted(Some((turn, code)), _)
                    if request.exits.insert(turn, code).is_none() => {}
                Ended::Aborted(_, text) => return Err(text),
            }
        }
        Err(format!(
            "the clients of seed {} call `process::exit` {MAX_EXITS} times; they seem unable to start",
            scenario.seed
        ))
    }

    /// Runs a job in a child process under the debugger, until the user leaves the debugger.
    pub(super) fn debug(
        &self,
        test: Option<&str>,
        scenario: &Script,
        job: Job,
        exits: BTreeMap<u64, i32>,
        stop: Stop,
    ) -> Result<(), String> {
        let failed = |error| format!("cannot start the debugger: {error}");
        let mut command = debugger::command(env::current_exe().map_err(failed)?.as_os_str(), stop)?;
        let request = Request { exits, ..self.request(scenario, job) };
        let _directory = Self::prepare(&mut command, test, &request).map_err(failed)?;
        command.status().map(drop).map_err(failed)
    }

    fn request(&self, scenario: &Script, job: Job) -> Request {
        Request {
            position: self.position,
            name: scenario.name.clone(),
            scenario: scenario.to_toml(),
            step_positions: scenario.steps.iter().map(|step| step.position).collect(),
            job,
            exits: BTreeMap::new(),
        }
    }

    /// Makes a command of the test program serve a request. Returns the directory of the request and the response.
    fn prepare(
        command: &mut Command,
        test: Option<&str>,
        request: &Request,
    ) -> io::Result<TempDir> {
        let directory = tempfile::tempdir()?;
        fs::write(directory.path().join(REQUEST), serde_json::to_vec(request)?)?;
        match test {
            Some(test) => command.args(["--exact", test, "--include-ignored", "--nocapture"]),
            None => command.args(env::args_os().skip(1)),
        };
        #[cfg(all(tokio_unstable, target_os = "linux"))]
        lessor_sim_libc::fix_addresses(command);
        // The child exits without running the test's destructors.
        command.env("TMPDIR", directory.path()).env(DIRECTORY, directory.path());
        Ok(directory)
    }

    fn spawn(test: Option<&str>, seed: u64, request: &Request) -> io::Result<Ended> {
        let mut command = Command::new(env::current_exe()?);
        let directory = Self::prepare(&mut command, test, request)?;
        let output = command.output()?;
        let Ok(response) = fs::read(directory.path().join(RESPONSE)) else {
            let errors = String::from_utf8_lossy(&output.stderr);
            let cause = if output.status.success() || errors.contains("panicked") {
                "\nIt runs the test from its start, and skips the earlier simulations. Give this one a test of its own."
            } else {
                ""
            };
            let exit = errors.lines().rev().find_map(|line| {
                let (turn, code) = line.strip_prefix(EXIT_MARKER)?.split_once(' ')?;
                turn.parse().ok().zip(code.parse().ok())
            });
            let text = format!(
                "the process of seed {seed} has ended early ({}):\n{}{cause}",
                output.status,
                errors.trim()
            );
            return Ok(Ended::Aborted(exit, text));
        };
        Ok(match serde_json::from_slice(&response)? {
            Ok(outcome) => Ended::Done(outcome),
            Err(text) => Ended::Aborted(None, text),
        })
    }
}
