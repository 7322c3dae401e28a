//! `cargo sim why`: when a failure was decided.

use std::fmt::Write as _;
use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::time::Duration;

use clap::Args;
use serde_json::json;

use crate::campaign::deadline;
use crate::campaign::seeds::fingerprint;
use crate::campaign::why::{Curve, LATE, Moment, decisive, measure};
use crate::host::Job;
use crate::model::text;
use crate::record::evidence::Evidence;
use crate::record::picture::timeline;
use crate::record::report::Report;
use crate::record::trace::Line;
use crate::scenario::Script;

use super::Tool;
use super::failure::reproduce;
use super::input::{generate_or_load, seed, time};
use super::interrupt::Interrupt;
use super::output::{Heading, INTERRUPTED, print, print_error};
use super::progress::Progress;
use super::target::Target;

#[derive(Args)]
pub(crate) struct WhyArgs {
    /// A seed or a scenario file that fails; a shrunk one is fastest
    #[arg(value_name = "SEED|FILE")]
    what: PathBuf,
    /// Uses this seed instead of the scenario's own
    #[arg(long, value_name = "SEED", value_parser = seed)]
    seed: Option<u64>,
    /// Stops after this time, such as 90, 1.5s or 10m, with the points measured so far
    #[arg(long, value_name = "TIME", default_value = "5m", value_parser = time)]
    time: Duration,
    /// How many runs to replay at a time [default: one per core]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    jobs: Option<u16>,
    /// Writes the timeline and the curve to an HTML file
    #[arg(long, value_name = "FILE")]
    html: Option<PathBuf>,
    /// Writes the curve as JSON to a file, or to standard output (`-`) instead of the text
    #[arg(long, value_name = "FILE|-")]
    json: Option<PathBuf>,
}

/// Finds when a failure was decided, and returns the exit code.
pub(crate) fn run(tool: &Tool, args: &WhyArgs) -> u8 {
    let scenario = match generate_or_load(tool, &args.what) {
        Ok(scenario) => scenario.with_seed(args.seed.unwrap_or(scenario.seed)).drawn(),
        Err(code) => return code,
    };
    let [target, html] = match Target::open_all([args.json.as_deref(), args.html.as_deref()]) {
        Ok(targets) => targets,
        Err(code) => return code,
    };
    let interrupt = Interrupt::listen("stopping with the points measured so far");
    print_error(&format!(
        "looking for the event that decided {}, for at most {} s",
        scenario.name,
        args.time.as_secs_f64()
    ));
    let first = match reproduce(tool, (&args.what, &scenario), args.time, &interrupt, "explain") {
        Ok(first) => first,
        Err(code) => return code,
    };
    let goal = fingerprint(&first.report);
    let progress = Progress::begin("times tried", None, &interrupt);
    let done = || progress.done();
    let time = args.time.saturating_sub(first.wall);
    let (curve, complete) = deadline::within(time, &interrupt.flag(), |cancelled| {
        let curve = measure(&tool.testbed, &scenario, &first.report, args.jobs, cancelled, done);
        (curve, !cancelled.load(Ordering::Relaxed))
    });
    let moments = &curve.moments;
    drop(progress);
    if !complete && !interrupt.is_requested() {
        print_error(
            "time is up, so the curve is incomplete; raise --time, or shrink the scenario if it is long",
        );
    }
    let code = if interrupt.is_requested() { INTERRUPTED } else { first.verdict().code() };
    let explained = tool.testbed.run(&scenario, Job::Explain(&first.report));
    let decided = decisive(moments);
    let fixed = explained.trace.fulfilment.with_fixed_times(&scenario);
    let sections = explain(&fixed, &explained, decided);
    let lines = sections.iter().flat_map(|(_, lines)| lines);
    let document = json!({
        "schema": 1,
        "name": scenario.name,
        "seed": scenario.seed,
        "fails": goal,
        "complete": complete,
        "finding": first.report.findings().next(),
        "moments": moments.iter().map(|moment| json!({
            "at_ns": nanos(*moment),
            "futures": moment.futures,
            "failed": moment.failed,
        })).collect::<Vec<_>>(),
        "decided": decided.map(|(before, after)| json!({
            "after_ns": nanos(before),
            "until_ns": nanos(after),
        })),
        "lines": lines.map(ToString::to_string).collect::<Vec<_>>(),
    });
    let code = match html {
        Target::Nowhere => code,
        Target::Stdout | Target::Stream(..) | Target::File(_) => {
            let curve =
                (!moments.is_empty()).then(|| ("why", json!({ "moments": document["moments"] })));
            let replay =
                tool.replay_field(&format!("{} --seed {}", tool.source(&args.what), scenario.seed));
            html.write(
                code,
                &timeline(&explained, &Vec::from_iter(curve.into_iter().chain([replay]))),
            )
        }
    };
    let prints = target.leaves_stdout();
    let code = target.write_json(code, &document);
    if prints {
        let finding = first.report.findings().next().unwrap_or_default();
        let curve = describe(&curve, complete, decided, &sections);
        print(&format!("{}: {finding}\n\n{curve}", Heading::of(&first)));
    }
    code
}

