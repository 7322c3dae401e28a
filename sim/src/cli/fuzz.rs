//! `cargo sim fuzz`: a campaign over seeds.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use clap::Args;
use strum::VariantArray as _;

use crate::campaign::machine::try_machine;
use crate::campaign::pool::cores;
use crate::campaign::seeds::{Ended, Outcome, Plan, Tally, run_campaign};
use crate::compat::successor;
use crate::host::{HANG_TIMEOUT, Job};
use crate::judge::{Property, Situation};
use crate::model::text;
use crate::record::basis::Basis;
use crate::record::evidence::Evidence;
use crate::record::picture::timeline;
use crate::record::reach::Cell;
use crate::record::report::{LIVENESS_MARKER, Report, Verdict};
use crate::scenario::{FaultKind, Script};

use super::campaign_page::campaign_page;
use super::input::{seed, shard, time};
use super::interrupt::Interrupt;
use super::output::{
    BAD_INPUT, INTERRUPTED, NOTHING_RAN, Target, count, next_steps, painted, print, print_error,
    to_paste,
};
use super::progress::Progress;
use super::{Called, Tool};
use crate::model::shell::quote_path;

#[derive(Args)]
pub(crate) struct FuzzArgs {
    /// How many consecutive seeds to replay [default: 200, or no limit with --time or --until-stable]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    seeds: Option<u64>,
    /// The first seed
    #[arg(long, value_name = "SEED", default_value = "0", value_parser = seed)]
    start: u64,
    /// How many seeds to replay at a time [default: one per core]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    jobs: Option<u16>,
    /// Starts no new seed after this time, such as 90, 1.5s, 10m or 2h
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
    let (plan, target) = match (plan(tool, args), Target::open(args.json.as_deref())) {
        (Ok(plan), Ok(target)) => (plan, target),
        (Err(code), _) | (_, Err(code)) => return code,
    };
    let html = match Target::open(args.html.as_deref()) {
        Ok(html) => html,
        Err(code) => return code,
    };
    let interrupt = Interrupt::listen("waiting for the seeds in progress");
    print_error(&describe(&plan));
    let machine = try_machine().err();
    if let Some(what) = &machine {
        print_error(&format!("{}: {}", painted(Verdict::Safety), smoke_test_failure(what)));
    }
    let total = plan.seeds.map(|seeds| seeds.div_ceil(plan.shard.1));
    let progress = Progress::begin("seeds", total, &interrupt);
    let virtual_ms = AtomicU64::new(0);
    let kept = Mutex::new(BTreeMap::<String, usize>::new());
    let mutated = Mutex::new(Mutated::new());
    let position = |seed: u64| usize::try_from(seed).unwrap_or(usize::MAX);
    let begun = |seed: u64| interrupt.begin(position(seed), format!("seed {seed}"));
    let mut tally = run_campaign(&plan, &interrupt.flag(), begun, |outcome, scenario, failures| {
        interrupt.end(position(outcome.seed));
        let passed = virtual_ms.fetch_add(outcome.virtual_ms, Ordering::Relaxed);
        let hours = (passed + outcome.virtual_ms) / 3_600_000;
        let kinds = count(failures, "kind of failure", "kinds of failures");
        progress.say(&format!("virtual {hours} h, {kinds}"));
        progress.done();
        if outcome.fingerprint.is_empty() {
            return;
        }
        if outcome.guided {
            mutated
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .insert(outcome.seed, scenario.clone());
        }
        let mut kept = kept.lock().unwrap_or_else(PoisonError::into_inner);
        let before = kept.entry(outcome.fingerprint.clone()).or_default();
        *before += 1;
        if *before <= KEPT {
            save(tool, outcome, scenario);
        }
        if *before == 1 {
            progress.print_above(&failure_message(&tool.called, outcome));
        }
    });
    drop(progress);
    let mutated = &mutated.into_inner().unwrap_or_else(PoisonError::into_inner);
    tally.machine = machine;
    if tally.seeds.is_empty() && !interrupt.is_requested() {
        print_error("no seed was replayed; give more --seeds, more --time, or another --shard");
        // `merge` needs the result of an empty shard too.
        return show(tool, &tally, mutated, target, NOTHING_RAN);
    }
    for outcomes in tally.failures().into_values() {
        for outcome in
            outcomes.into_iter().take(KEPT).filter(|outcome| !directory(outcome).exists())
        {
            save(tool, outcome, &scenario_of(tool, mutated, outcome.seed));
        }
    }
    let code = if interrupt.is_requested() { INTERRUPTED } else { tally.verdict().code() };
    let code = match &args.html {
        None => code,
        Some(path) => {
            html.write(code, &campaign_page(&tool.called, &|id| tool.label(id), &tally, path))
        }
    };
    show(tool, &tally, mutated, target, code)
}

