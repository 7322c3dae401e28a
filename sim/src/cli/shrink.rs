//! `cargo sim shrink`.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use lessor_spec::harness::shell::quote_path;

use crate::campaign::seeds::fingerprint;
use crate::campaign::shrink::{Budget, Shortest, add_answers, shrink_failure};
use crate::campaign::{EXPECTATION, fails_like};
use crate::host::Job;
use crate::record::evidence::Evidence;
use crate::record::idle_faults::IdleFaults;
use crate::record::picture::timeline;
use crate::record::report::{Report, Verdict};
use crate::scenario::Script;

use super::Tool;
use super::failure::reproduce;
use super::input::{default_directory, generate_or_load, seed, time};
use super::interrupt::Interrupt;
use super::output::{INTERRUPTED, count, print, print_error, steps_after_shrink, to_paste};
use super::progress::Progress;
use super::target::{Kind, Target};
use crate::model::file;

#[derive(Args)]
pub(crate) struct ShrinkArgs {
    /// A seed or a scenario file that fails
    #[arg(value_name = "SEED|FILE")]
    what: PathBuf,
    /// Uses this seed instead of the scenario's own
    #[arg(long, value_name = "SEED", value_parser = seed)]
    seed: Option<u64>,
    /// Writes the short scenario to this file [default: scenarios/found/PROPERTY-NAME.toml]
    #[arg(short, long, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Stops after this time, such as 90, 1.5s or 10m, with the shortest scenario found; a few replays follow
    #[arg(long, value_name = "TIME", default_value = "60s", value_parser = time)]
    time: Duration,
    /// How many candidates to replay at a time [default: one per core]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    jobs: Option<u16>,
}

/// Shrinks a failure, and returns the exit code.
pub(crate) fn run(tool: &Tool, args: &ShrinkArgs) -> u8 {
    let mut scenario = match generate_or_load(tool, &args.what) {
        Ok(scenario) => scenario.with_seed(args.seed.unwrap_or(scenario.seed)).drawn(),
        Err(code) => return code,
    };
    // A bad path must waste no work.
    let named = args.output.as_deref().map(|it| Ok((it, Target::open_for(Kind::Scenario, it)?)));
    let named = named.transpose();
    let named = match named {
        Ok(named) => named,
        Err(code) => return code,
    };
    let size = size(&scenario);
    let interrupt = Interrupt::listen("stopping with the shortest scenario found");
    print_error(&format!(
        "shrinking {}, {size}, for at most {} s",
        scenario.name,
        args.time.as_secs_f64()
    ));
    let first = match reproduce(tool, (&args.what, &scenario), args.time, &interrupt, "shrink") {
        Ok(first) => first,
        Err(code) => return code,
    };
    let goal = fingerprint(&first.report);
    let progress = Progress::begin("changes", None, &interrupt);
    // Keep only the unmet expectation. Otherwise another one that fails for lack of steps would count as the same
    // failure.
    if let (None, Some(miss)) =
        (first.report.violations.first(), first.report.trace.fulfilment.missed.first())
    {
        scenario.expect_only(miss.id);
    } else {
        // These answers may be wrong once other steps are gone. The result gets its own.
        scenario.drop_answers(|_| true);
    }
    progress.say(&format!("violates {goal}, {size}"));
    let time = args.time.saturating_sub(first.wall);
    let budget = Budget { time, jobs: args.jobs, interrupted: interrupt.flag() };
    let shrunk = shrink_failure(&tool.testbed, &scenario, &goal, true, &budget, &|best| {
        progress.done();
        progress.say(&format!("violates {goal}, {size} → {}", self::size(best)));
    });
    drop(progress);
    let code = finish(tool, &scenario, &goal, shrunk, named, &interrupt);
    if interrupt.is_requested() { INTERRUPTED } else { code }
}

