//! The command line: one file per subcommand.

use std::io::Write as _;
use std::path::Path;
use std::process::ExitCode;

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use lessor_spec::harness::shell;

use crate::campaign::EXPECTATION;
use crate::cargo_config::{self, DEBUG_BUILD};
use crate::host::Testbed;
use crate::record::report::Verdict;
use crate::scenario::PartName;

use self::bugs::{BUGS_HELP, BugsArgs};
use self::bundle::{BUNDLE_HELP, BundleArgs};
use self::determinism::{DETERMINISM_HELP, DeterminismArgs};
use self::diff::{DIFF_HELP, DiffArgs};
use self::exhaust::{EXHAUST_HELP, ExhaustArgs};
use self::fuzz::{FUZZ_HELP, FuzzArgs};
use self::merge::{MERGE_HELP, MergeArgs};
use self::properties::{PROPERTIES_HELP, PropertiesArgs};
use self::replay::{REPLAY_HELP, ReplayArgs};
use self::run::{RUN_HELP, RunArgs};
use self::shrink::{SHRINK_HELP, ShrinkArgs};
use self::why::{WHY_HELP, WhyArgs};

mod bugs;
mod bundle;
mod debug;
mod determinism;
mod diff;
mod exhaust;
mod failure;
mod fuzz;
mod input;
mod interrupt;
mod log;
mod merge;
mod output;
mod pager;
mod progress;
mod properties;
mod recording;
mod replay;
mod run;
mod shrink;
mod target;
mod why;

/// Replays seeded scenarios of promotion, demotion, crash and recovery against the lease engine.
///
/// Without a command it replays all scenarios, as `run` does. If there is no directory `scenarios`, it replays a few
/// generated ones.
#[derive(Parser)]
#[command(
    version,
    after_help = HELP,
    args_conflicts_with_subcommands = true
)]
struct Cli {
    #[command(subcommand)]
    verb: Option<Verb>,
    /// The log on which scenarios run: `modelled`, `raft` (lessor-raft) or `local` (standalone)
    #[arg(long, global = true, value_name = "NAME")]
    log: Option<String>,
    /// Also prints check counts, fault counters, coverage and further commands
    #[arg(long, global = true)]
    verbose: bool,
    #[command(flatten)]
    run: RunArgs,
}

#[derive(Subcommand)]
enum Verb {
    /// Replays scenarios, each twice, and prints a summary.
    #[command(after_help = RUN_HELP)]
    Run(RunArgs),
    /// Replays one scenario, or a seed of `fuzz`, and prints its trace.
    #[command(after_help = REPLAY_HELP)]
    Replay(ReplayArgs),
    /// Runs many seeds, of generated scenarios or of scenario files, and saves the failures.
    #[command(after_help = FUZZ_HELP)]
    Fuzz(FuzzArgs),
    /// Model-checks a small cluster to a bounded depth.
    #[command(after_help = EXHAUST_HELP)]
    Exhaust(ExhaustArgs),
    /// Merges the results of a campaign's shards.
    #[command(after_help = MERGE_HELP)]
    Merge(MergeArgs),
    /// Shows the first event at which two runs differ.
    #[command(after_help = DIFF_HELP)]
    Diff(DiffArgs),
    /// Shrinks a failing scenario to a short one that fails in the same way.
    #[command(after_help = SHRINK_HELP)]
    Shrink(ShrinkArgs),
    /// Finds the event that decided a failure, by reseeding the run at many points.
    #[command(after_help = WHY_HELP)]
    Why(WhyArgs),
    /// Packs a run into one file to share: its scenario, trace, events and timeline.
    #[command(after_help = BUNDLE_HELP)]
    Bundle(BundleArgs),
    /// Replays seeds on other threads and in other processes and builds, and compares the traces.
    #[command(after_help = DETERMINISM_HELP)]
    Determinism(DeterminismArgs),
    /// Injects known bugs, one at a time, and counts the seeds and tests that find each.
    #[command(after_help = BUGS_HELP)]
    Bugs(BugsArgs),
    /// Lists the properties that are checked.
    #[command(after_help = PROPERTIES_HELP)]
    Properties(PropertiesArgs),
}

/// The context of all subcommands.
pub(crate) struct Tool {
    testbed: Testbed,
    called: Called,
    /// The log that `--log` has selected.
    log: Option<PartName>,
    verbose: bool,
}