/// The mutated scenarios that have failed, by seed.
type Mutated = BTreeMap<u64, Script>;

fn scenario_of(tool: &Tool, mutated: &Mutated, seed: u64) -> Script {
    mutated.get(&seed).cloned().unwrap_or_else(|| tool.testbed.script(seed))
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
        "{}: seed {seed}: {HANGS_AT} {}: no event for {secs} s of real time, so the campaign ends without a summary",
        painted(Verdict::Liveness),
        text::moment(at),
    ));
    let directory = Path::new(FAILURES).join(format!("hang/seed-{seed}"));
    let file = directory.join(SCENARIO);
    match std::fs::create_dir_all(&directory)
        .and_then(|()| std::fs::write(&file, scenario.to_toml()))
    {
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

/// Describes a failure of the smoke test.
fn smoke_test_failure(what: &str) -> String {
    format!("the smoke test on real files and threads failed: {what}")
}

/// The message that is printed as soon as a seed fails.
fn failure_message(called: &Called, outcome: &Outcome) -> String {
    let Outcome { seed, verdict, fingerprint, .. } = outcome;
    let finding = outcome.findings.first().unwrap_or(fingerprint);
    format!(
        "{verdict}: seed {seed}: {finding}\n  \
         reproduce with: {} replay {}\n  saved in: {}\n  timeline: {}",
        called.command,
        name_of(called, outcome),
        directory(outcome).display(),
        directory(outcome).join(TIMELINE).display(),
    )
}

/// The argument that replays an outcome: its seed, or the saved file of a mutated scenario.
pub(super) fn name_of(called: &Called, outcome: &Outcome) -> String {
    if outcome.guided {
        quote_path(directory(outcome).join(SCENARIO))
    } else {
        called.seed(outcome.seed)
    }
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

pub(super) fn show(tool: &Tool, tally: &Tally, mutated: &Mutated, target: Target, code: u8) -> u8 {
    let document = serde_json::to_value(tally).expect("a tally has only text as keys");
    let prints = target.leaves_stdout();
    let code = target.write_json(code, &document);
    if prints && !tally.seeds.is_empty() {
        print(&summary(tool, tally, mutated));
    }
    code
}

/// The directory in which a failure is saved.
pub(super) fn directory(outcome: &Outcome) -> PathBuf {
    Path::new(FAILURES).join(&outcome.fingerprint).join(format!("seed-{}", outcome.seed))
}

/// Saves what is needed to inspect a failure, and to replay it after the generator has changed.
fn save(tool: &Tool, outcome: &Outcome, scenario: &Script) {
    let report = tool.testbed.run(scenario, Job::Focus(&tool.testbed.run(scenario, Job::Plain)));
    keep(
        &directory(outcome),
        scenario,
        &report,
        &tool.testbed.run(scenario, Job::Explain(&report)),
    );
}

/// Writes a failed run's scenario, the trace of `report` and the timeline of `explained` to a directory. Returns whether
/// that succeeded.
pub(super) fn keep(
    directory: &Path,
    scenario: &Script,
    report: &Report,
    explained: &Report,
) -> bool {
    let written = std::fs::create_dir_all(directory)
        .and_then(|()| std::fs::write(directory.join(SCENARIO), scenario.to_toml()))
        .and_then(|()| std::fs::write(directory.join("trace.txt"), report.trace.to_string()))
        .and_then(|()| std::fs::write(directory.join(TIMELINE), timeline(explained, &[])));
    if let Err(error) = &written {
        print_error(&format!("{}: cannot save the failure: {error}", directory.display()));
    }
    written.is_ok()
}

fn summary(tool: &Tool, tally: &Tally, mutated: &Mutated) -> String {
    let mut text = if tool.verbose { statistics(tally) } else { String::new() };
    if tool.verbose && !tally.hidden.is_empty() {
        let hidden: Vec<_> = tally.hidden.iter().map(String::as_str).collect();
        let hidden = hidden.join(", ");
        let _ = writeln!(text, "not checked on this host or log: {hidden}");
    }

    for (fingerprint, outcomes) in tally.failures() {
        let seeds: Vec<_> = outcomes.iter().take(8).map(|o| o.seed.to_string()).collect();
        let first = outcomes[0];
        let verdict = Verdict::of_word(&first.verdict).unwrap_or(Verdict::Testbed);
        let all = count(outcomes.len(), "seed", "seeds");
        let seeds = seeds.join(", ");
        let _ =
            writeln!(text, "{}: {} in {all}: {seeds}", painted(verdict), tool.label(fingerprint));
        for finding in first.findings.iter().take(5) {
            let _ = writeln!(text, "  {finding}");
        }
        let scenario = scenario_of(tool, mutated, first.seed);
        let explained =
            tool.testbed.run(&scenario, Job::Explain(&tool.testbed.run(&scenario, Job::Plain)));
        text.push_str(&Evidence::of(&explained).to_text("  | "));
        let command = &tool.called.command;
        let name = name_of(&tool.called, first);
        let kept = format!("{FAILURES}/{fingerprint}/seed-{}", first.seed);
        let scenario = quote_path(format!("{kept}/{SCENARIO}"));
        let _ = writeln!(text, "  # timeline: {kept}/{TIMELINE}");
        text.push_str(&to_paste("reproduce it", &format!("{command} replay {name}")));
        if tool.verbose && !first.guided {
            let again = format!("{command} replay {scenario}");
            text.push_str(&to_paste("the same, if the generator has changed", &again));
        }
        let _ = writeln!(text, "{}", next_steps(tool, &name, &scenario));
    }
    for what in tally.vacuous() {
        let _ = writeln!(text, "{}: {what}", painted(Verdict::Vacuous));
    }
    text + &basis_line(tool, tally) + &verdict_line(tally)
}

/// Says in one line how many properties were checked, and from which sources.
fn basis_line(tool: &Tool, tally: &Tally) -> String {
    let current = || tally.judged.iter().filter(|(id, _)| successor(id).is_none());
    let checked = current().filter(|(_, count)| **count > 0).map(|(id, _)| id.as_str());
    let checked: Vec<_> = checked.collect();
    let basis = Basis::new(|id| tally.hidden.contains(id));
    let mut line =
        format!("checked {} of {} properties, {basis}", checked.len(), current().count());
    if (1..=MOST_LISTED).contains(&checked.len()) {
        let _ = write!(line, " ({})", checked.join(", "));
    }
    let waived: Vec<_> = tool.testbed.selected_guarantees().waived().collect();
    if !waived.is_empty() {
        let _ = write!(line, "; the host does not promise {}", waived.join(" or "));
    }
    line + "\n"
}

/// Formats the check counts, fault counters, coverage and speed.
fn statistics(tally: &Tally) -> String {
    let mut text = String::new();
    let judged: Vec<_> = tally.judged.iter().map(|(id, count)| format!("{id} {count}")).collect();
    let faults = tally.faults.iter();
    let faults: Vec<_> = faults
        .map(|(kind, injected)| format!("{kind} {} of {}", injected.effective, injected.ordered))
        .collect();
    let mut marks: Vec<_> = tally.marks.iter().map(|(name, count)| (count, name)).collect();
    marks.sort();
    let reached = marks.iter().filter(|(count, _)| **count > 0).count();
    let rarest: Vec<_> =
        marks.iter().take(RAREST).map(|(count, name)| format!("{name} {count}")).collect();
    let mut slowest: Vec<&Outcome> = tally.seeds.iter().collect();
    slowest.sort_by_key(|outcome| (std::cmp::Reverse(outcome.wall_us), outcome.seed));
    let slowest: Vec<_> = slowest
        .iter()
        .take(3)
        .map(|outcome| format!("{} ({} ms)", outcome.seed, outcome.wall_us / 1_000))
        .collect();
    let _ = writeln!(text, "checks: {}", judged.join(", "));
    let inputs = |property: Property| tally.judged.get(property.id()).copied().unwrap_or(0);
    let specified = inputs(Property::SPEC);
    let all = inputs(Property::S15).max(1);
    let share = specified as f64 * 100.0 / all as f64;
    let _ = writeln!(
        text,
        "inputs checked against the specification: {specified} of {all}, {share:.1} %"
    );
    let _ = writeln!(text, "effective faults: {}", faults.join(", "));
    let _ = writeln!(
        text,
        "coverage: {reached} of {} marks; the rarest: {}",
        marks.len(),
        rarest.join(", ")
    );
    let _ = writeln!(text, "{}", describe_reach(tally));
    let _ = writeln!(text, "slowest seeds: {}", slowest.join(", "));
    let virtual_s = tally.seeds.iter().map(|outcome| outcome.virtual_ms).sum::<u64>() / 1_000;
    let busy: u64 = tally.seeds.iter().map(|outcome| outcome.wall_us).sum();
    let _ = writeln!(
        text,
        "{virtual_s} virtual s in {:.1} s: {} seeds/s, {} virtual s per second and core",
        tally.wall_ms as f64 / 1_000.0,
        tally.seeds.len() as u64 * 1_000 / tally.wall_ms.max(1),
        virtual_s * 1_000_000 / busy.max(1),
    );
    text
}

/// Describes which faults hit members in which situations, and which never did.
fn describe_reach(tally: &Tally) -> String {
    let reached = |cell: &Cell| tally.reach.contains_key(&cell.to_string());
    let all = Cell::all().count();
    let never = Cell::all().filter(|cell| !reached(cell));
    let never: Vec<_> = never.map(|cell| cell.to_string()).collect();
    let impossible = FaultKind::VARIANTS.len() * Situation::all().count() - all;
    let some = match &never[..] {
        [] => String::new(),
        some => format!(
            "; {} missed, for example: {}",
            some.len(),
            some[..some.len().min(4)].join(", ")
        ),
    };
    format!(
        "reach: {} of {all} pairs of fault and member activity ({impossible} more are impossible){some}; {} pairs of input and member state",
        all - never.len(),
        tally.states.len(),
    )
}

/// The campaign's verdict in one line.
pub(super) fn verdict_line(tally: &Tally) -> String {
    let seeds = tally.seeds.len();
    let clean = tally.seeds.iter().filter(|outcome| outcome.fingerprint.is_empty()).count();
    // The rule of three gives a 95 % bound, which says nothing for up to three seeds.
    let bound = match seeds {
        4.. if clean == seeds => format!(" (p < {:.4})", 3.0 / seeds as f64),
        _ => String::new(),
    };
    let kinds = match tally.failures().len() {
        0 => String::new(),
        kinds => format!(" in {}", count(kinds, "way", "ways")),
    };
    let early = match tally.ended {
        Ended::Done => "",
        Ended::Failures => "; stopped after ten different failures (continue with --keep-going)",
        Ended::Interrupted => "; interrupted",
    };
    let machine = tally.machine.iter().map(|what| format!("; {}", smoke_test_failure(what)));
    let machine: String = machine.collect();
    format!(
        "{}: {}: {clean} clean, {} failed{kinds}{bound}; liveness checked in {}; requests acknowledged: {}; \
         seeds also run in a fresh process: {}{early}{machine}\n",
        painted(tally.verdict()),
        count(seeds, "seed", "seeds"),
        seeds - clean,
        tally.judged.get(LIVENESS_MARKER.id()).unwrap_or(&0),
        tally.acknowledged,
        tally.verified,
    )
}

/// `bugs` recognises a hung campaign by this text.
pub(super) const HANGS_AT: &str = "hangs at";
const SEEDS: u64 = 200;
/// The summary lists the IDs of the checked properties only if there are at most this many.
const MOST_LISTED: usize = 16;
/// The number of marks shown.
const RAREST: usize = 10;
/// The number of seeds saved per fingerprint.
pub(super) const KEPT: usize = 4;
const FAILURES: &str = "target/sim/failures";
/// The file name of a saved failure's scenario.
pub(super) const SCENARIO: &str = "scenario.toml";
/// The file name of a saved failure's timeline.
pub(super) const TIMELINE: &str = "timeline.html";

pub(crate) const FUZZ_HELP: &str = "\
Examples:
  cargo sim fuzz --seeds 2000                          seeds 0 to 1999
  cargo sim fuzz --time 10m --start 0xbeef             as many as ten minutes allow
  cargo sim fuzz --guided --until-stable 500           until 500 runs in a row reach nothing new
  cargo sim fuzz --seeds 2000 --html campaign.html      with a report as an HTML page
  cargo sim fuzz --seeds 2000 --shard 1/4 --json 1.json   a quarter of them, for `cargo sim merge`

Failures are printed as they are found, and kept in target/sim/failures. Exit codes: see `cargo sim --help`.";

#[cfg(test)]
mod tests {
    use super::*;

    fn outcome(seed: u64, verdict: Verdict, fingerprint: &str) -> Outcome {
        Outcome {
            seed,
            hash: String::new(),
            verdict: verdict.word().to_owned(),
            fingerprint: fingerprint.to_owned(),
            findings: vec!["TTL guarantee (S2) at 12.034: lease 7 is gone".to_owned()],
            events: 1,
            virtual_ms: 1,
            wall_us: 1,
            guided: false,
        }
    }

    fn tally(seeds: Vec<Outcome>) -> Tally {
        Tally { seeds, ..Tally::default() }
    }

    #[test]
    fn verdict_counts_failures() {
        let clean = |seeds| (0..seeds).map(|seed| outcome(seed, Verdict::Clean, "")).collect();
        let words = |seeds| anstream::adapter::strip_str(&verdict_line(&tally(seeds))).to_string();
        assert!(words(clean(1)).starts_with("clean: 1 seed: 1 clean, 0 failed; "));
        assert!(words(clean(3)).starts_with("clean: 3 seeds: 3 clean, 0 failed; "));
        assert!(words(clean(4)).starts_with("clean: 4 seeds: 4 clean, 0 failed (p < 0.7500); "));
        let mut seeds: Vec<Outcome> = clean(1);
        seeds.push(outcome(1, Verdict::Liveness, "L6"));
        let begin = "liveness: 2 seeds: 1 clean, 1 failed in 1 way; ";
        assert!(words(seeds.clone()).starts_with(begin), "{}", words(seeds));
    }

    #[test]
    fn smoke_failure_fails_campaign() {
        let seeds = vec![outcome(0, Verdict::Clean, "")];
        let tally = Tally { machine: Some("no room".to_owned()), ..tally(seeds) };
        assert_eq!(tally.verdict(), Verdict::Safety);
        let words = anstream::adapter::strip_str(&verdict_line(&tally)).to_string();
        assert!(words.starts_with("safety: 1 seed: 1 clean"), "{words}");
        assert!(words.contains("no room"));
    }
}