/// Verifies, writes and prints the result, and returns the exit code.
fn finish(
    tool: &Tool,
    scenario: &Script,
    goal: &str,
    shrunk: Shortest,
    named: Option<(&Path, Target)>,
    interrupt: &Interrupt,
) -> u8 {
    let mut found = shrunk.scenario;
    // Once the bug is fixed, the remaining faults may have no effect.
    found.may_miss = true;
    let again = tool.testbed.run(&found, Job::Plain);
    if fingerprint(&again) != goal {
        print_error(&format!("nondeterminism: the shrunk scenario did not violate {goal} again"));
        return Verdict::Nondeterminism.code();
    }
    let from = size(scenario);
    let to = size(&found);
    let fails = if goal == EXPECTATION {
        "misses an expectation".to_owned()
    } else {
        format!("violates {goal}")
    };
    let mut spread = String::new();
    // A scenario that is still long would overrun the time limit.
    if shrunk.complete {
        let others = Vec::from_iter(
            OTHER_SEEDS
                .map_while(|seed| tool.testbed.try_job(&found.with_seed(seed), Job::Plain).ok()),
        );
        let failed = others.iter().filter(|it| fails_like(it, goal, &again)).count();
        let advice = if 2 * failed < others.len() { FRAGILE } else { "" };
        spread = format!("the result fails on {failed} of {} other seeds{advice}\n", others.len());
        add_answers(&mut found, &again, &others);
    }
    let story = |report: &Report| {
        let finding = report.findings().next().unwrap_or_default();
        let name = &scenario.name;
        let mut story =
            format!("Shrunk from {name}, which {fails}, from {from} to {to}:\n{finding}");
        IdleFaults::of(report).add_to(&mut story);
        story
    };
    // The findings must name the lines of the new file, which begin below its story.
    found.story = story(&again);
    let directory = default_directory().unwrap_or_else(|| "scenarios".into()).join("found");
    let default = directory.join(format!("{}-{}.toml", goal.to_lowercase(), scenario.name));
    let label = named.as_ref().map_or(&*default, |(path, _)| path);
    let parsed = Script::from_toml(label, &found.to_toml());
    let explained = tool.testbed.run(parsed.as_ref().unwrap_or(&found), Job::Explain(&again));
    found.story = story(&explained);
    let text = found.to_toml();
    let (output, target) = named.map_or_else(
        || {
            let path = file::free(&default, text.as_bytes());
            (path.clone(), Target::File(path))
        },
        |(path, target)| (path.to_owned(), target),
    );
    let page = matches!(target, Target::File(_)).then(|| output.with_extension("html"));
    let code = target.write(again.verdict().code(), &text);
    let html = || timeline(&explained, &[tool.replay_field(&quote_path(&output))]);
    let page = page.map(|path| match file::add(&path, html().as_bytes()) {
        Ok(path) => format!("  # timeline: {}\n", path.display()),
        Err(error) => format!("  # {}: cannot save the timeline: {error}\n", path.display()),
    });
    let how = match (shrunk.complete, interrupt.is_requested()) {
        (true, _) => "nothing more can be removed",
        (false, true) => "interrupted",
        (false, false) => "time ran out, so it may not be minimal: shrink the result again",
    };
    let members = count(found.members.into(), "member", "members");
    let command = &tool.called.command;
    let output = quote_path(output);
    print(&format!(
        "{text}\n  {}\n{}{}{}{}{spread}\
         {}: {from} → {to}, {members}, {} s; {} candidates, {how}\n",
        explained.findings().take(5).collect::<Vec<_>>().join("\n  "),
        Evidence::of(&explained).to_text("  | "),
        page.unwrap_or_default(),
        to_paste("reproduce it", &format!("{command} replay {output}")),
        steps_after_shrink(tool, &output, &output),
        tool.headline(again.verdict(), goal),
        found.duration.as_secs(),
        shrunk.tried,
    ));
    code
}

/// The search has tried the lowest seeds, which would flatter its result.
const OTHER_SEEDS: Range<u64> = 100..120;
const FRAGILE: &str = ", so to test a fix, run it on many seeds with `fuzz FILE`";

/// Describes a scenario's size.
fn size(scenario: &Script) -> String {
    let steps = count(scenario.steps.len(), "step", "steps");
    let leases: usize = scenario.herds.iter().map(|herd| herd.leases as usize).sum();
    match scenario.herds.len() {
        0 => steps,
        herds => {
            let herds = count(herds, "client group", "client groups");
            let leases = count(leases, "lease", "leases");
            format!("{steps} and {herds} of {leases}")
        }
    }
}

pub(crate) const SHRINK_HELP: &str = "\
Examples:
  cargo sim shrink 1123                                a seed that `fuzz` reported
  cargo sim shrink target/sim/failures/S1/seed-1123/scenario.toml
  cargo sim shrink 1123 --time 10m -o short.toml

The tests replay all scenarios in scenarios/found, so commit the short scenario together with the fix.
Exit codes: that of the failure, 2 if there is none, 130 if interrupted; otherwise see `cargo sim --help`.";