/// How users invoke this program, for suggested commands.
struct Called {
    command: String,
    /// The alias that runs the build for edits and debuggers, if the user has one.
    debug_command: Option<String>,
    /// The arguments that must follow a seed to select the same scenario, such as `--log raft`.
    arguments: Vec<String>,
}

impl Called {
    /// The arguments that name the scenario of a seed.
    fn seed(&self, seed: u64) -> String {
        [&[seed.to_string()], &*self.arguments].concat().join(" ")
    }
}

impl Tool {
    fn of(testbed: Testbed) -> Self {
        let program = std::env::args_os().next().unwrap_or_else(|| "lessor-sim".into());
        let called = || shell::quote(&program.to_string_lossy());
        let command = testbed.command().map_or_else(called, ToOwned::to_owned);
        let arguments = testbed.arguments().to_vec();
        let here = std::env::current_dir().unwrap_or_default();
        let has_alias = command == COMMAND && cargo_config::defines(&here, "alias", DEBUG_BUILD);
        let debug_command = has_alias.then(|| format!("cargo {DEBUG_BUILD}"));
        // After an edit, a command of the release build would compile for minutes.
        let is_debug_build =
            Path::new(&program).parent().is_some_and(|it| it.ends_with(DEBUG_BUILD));
        let command = debug_command.clone().filter(|_| is_debug_build).unwrap_or(command);
        Self {
            testbed,
            called: Called { command, debug_command, arguments },
            log: None,
            verbose: false,
        }
    }

    /// The quoted arguments that name a seed or a file, on the same log.
    fn source(&self, what: &Path) -> String {
        match (input::as_seed(what), &self.log) {
            (Some(seed), _) => self.called.seed(seed),
            (None, Some(log)) => format!("{} --log {log}", shell::quote_path(what)),
            (None, None) => shell::quote_path(what),
        }
    }

    /// The field of a timeline's header that says how to replay the run with these arguments.
    fn replay_field(&self, arguments: &str) -> (&'static str, serde_json::Value) {
        ("replay", format!("{} replay {arguments}", self.called.command).into())
    }

    /// A fingerprint, preceded by its property's name if it has one.
    fn label(&self, id: &str) -> String {
        // The property is called "no panic", which would say the opposite here.
        if id.starts_with("panic-") {
            return format!("panic ({id})");
        }
        let title = self.testbed.checkers.title_of(crate::campaign::property_of(id));
        title.map_or_else(|| id.to_owned(), |title| format!("{title} ({id})"))
    }

    /// The heading of a failure, followed by its label unless that would repeat it.
    fn headline(&self, verdict: Verdict, fingerprint: &str) -> String {
        let heading = output::Heading::new(self, verdict, [fingerprint]);
        if fingerprint == EXPECTATION {
            heading.to_string()
        } else {
            format!("{heading}: {}", self.label(fingerprint))
        }
    }

    /// Selects this log for generated scenarios.
    fn with_log(mut self, name: &str) -> Result<Self, u8> {
        self.testbed = self.testbed.with_log(name).map_err(|known| {
            output::print_error(&format!("there is no log \"{name}\"; choose one of: {known}"));
            output::BAD_INPUT
        })?;
        self.log = PartName::new(name);
        let fewest = *self.testbed.selected_guarantees().members().start();
        if self.log == Some(PartName::LOCAL) && fewest > 1 {
            output::print_error(&format!(
                "the log \"local\" has one member, but the host needs at least {fewest}; choose another log"
            ));
            return Err(output::BAD_INPUT);
        }
        self.called.arguments = self.testbed.arguments().to_vec();
        Ok(self)
    }

    fn refuse_log(&self, what: &str) -> Result<(), u8> {
        if self.log.is_none() {
            return Ok(());
        }
        output::print_error(&format!("--log does not apply to {what}; leave it out"));
        Err(output::BAD_INPUT)
    }

    /// The clap command, with examples that use this program's name.
    fn command_line(&self) -> clap::Command {
        let mut line = Cli::command().bin_name(&self.called.command);
        let examples = |line: clap::Command| match line.get_after_help().map(ToString::to_string) {
            Some(help) => line.after_help(help.replace(COMMAND, &self.called.command)),
            None => line,
        };
        let verbs: Vec<_> = line.get_subcommands().map(|verb| verb.get_name().to_owned()).collect();
        for verb in verbs {
            line = line.mut_subcommand(verb, examples);
        }
        examples(line)
    }
}

