//! Runs a job in a new process of the test program, whose statics are all unused. That process runs the test up to the
//! same simulation, does the job, and exits.
#![expect(clippy::disallowed_methods, reason = "processes are started outside the replays")]

use std::cell::Cell;
use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;
use std::{env, fs, io};

use serde::{Deserialize, Serialize};

use super::job::{Executor, Job, Outcome};
use crate::host::app::EXIT_MARKER;
use crate::scenario::Script;

/// Names the directory with the child's request, into which it writes its response.
const DIRECTORY: &str = "LESSOR_SIM_JOB";
const REQUEST: &str = "request.json";
const RESPONSE: &str = "response.json";
/// Each costs a replay.
const MAX_EXITS: usize = 2_000;

#[derive(Serialize, Deserialize)]
struct Request {
    position: usize,
    name: String,
    scenario: String,
    job: Job,
    /// The turns in which earlier children have called `exit`, with the code.
    exits: BTreeMap<u64, i32>,
}

/// How a child has ended.
enum Ended {
    Done(Box<Outcome>),
    /// With the turn and the code of an `exit` that the test allows, and why the run fails otherwise.
    Aborted(Option<(u64, i32)>, String),
}

/// A simulation of a test.
pub(super) struct Isolation {
    /// How many the test has run before it.
    position: usize,
}

impl Isolation {
    /// Call it once for each simulation.
    pub(super) fn next() -> Self {
        thread_local!(static COUNT: Cell<usize> = const { Cell::new(0) });
        Self { position: COUNT.replace(COUNT.get() + 1) }
    }

    /// In a child, does the job and exits if it is for this simulation. Returns whether this is a child.
    pub(super) fn serve(&self, executor: &Executor) -> bool {
        let Some(directory) = env::var_os(DIRECTORY) else { return false };
        let respond = |directory: &Path| -> io::Result<()> {
            let request: Request = serde_json::from_slice(&fs::read(directory.join(REQUEST))?)?;
            if request.position != self.position {
                return Ok(());
            }
            let scenario =
                Script::from_toml(&request.name, &request.scenario).map_err(io::Error::other)?;
            let outcome = executor.run(&scenario, &request.job, request.exits, None);
            fs::write(directory.join(RESPONSE), serde_json::to_vec(&outcome)?)?;
            std::process::exit(0)
        };
        if let Err(error) = respond(directory.as_ref()) {
            panic!("{DIRECTORY} is {directory:?}: {error}; only the simulator may set it");
        }
        true
    }

    /// As [`Executor::run`]. `test` is the name under which libtest runs it.
    ///
    /// No thread returns from `exit`. So a run in which a client may call it is repeated, with a crash in place of that turn.
    pub(super) fn run(
        &self,
        test: Option<&str>,
        scenario: &Script,
        job: &Job,
    ) -> Result<Outcome, String> {
        let failed =
            |error| format!("cannot run seed {} in a process of its own: {error}", scenario.seed);
        let mut request = Request {
            position: self.position,
            name: scenario.name.clone(),
            scenario: scenario.to_toml(),
            job: job.clone(),
            exits: BTreeMap::new(),
        };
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

    fn spawn(test: Option<&str>, seed: u64, request: &Request) -> io::Result<Ended> {
        let directory = tempfile::tempdir()?;
        fs::write(directory.path().join(REQUEST), serde_json::to_vec(request)?)?;
        let mut command = Command::new(env::current_exe()?);
        match test {
            Some(test) => command.args(["--exact", test, "--include-ignored", "--nocapture"]),
            None => command.args(env::args_os().skip(1)),
        };
        #[cfg(all(tokio_unstable, target_os = "linux"))]
        lessor_sim_libc::fix_addresses(&mut command);
        // The child exits without running the test's destructors.
        command.env("TMPDIR", directory.path());
        let output = command.env(DIRECTORY, directory.path()).output()?;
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
