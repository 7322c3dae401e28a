//! `cargo sim bugs`: injects the known bugs, and measures how often they are detected.
#![expect(
    clippy::disallowed_methods,
    reason = "programs are built and run, in real time; nothing of it gets into a trace"
)]

use std::fmt::Write as _;

use serde_json::json;

pub(crate) use self::args::{BUGS_HELP, BugsArgs};
use self::bank::{BASELINE, Bank};
use self::run::{Measured, Run};
use super::Tool;
use super::output::{BAD_INPUT, REGRESSED, count, print, print_error};
use super::target::Target;
use crate::campaign::bank::{Baseline, Bug, Figures};

mod args;
mod bank;
mod fuzzers;
mod measure;
mod program;
mod run;
mod schemata;
mod search;
mod simulation;
mod workspace;

/// Measures the known bugs, and returns the exit code.
pub(crate) fn run(tool: &Tool, args: &BugsArgs) -> u8 {
    let target = match Target::open(args.json.as_deref()) {
        Ok(target) => target,
        Err(code) => return code,
    };
    run_banks(tool, args, target).unwrap_or_else(|(what, code)| {
        print_error(&what);
        code
    })
}

fn run_banks(tool: &Tool, args: &BugsArgs, target: Target) -> Result<u8, (String, u8)> {
    let (banks, workspace) = bank::open(args, tool.testbed.arguments())?;
    let baselines = banks.iter().filter(|_| args.list || args.gate).map(Bank::baseline);
    let baselines: Vec<Baseline> =
        baselines.collect::<Result<_, _>>().map_err(|what| (what, BAD_INPUT))?;
    if args.list {
        let (bugs, figures) = merge(&banks, baselines.iter().map(|baseline| &baseline.bugs));
        print(&table(&bugs, &figures));
        return Ok(0);
    }
    let selected = banks.iter().map(|bank| bank.bugs.len()).sum();
    print_error(&format!("injecting {}", count(selected, "bug", "bugs")));
    let mut run = Run::new(args, &banks, &workspace);
    if args.check {
        let all = if run.is_stale { "not all" } else { "all" };
        print(&format!(
            "{}: {all} apply in the right place\n",
            count(selected, "patch", "patches")
        ));
        return Ok(if run.is_stale { REGRESSED } else { 0 });
    }
    let measured = run.measure(&baselines)?;
    let mut has_failed = run.is_stale;
    for (position, bank) in banks.iter().enumerate() {
        for bug in &bank.bugs {
            let Some(figures) = measured[position].get(&bug.name) else { continue };
            if let Err(what) = judge(bank, bug, figures, baselines.get(position)) {
                print_error(&format!("{}{}: {what}", bank.prefix, bug.name));
                has_failed = true;
            }
        }
    }
    let code = if has_failed { REGRESSED } else { 0 };
    let (mut bugs, measured) = merge(&banks, &measured);
    let prints = target.leaves_stdout();
    let code =
        target.write_json(code, &json!({ "schema": 1, "exit_code": code, "bugs": measured }));
    if prints {
        bugs.retain(|bug| args.sample.is_none() || measured.contains_key(&bug.name));
        print(&table(&bugs, &measured));
    }
    Ok(code)
}

/// Checks that a bug was detected. With a baseline (`--gate`), checks for a regression instead, so a miss is accepted
/// if the baseline has it too.
fn judge(
    bank: &Bank,
    bug: &Bug,
    figures: &Figures,
    baseline: Option<&Baseline>,
) -> Result<(), String> {
    if bank.is_misjudged(bug, figures) {
        return Err(format!(
            "found by {}, but its header names {}",
            found_by(figures).join(", "),
            bug.head.breaks.join(", ")
        ));
    }
    match baseline.map(|baseline| baseline.bugs.get(&bug.name)) {
        Some(Some(before)) => figures.is_no_worse_than(before),
        Some(None) => Err(format!("{BASELINE} has no figures for it; store them with --bless")),
        None if figures.is_found() => Ok(()),
        None => Err("missed".to_owned()),
    }
}

/// The selected bugs of all banks and their figures, with the bank's prefix in each name.
fn merge<'a>(
    banks: &[Bank],
    figures: impl IntoIterator<Item = &'a Measured>,
) -> (Vec<Bug>, Measured) {
    let mut bugs = Vec::new();
    let mut merged = Measured::new();
    for (bank, figures) in banks.iter().zip(figures) {
        for mut bug in bank.bugs.clone() {
            let figures = figures.get(&bug.name).cloned();
            bug.name.insert_str(0, &bank.prefix);
            merged.extend(figures.map(|figures| (bug.name.clone(), figures)));
            bugs.push(bug);
        }
    }
    (bugs, merged)
}

/// Lists what detected a bug, and how often: the three most frequent properties, then the kinds of failing tests.
fn found_by(figures: &Figures) -> Vec<String> {
    let mut by: Vec<_> = figures.by.iter().collect();
    by.sort_by_key(|(_, count)| std::cmp::Reverse(**count));
    let campaign = by.into_iter().take(3);
    let all = campaign.chain(figures.tests.iter().flatten());
    all.map(|(who, count)| format!("{who} {count}")).collect()
}

fn table(bugs: &[Bug], measured: &Measured) -> String {
    let width = bugs.iter().map(|bug| bug.name.len()).max().unwrap_or_default();
    let mut text = format!(
        "{:width$}  {:>9}  {:>13}  {:>6}  {:>6}  {:>8}  {:>5}  found by\n",
        "bug", "hits", "95 %", "1 in", "core s", "unjudged", "steps"
    );
    for bug in bugs {
        let Some(figures) = measured.get(&bug.name) else {
            let _ = writeln!(text, "{:width$}  no figures", bug.name);
            continue;
        };
        let found = found_by(figures);
        let found = if found.is_empty() { "nothing".to_owned() } else { found.join(", ") };
        let _ = writeln!(text, "{:width$}  {figures}  {found}", bug.name);
    }
    let these = |is: &dyn Fn(&Figures) -> bool| measured.values().filter(|one| is(one)).count();
    let found = these(&Figures::is_found);
    let campaign = these(&|figures| figures.hits > 0);
    let all = measured.len();
    let missed = measured.len() - found;
    let _ = writeln!(
        text,
        "{}: {campaign} found by the campaign, {} by tests alone, {missed} missed",
        count(all, "bug", "bugs"),
        found - campaign
    );
    if let fuzzed @ 1.. = these(&fuzzers::have_found) {
        let _ = writeln!(text, "the fuzzers find {fuzzed}");
    }
    let on_one_leg = |bug: &&Bug| {
        let figures = measured.get(&bug.name).filter(|it| !fuzzers::have_found(it));
        let tests = figures.and_then(|figures| figures.tests.as_ref());
        tests.is_some_and(|tests| tests.values().sum::<u64>() == 1)
    };
    let names: Vec<_> = bugs.iter().filter(on_one_leg).map(|bug| &*bug.name).collect();
    if !names.is_empty() {
        let _ = writeln!(text, "only one test notices: {}", names.join(", "));
    }
    text
}