/// Runs the simulator's command line on a testbed with your own parts: run, replay, fuzz, exhaust,
/// merge, diff, shrink, why, bundle, determinism, bugs, properties. Returns the exit code that
/// docs/simulate/campaigns.md lists.
///
/// ```no_run
/// use lessor::backend::RedbBackend;
/// use lessor_sim::host::Testbed;
///
/// fn main() -> std::process::ExitCode {
///     let open = |disk| RedbBackend::with_storage(disk);
///     lessor_sim::main(Testbed::new().backend("my-redb", open))
/// }
/// ```
#[must_use]
pub fn main(testbed: Testbed) -> ExitCode {
    ExitCode::from(run(Tool::of(testbed)))
}

/// Runs the subcommand, and returns the exit code.
fn run(tool: Tool) -> u8 {
    let matches = tool.command_line().try_get_matches();
    let cli = match matches.and_then(|matches| Cli::from_arg_matches(&matches)) {
        Ok(cli) => cli,
        Err(text) => return help(&text),
    };
    let tool = Tool { verbose: cli.verbose, ..tool };
    let tool = match cli.log {
        Some(name) => tool.with_log(&name),
        None => Ok(tool),
    };
    let tool = match &tool {
        Ok(tool) => tool,
        Err(code) => return *code,
    };
    let code = match cli.verb {
        None => run::run_default(tool, &cli.run),
        Some(Verb::Run(args)) => run::run(tool, &args),
        Some(Verb::Replay(args)) => replay::run(tool, &args),
        Some(Verb::Fuzz(args)) => fuzz::run(tool, &args),
        Some(Verb::Exhaust(_) | Verb::Merge(_) | Verb::Properties(_))
            if tool.refuse_log("this command").is_err() =>
        {
            output::BAD_INPUT
        }
        Some(Verb::Exhaust(args)) => exhaust::run(&args),
        Some(Verb::Merge(args)) => merge::run(tool, &args),
        Some(Verb::Diff(args)) => diff::run(tool, &args),
        Some(Verb::Shrink(args)) => shrink::run(tool, &args),
        Some(Verb::Why(args)) => why::run(tool, &args),
        Some(Verb::Bundle(args)) => bundle::run(tool, &args),
        Some(Verb::Determinism(args)) => determinism::run(tool, &args),
        Some(Verb::Bugs(args)) => bugs::run(tool, &args),
        Some(Verb::Properties(args)) => properties::run(tool, &args),
    };
    output::exit_code(code)
}

/// Prints help or a usage error, and returns the exit code.
fn help(text: &clap::Error) -> u8 {
    let printed = text.print().and_then(|()| std::io::stdout().flush());
    let code = u8::try_from(text.exit_code()).unwrap_or(output::BAD_INPUT);
    match printed {
        Err(error) if code == 0 && error.kind() != std::io::ErrorKind::BrokenPipe => {
            output::print_error(&format!("cannot write to standard output: {error}"));
            output::BAD_INPUT
        }
        Ok(()) | Err(_) => code,
    }
}

/// The placeholder for the program's name in examples.
const COMMAND: &str = "cargo sim";

const HELP: &str = "\
Examples:
  cargo sim                                            all scenarios
  cargo sim --json -                                   the results as JSON
  cargo sim fuzz --seeds 2000                          scenarios generated from seeds
  cargo sim replay 17                                  one of those, event by event
  cargo sim replay 17 --break 12.5                     the same, stopped in gdb
  cargo sim replay 17 --scenario > seed-17.toml        the same as a scenario file
  cargo sim run seed-17.toml                           one scenario file
  cargo sim fuzz seed-17.toml --seeds 200              that file on many seeds
  cargo sim determinism                                does a seed always give the same trace?
  cargo sim shrink 17                                  a shorter scenario with the same failure

Exit codes:
  0 clean · 1 a safety property or an expectation failed · 2 bad input or usage ·
  3 a liveness property failed · 4 nothing ran · 5 two replays of a seed differ ·
  6 vacuous: a file did not exercise its expectation, or a campaign never reached something it should ·
  70 the testbed itself failed ·
  125 the scenario needs another version · 130 interrupted";
