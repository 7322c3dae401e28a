//! `cargo sim fuzz`: a campaign over seeds.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use clap::Args;
use lessor_spec::harness::seeds::Record;
use lessor_spec::harness::shell::quote_path;

use self::failures::FAILURES;
pub(super) use self::failures::{Failures, SCENARIO, TIMELINE, keep, place};
use self::summary::summary;
use super::Tool;
use super::input::{seed, shard, time};
use super::interrupt::Interrupt;
use super::output::{BAD_INPUT, INTERRUPTED, NOTHING_RAN, count, painted, print, print_error};
use super::progress::Progress;
use super::target::Target;
use crate::campaign::pool::cores;
use crate::campaign::seeds::{Plan, Tally, run_campaign};
use crate::host::HANG_TIMEOUT;
use crate::model::text;
use crate::record::report::{Report, Verdict};
use crate::scenario::Script;

mod answers;
mod failures;
pub(super) mod files;
mod page;
mod summary;

#[derive(Args)]
pub(crate) struct FuzzArgs {
    /// Scenario files, or directories to search for them. Each runs on all seeds [default: generated scenarios]
    #[arg(value_name = "FILE|DIR", conflicts_with = "guided")]
    paths: Vec<PathBuf>,
    /// How many consecutive seeds to replay [default: 200, or no limit with --time or --until-stable]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    seeds: Option<u64>,
    /// The first seed
    #[arg(long, value_name = "SEED", default_value = "0", value_parser = seed)]
    start: u64,
    /// How many seeds to replay at a time [default: one per core]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    jobs: Option<u16>,
    /// Ends after this time, such as 90, 1.5s, 10m or 2h
    #[arg(long, value_name = "TIME", value_parser = time)]
    time: Option<Duration>,
    /// Replays only every N-th seed, starting with the I-th, counted from 1
    #[arg(long, value_name = "I/N", default_value = "1/1", value_parser = shard)]
    shard: (u64, u64),
    /// Writes every seed's outcome as JSON to a file, or to standard output (`-`) instead of the summary
    #[arg(long, value_name = "FILE|-")]
    json: Option<PathBuf>,
    /// Writes a report of the campaign to a file, as an HTML page
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
    /// Mutates scenarios that reached something new, instead of generating every one from its seed
    #[arg(long, conflicts_with = "shard")]
    guided: bool,
    /// Starts no new seed once N in a row have reached nothing new
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    until_stable: Option<u64>,
    /// Does not stop after ten different failures
    #[arg(long)]
    keep_going: bool,
}

/// Runs a campaign, and returns the exit code.
pub(crate) fn run(tool: &Tool, args: &FuzzArgs) -> u8 {
    let targets = Target::open_all([args.json.as_deref(), args.html.as_deref()]);
    let (plan, [target, html]) = match (plan(tool, args), targets) {
        (Ok(plan), Ok(targets)) => (plan, targets),
        (Err(code), _) | (_, Err(code)) => return code,
    };
    if !args.paths.is_empty() {
        return files::run(tool, args, plan, target, html).unwrap_or_else(|code| code);
    }
    let interrupt = Interrupt::listen("cancelling the seeds in progress");
    print_error(&describe(&plan));
    let total = plan.seeds.map(|seeds| seeds.div_ceil(plan.shard.1));
    let progress = Progress::begin("seeds", total, &interrupt);
    let failures = &Failures::new(tool, None);
    let tally = search(&plan, failures, &interrupt, &progress, &|_| {});
    drop(progress);
    if tally.seeds.is_empty() && !interrupt.is_requested() {
        print_error(NO_SEED);
        // `merge` needs the result of an empty shard too.
        return show(failures, &tally, target, NOTHING_RAN);
    }
    failures.save_shortest(&tally);
    let code = if interrupt.is_requested() { INTERRUPTED } else { tally.verdict().code() };
    let code = args.html.as_ref().map_or(code, |path| {
        let sections = page::failures(failures, &tally, path) + &page::statistics(tool, &tally);
        html.write(code, &page::render(tool, tally.verdict(), &tally, &[tally.asked()], &sections))
    });
    show(failures, &tally, target, code)
}

/// Runs the seeds of a plan, and reports failures as they are found. Calls `each` with every report.
fn search(
    plan: &Plan,
    failures: &Failures<'_>,
    interrupt: &Interrupt,
    progress: &Progress,
    each: &(dyn Fn(&Report) + Sync),
) -> Tally {
    let virtual_ms = AtomicU64::new(0);
    let position = |seed: u64| usize::try_from(seed).unwrap_or(usize::MAX);
    let begun = |seed: u64| interrupt.begin(position(seed), format!("seed {seed}"));
    run_campaign(
        plan,
        failures.file,
        &interrupt.flag(),
        begun,
        |outcome, scenario, report, kinds| {
            interrupt.end(position(outcome.seed));
            each(report);
            let passed = virtual_ms.fetch_add(outcome.virtual_ms, Ordering::Relaxed);
            let hours = (passed + outcome.virtual_ms) / 3_600_000;
            let kinds = count(kinds, "kind of failure", "kinds of failures");
            progress.say(&format!("virtual {hours} h, {kinds}"));
            progress.done();
            if let Some(message) = failures.add(outcome, scenario) {
                progress.print_above(&message);
            }
        },
    )
}

