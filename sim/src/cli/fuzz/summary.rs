//! The text that ends a campaign.

use std::fmt::Write as _;

use strum::VariantArray as _;

use super::Failures;
use crate::campaign::seeds::{Ended, Outcome, Tally};
use crate::cli::Tool;
use crate::cli::output::{Heading, count, painted};
use crate::compat::successor;
use crate::judge::{Property, Situation};
use crate::record::basis::Basis;
use crate::record::reach::Cell;
use crate::record::report::{LIVENESS_MARKER, Verdict};
use crate::scenario::FaultKind;

/// The summary of a campaign over generated scenarios.
pub(super) fn summary(failures: &Failures<'_>, tally: &Tally) -> String {
    let mut text = details(failures.tool, tally) + &failures.describe(tally);
    for what in tally.vacuous() {
        let _ = writeln!(text, "{}: {what}", painted(Verdict::Vacuous));
    }
    text + &basis_line(failures.tool, tally) + &verdict_line(failures.tool, tally)
}

/// What `--verbose` adds.
pub(super) fn details(tool: &Tool, tally: &Tally) -> String {
    let mut text = if tool.verbose { statistics(tally) } else { String::new() };
    if tool.verbose && !tally.hidden.is_empty() {
        let hidden = Vec::from_iter(tally.hidden.iter().map(String::as_str)).join(", ");
        let _ = writeln!(text, "not checked on this host or log: {hidden}");
    }
    text
}

pub(super) fn heading(tool: &Tool, verdict: Verdict, tally: &Tally) -> Heading {
    Heading::new(tool, verdict, tally.failures().into_keys())
}

/// Describes a failure of the smoke test.
pub(super) fn smoke_test_failure(what: &str) -> String {
    format!("the smoke test on real files and threads failed: {what}")
}

/// Says in one line how many properties were checked, and from which sources.
pub(super) fn basis_line(tool: &Tool, tally: &Tally) -> String {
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
fn verdict_line(tool: &Tool, tally: &Tally) -> String {
    format!("{}: {}\n", heading(tool, tally.verdict(), tally), totals(tally))
}

/// The counts that follow the verdict.
pub(super) fn totals(tally: &Tally) -> String {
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
        "{}: {clean} clean, {} failed{kinds}{bound}; liveness checked in {}; requests acknowledged: {}; \
         seeds also run in a fresh process: {}{early}{machine}",
        count(seeds, "seed", "seeds"),
        seeds - clean,
        tally.judged.get(LIVENESS_MARKER.id()).unwrap_or(&0),
        tally.acknowledged,
        tally.verified,
    )
}

/// The summary lists the IDs of the checked properties only if there are at most this many.
const MOST_LISTED: usize = 16;
/// The number of marks shown.
const RAREST: usize = 10;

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

    fn line(tally: &Tally) -> String {
        let tool = Tool::of(crate::host::Testbed::new());
        anstream::adapter::strip_str(&verdict_line(&tool, tally)).to_string()
    }

    /// A missed expectation has the verdict `Safety`, whatever else its run violates.
    #[test]
    fn only_a_safety_property_is_headed_safety() {
        for (other, heading) in
            [("expectation", "expectation failed:"), ("L7", "liveness:"), ("S2", "safety:")]
        {
            let seeds = vec![
                outcome(0, Verdict::Safety, "expectation"),
                outcome(1, Verdict::Safety, other),
            ];
            assert!(line(&tally(seeds)).starts_with(heading), "{other}");
        }
    }

    #[test]
    fn verdict_counts_failures() {
        let clean = |seeds| (0..seeds).map(|seed| outcome(seed, Verdict::Clean, "")).collect();
        let words = |seeds| line(&tally(seeds));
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
        let words = line(&tally);
        assert!(words.starts_with("safety: 1 seed: 1 clean"), "{words}");
        assert!(words.contains("no room"));
    }
}