/// Describes the curve, and the events where it rises.
fn describe(
    Curve { moments, is_sweep }: &Curve,
    is_complete: bool,
    decided: Option<(Moment, Moment)>,
    sections: &[Section],
) -> String {
    let mut text = String::new();
    if *is_sweep {
        text.push_str(
            "a bisection found no single deciding moment, so this is a sweep of the whole run\n",
        );
    }
    text.push_str(
        "the run is replayed up to each time, and continued on other seeds; this share of them fails:\n",
    );
    let mut last = None;
    for moment in moments {
        let marks = decided.is_some_and(|(_, after)| after.at == moment.at);
        // Show only the two ends of a flat section.
        let level = last == Some(moment.share()) && moments.last() != Some(moment) && !marks;
        let starts = decided.is_some_and(|(before, _)| before.at == moment.at);
        if level && !starts {
            continue;
        }
        last = Some(moment.share());
        let bar = "█".repeat((moment.share() * WIDTH / 100) as usize);
        let arrow = if marks { "  ◀ decided by here" } else { "" };
        let _ = writeln!(
            text,
            "{:>10}  {:>3} %  {bar}{arrow}",
            text::moment(moment.at),
            moment.share()
        );
    }
    match decided {
        None if !is_complete => {
            text.push_str("\nno decisive point so far: the curve is incomplete\n");
        }
        None if moments.iter().map(Moment::share).min() >= Some(50) => {
            text.push_str("\nno decisive point: the failure rate is 50% or more throughout\n");
        }
        None => text.push_str(
            "\nno decisive point: the failure rate never jumps by 25 points to 50% or more\n",
        ),
        Some((before, after)) => {
            let _ = writeln!(
                text,
                "\nbetween {} and {} the failure rate rises from {}% to {}%:",
                text::moment(before.at),
                text::moment(after.at),
                before.share(),
                after.share(),
            );
        }
    }
    for (heading, lines) in sections {
        text += heading;
        text.extend(lines.iter().map(|line| format!("  | {line}\n")));
    }
    text
}

/// A point's time in nanoseconds, for JSON.
fn nanos(moment: Moment) -> u64 {
    u64::try_from(moment.at.as_nanos()).unwrap_or(u64::MAX)
}

