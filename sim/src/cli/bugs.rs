//! `cargo sim bugs`: injects the known bugs, and measures how often they are detected.
#![expect(
    clippy::disallowed_methods,
    reason = "programs are built and run, in real time; nothing of it gets into a trace"
)]

use std::collections::BTreeMap;
use std::fmt::Write as _;

use serde_json::json;

pub(crate) use self::args::{BUGS_HELP, BugsArgs};
use self::bank::{BASELINE, Bank};
use self::measure::Runner;
use self::schemata::Schemata;
use super::Tool;
use super::output::{BAD_INPUT, REGRESSED, Target, count, print, print_error};
use crate::campaign::bank::{Baseline, Bug, Figures};

mod args;
mod bank;
mod measure;
mod program;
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
    let bank = match Bank::open(args) {
        Ok(bank) => bank,
        Err((what, code)) => {
            print_error(&what);
            return code;
        }
    };
    if args.list {
        return match bank.baseline() {
            Ok(mut baseline) => {
                baseline.bugs.retain(|name, _| bank.bugs.iter().any(|bug| bug.name == *name));
                print(&table(&bank.bugs, &baseline.bugs));
                0
            }
            Err(what) => {
                print_error(&what);
                BAD_INPUT
            }
        };
    }
    let baseline = if args.gate { bank.baseline().map(Some) } else { Ok(None) };
    let baseline = match baseline {
        Ok(baseline) => baseline,
        Err(what) => {
            print_error(&what);
            return BAD_INPUT;
        }
    };
    print_error(&format!("injecting {}", count(bank.bugs.len(), "bug", "bugs")));
    let mut stale = false;
    let is_selected = |number: &usize| bank.bugs.contains(&bank.all[*number]);
    let mut reject = |number: usize, what: &str| {
        if is_selected(&number) {
            print_error(&format!("{}: {what}", bank.all[number].path.display()));
            // A sample has spares.
            stale |= args.sample.is_none();
        }
    };
    let (mut schemata, mut combined, mut separate) = (Schemata::default(), Vec::new(), Vec::new());
    for (number, bug) in bank.all.iter().enumerate() {
        match bank.workspace.inject(bug) {
            Ok(edits) if schemata.add(number, &edits) => combined.push(number),
            Ok(_) if args.sample.is_some() => reject(number, "needs a build of its own"),
            Ok(_) => separate.push(number),
            Err(what) => reject(number, &what),
        }
    }
    if args.check {
        let patches = count(bank.bugs.len(), "patch", "patches");
        let all = if stale { "not all" } else { "all" };
        print(&format!("{patches}: {all} apply in the right place\n"));
        return if stale { REGRESSED } else { 0 };
    }
    let mut runner = Runner::new(&bank.workspace, args, tool.testbed.arguments());
    let has_control = args.names.is_empty() || args.gate || args.bless;
    while (has_control || combined.iter().any(is_selected))
        && let Err(what) = bank.workspace.inject_all(&schemata).and_then(|()| runner.build())
    {
        if combined.is_empty() {
            print_error(&format!("the unchanged workspace fails: {what}"));
            return REGRESSED;
        }
        let unviable = bank.workspace.unviable(&schemata);
        if unviable.is_empty() {
            // No single bug is to blame.
            schemata = Schemata::default();
            separate.append(&mut combined);
        }
        for number in combined.extract_if(.., |number| unviable.contains(number)) {
            schemata.remove(number);
            reject(number, "does not compile");
        }
    }
    if has_control {
        match runner.control(&bank.bugs) {
            Ok(figures) if !figures.is_found() => print_error(&format!("control run: {figures}")),
            failed => {
                let what = failed.map_or_else(|what| what, |figures| found_by(&figures).join(", "));
                print_error(&format!("the unchanged workspace fails: {what}"));
                return REGRESSED;
            }
        }
    }
    let mut measured = BTreeMap::new();
    let wanted = args.mutants.unwrap_or(usize::MAX).min(bank.bugs.len());
    for number in combined.iter().chain(&separate).copied().filter(is_selected).take(wanted) {
        let bug = &bank.all[number];
        let before = baseline.as_ref().and_then(|baseline| baseline.bugs.get(&bug.name));
        let injected =
            if separate.contains(&number) { bank.workspace.inject(bug).map(drop) } else { Ok(()) };
        match injected.and_then(|()| runner.measure(number, bug, before)) {
            Ok(figures) => {
                print_error(&format!("{}/{wanted} {}: {figures}", measured.len() + 1, bug.name));
                measured.insert(bug.name.clone(), figures);
            }
            Err(what) => reject(number, &what),
        }
        // After each bug, so that an interrupted run keeps its results.
        if args.bless
            && let Err(what) = bank.bless(&measured)
        {
            print_error(&what);
            return BAD_INPUT;
        }
    }
    // The gate accepts a miss that the baseline has too.
    let failed = match &baseline {
        Some(baseline) => regressions(baseline, &measured) > 0,
        None => measured.values().any(|figures| !figures.is_found()),
    };
    let code = if stale || failed { REGRESSED } else { 0 };
    let prints = target.leaves_stdout();
    let document = json!({ "schema": 1, "exit_code": code, "bugs": measured });
    let code = target.write_json(code, &document);
    if prints {
        let mut shown = bank.bugs.clone();
        shown.retain(|bug| args.sample.is_none() || measured.contains_key(&bug.name));
        print(&table(&shown, &measured));
    }
    code
}

/// Prints the regressions against the baseline, and returns their number.
fn regressions(baseline: &Baseline, measured: &BTreeMap<String, Figures>) -> usize {
    let worse = measured.iter().filter_map(|(name, figures)| {
        let worse = match baseline.bugs.get(name) {
            Some(before) => figures.is_no_worse_than(before),
            None => Err(format!("{BASELINE} has no figures for it; store them with --bless")),
        };
        worse.err().map(|what| format!("{name}: {what}"))
    });
    worse.inspect(|what| print_error(what)).count()
}

/// What detected a bug, and how often: the most frequent properties, then kinds of tests.
fn found_by(figures: &Figures) -> Vec<String> {
    let mut by: Vec<_> = figures.by.iter().collect();
    by.sort_by_key(|(_, count)| std::cmp::Reverse(**count));
    let campaign = by.into_iter().take(3);
    let all = campaign.chain(figures.tests.iter().flatten());
    all.map(|(who, count)| format!("{who} {count}")).collect()
}

fn table(bugs: &[Bug], measured: &BTreeMap<String, Figures>) -> String {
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
    let (all, missed) = (measured.len(), measured.len() - found);
    let _ = writeln!(
        text,
        "{}: {campaign} found by the campaign, {} by tests alone, {missed} missed",
        count(all, "bug", "bugs"),
        found - campaign
    );
    let on_one_leg = |bug: &&Bug| {
        let tests = measured.get(&bug.name).and_then(|figures| figures.tests.as_ref());
        tests.is_some_and(|tests| tests.values().sum::<u64>() == 1)
    };
    let names: Vec<_> = bugs.iter().filter(on_one_leg).map(|bug| &*bug.name).collect();
    if !names.is_empty() {
        let _ = writeln!(text, "only one test notices: {}", names.join(", "));
    }
    text
}