fn plan(tool: &Tool, args: &FuzzArgs) -> Result<Plan, u8> {
    let program = this_program()?;
    let ends = args.time.is_some() || args.until_stable.is_some();
    let seeds = match args.seeds {
        Some(seeds) => Some(in_range(args.start, seeds)?),
        None if ends => None,
        None => Some(SEEDS.min((u64::MAX - args.start).saturating_add(1))),
    };
    let mut testbed = tool.testbed.clone();
    let command = tool.called.debug_command.as_ref().unwrap_or(&tool.called.command).clone();
    testbed.on_hang = Some(Arc::new(move |scenario, at| exit_on_hang(&command, scenario, at)));
    Ok(Plan {
        start: args.start,
        seeds,
        shard: args.shard,
        jobs: args.jobs,
        time: args.time,
        keep_going: args.keep_going,
        guided: args.guided,
        until_stable: args.until_stable,
        program,
        testbed,
    })
}

/// Saves the scenario and ends the process, since nothing else ends the thread that hangs.
fn exit_on_hang(command: &str, scenario: &Script, at: Duration) -> ! {
    let seed = scenario.seed;
    let secs = HANG_TIMEOUT.as_secs();
    print_error(&format!(
        "{}: seed {seed}: hangs at {}: no event for {secs} s of real time, so the campaign ends without a summary",
        painted(Verdict::Liveness),
        text::moment(at),
    ));
    Record::Hung { seed }.write().unwrap_or_else(|error| print_error(&error));
    let directory = Path::new(FAILURES).join(format!("hang/seed-{seed}"));
    let file = place(&directory, SCENARIO, scenario);
    match crate::model::file::replace(&file, scenario.to_toml().as_bytes()) {
        Ok(()) => print_error(&format!(
            "  look for a loop or a deadlock with a debugger on: {command} replay {}",
            quote_path(file)
        )),
        Err(error) => {
            print_error(&format!("{}: cannot save the failure: {error}", directory.display()));
        }
    }
    std::process::exit(Verdict::Liveness.code().into())
}

/// Checks that this many seeds follow `start` without overflow.
pub(crate) fn in_range(start: u64, seeds: u64) -> Result<u64, u8> {
    if start.checked_add(seeds - 1).is_some() {
        return Ok(seeds);
    }
    let left = u128::from(u64::MAX) - u128::from(start) + 1;
    print_error(&format!(
        "--seeds {seeds} is too many: from {start} to 2^64 - 1 there are only {left}"
    ));
    Err(BAD_INPUT)
}

/// Describes the campaign that is about to run.
fn describe(plan: &Plan) -> String {
    let (shard, shards) = plan.shard;
    let of = if shards == 1 { String::new() } else { format!("shard {shard} of {shards} of ") };
    let which = match plan.seeds.map(|seeds| plan.start.saturating_add(seeds - 1)) {
        Some(last) => format!("seeds {} to {last}", plan.start),
        None => format!("seeds from {} on", plan.start),
    };
    let time = plan.time.map_or(String::new(), |time| format!(", for {} s", time.as_secs_f64()));
    let jobs = plan.jobs.map_or_else(cores, usize::from);
    let how = if plan.guided { ", most of them mutated from earlier runs" } else { "" };
    format!("replaying {of}{which}{time}, {jobs} at a time{how}")
}

/// This program's path, for starting a fresh process.
pub(crate) fn this_program() -> Result<PathBuf, u8> {
    std::env::current_exe().map_err(|error| {
        print_error(&format!(
            "cannot find this program's file, needed to replay seeds in fresh processes: {error}"
        ));
        Verdict::Testbed.code()
    })
}

/// Writes the JSON and prints the summary of a campaign over generated scenarios. Returns the exit code.
pub(super) fn show(failures: &Failures<'_>, tally: &Tally, target: Target, code: u8) -> u8 {
    let document = serde_json::to_value(tally).expect("a tally has only text as keys");
    let prints = target.leaves_stdout();
    let code = target.write_json(code, &document);
    if prints && !tally.seeds.is_empty() {
        print(&summary(failures, tally));
    }
    code
}

const NO_SEED: &str = "no seed was replayed; give more --seeds, more --time, or another --shard";
const SEEDS: u64 = 200;

pub(crate) const FUZZ_HELP: &str = "\
Examples:
  cargo sim fuzz --seeds 2000                          seeds 0 to 1999
  cargo sim fuzz scenarios/failover.toml --seeds 200   one file on seeds 0 to 199
  cargo sim fuzz scenarios --seeds 5 --log raft        each file that can run on lessor-raft
  cargo sim fuzz --time 10m --start 0xbeef             as many as ten minutes allow
  cargo sim fuzz --guided --until-stable 500           until 500 runs in a row reach nothing new
  cargo sim fuzz --seeds 2000 --html campaign.html      with a report as an HTML page
  cargo sim fuzz --seeds 2000 --shard 1/4 --json 1.json   a quarter of them, for `cargo sim merge`

Failures are printed as they are found, and kept in target/sim/failures. Exit codes: see `cargo sim --help`.";