/// Lines of the trace, and a heading that says what they show.
type Section = (&'static str, Vec<Line>);

/// The events at the deciding moment and the changes of the failure's subject. Without either, it says so.
fn explain(scenario: &Script, report: &Report, decided: Option<(Moment, Moment)>) -> Vec<Section> {
    let evidence = Evidence::of(report);
    let mut sections = Vec::from_iter(decided.map(|decided| {
        let direct = lines(scenario, report, decided);
        if !direct.is_empty() {
            return ("", direct);
        }
        let later = evidence.lines().filter(|line| line.at > decided.0.at).take(LINES).cloned();
        ("a draw at that moment, such as that of a timeout, leads to:\n", later.collect())
    }));
    let changes = Vec::from_iter(evidence.changes().iter().copied().cloned());
    sections.push(("these events changed what the failure is about:\n", changes));
    sections.retain(|(_, lines)| !lines.is_empty());
    if sections.is_empty() {
        let mut last = Vec::from_iter(evidence.lines().rev().take(LINES).cloned());
        last.reverse();
        sections.push((
            "no event can be named as the cause; these are only the last before the failure:\n",
            last,
        ));
    }
    sections
}

/// The scenario's steps between two points, followed by the faults, role changes and causes of the failure. If there
/// are none of these, any trace lines will do.
fn lines(scenario: &Script, report: &Report, (before, after): (Moment, Moment)) -> Vec<Line> {
    let steps = scenario.steps.iter().map(|step| Line {
        at: report.trace.fulfilment.origin + step.at,
        member: None,
        kind: "step",
        words: step.action_in_words(),
    });
    let mut steps = Vec::from_iter(steps.filter(|it| it.at > before.at && it.at <= after.at));
    let mut lines = steps.split_off(steps.len().saturating_sub(LINES));

    let causes = Vec::from_iter(Evidence::of(report).lines());
    let rank = |line: &Line| (line.is_general(), causes.contains(&line));
    let between = |line: &&Line| line.at > before.at && line.at <= after.at + LATE;
    let mut traced = Vec::from_iter(report.trace.lines().iter().filter(between).enumerate());
    let matters = |(_, line): &(usize, &Line)| rank(line) != (false, false);
    if !lines.is_empty() || traced.iter().any(matters) {
        traced.retain(matters);
    }
    // A torn write has many disk lines among its causes, which get only the room that faults leave.
    traced.sort_by_cached_key(|(_, line)| (line.kind == "fault", rank(line)));
    let mut shown = traced.split_off(traced.len().saturating_sub(LINES));
    shown.sort_by_key(|(position, _)| *position);
    lines.extend(shown.into_iter().map(|(_, line)| line.clone()));
    lines
}

/// The maximum number of steps shown, and of trace lines.
const LINES: usize = 6;
/// The length of the longest bar.
const WIDTH: u32 = 40;

pub(crate) const WHY_HELP: &str = "\
It replays the run up to a point and continues it under up to 64 other seeds. The failure was decided where the
failure rate rises most, if it rises by at least 25 points and to at least 50 %. It bisects to find that point.
If the rate changes, but no single moment decides, it sweeps the whole run, which is slower.

Examples:
  cargo sim why 14
  cargo sim why target/sim/failures/S9b/seed-14/scenario.toml
  cargo sim why 14 --html why.html                     the curve above the lanes of the run
  cargo sim why 14 --json - | jq .decided

Exit codes: that of the failure, 2 if there is none, 130 if interrupted; otherwise see `cargo sim --help`.";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_and_faults_come_before_disk_lines() {
        let text = "schema = 8\nduration = '3s'\nexpect = [{ at = '3s', lease = 7, present = true }]\n\
            step = [{ at = '1s', kill = { member = 1, for = '100ms' } }, { at = '2s', grant = { lease = 8, ttl = '9s' } }]";
        let scenario = Script::from_toml("a.toml", text).unwrap();
        let testbed = crate::host::Testbed::new();
        let report = testbed.run(&scenario, Job::Explain(&testbed.run(&scenario, Job::Plain)));
        let moment = |ms| Moment { at: Duration::from_millis(ms), futures: 1, failed: 0 };
        let lines = lines(&scenario, &report, (moment(900), moment(1_900)));
        assert!(lines[0].words.starts_with("kill = "), "{lines:#?}");
        assert_eq!(lines[1].kind, "fault", "{lines:#?}");
        assert!(lines.iter().all(|line| line.kind != "disk"), "{lines:#?}");
    }

    #[test]
    fn curve_without_decisive_point() {
        let summary = |rates: &[u32]| {
            let moment = |&failed| Moment { at: Duration::ZERO, futures: 100, failed };
            let moments = Vec::from_iter(rates.iter().map(moment));
            describe(&Curve { moments, is_sweep: true }, true, None, &[])
        };
        let interrupted =
            describe(&Curve { moments: Vec::new(), is_sweep: false }, false, None, &[]);
        assert!(
            interrupted.ends_with("the curve is incomplete\n") && !interrupted.contains("sweep")
        );
        assert!(summary(&[50, 60]).contains("this is a sweep"));
        assert!(summary(&[50, 60]).ends_with("50% or more throughout\n"));
        for rates in [&[60, 49][..], &[40, 60], &[]] {
            assert!(summary(rates).contains("never jumps"), "{rates:?}");
        }
    }
}
