//! What a campaign says about the steps and expectations of a file, as text and as HTML.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use super::Failures;
use super::page::escaped;
use crate::campaign::answers::{Answer, Delays, Part, Samples, extremes};
use crate::campaign::files::{FileTally, StepCount};
use crate::cli::output::count;
use crate::record::fulfilment::Share;

/// The lines for each step and expectation; without `all`, only for those that fell short in some seed. Saves one seed
/// that misses each expectation.
pub(super) fn text(file: &FileTally, failures: &Failures<'_>, all: bool) -> String {
    let mut lines = steps(file, all);
    let fell_short = |it: &Answer| it.met < file.tally.seeds.len() || !it.caveats.is_empty();
    for answer in file.expectations.iter().filter(|it| all || fell_short(it)) {
        let _ = writeln!(lines, "  {}", result(file, answer));
        for (sentence, _) in details(file, answer, failures) {
            let _ = writeln!(lines, "    {}", sentence.replace('\n', "\n      "));
        }
    }
    lines
}

pub(super) fn html(title: &str, file: &FileTally, failures: &Failures<'_>) -> String {
    let mut page = format!("<h2>{}</h2>\n", escaped(title));
    for answer in &file.expectations {
        let class = if answer.missed.is_empty() && answer.met > 0 { "met" } else { "missed" };
        let _ = writeln!(
            page,
            "<section class=\"{class}\"><h3>{}</h3>",
            escaped(&result(file, answer))
        );
        for (sentence, samples) in details(file, answer, failures) {
            let _ =
                writeln!(page, "<p>{}</p>", escaped(&sentence).to_string().replace('\n', "<br>"));
            page.extend(samples.and_then(|samples| histogram(answer, samples)));
        }
        page += "</section>\n";
    }
    format!("{page}<pre>{}</pre>\n", escaped(&steps(file, true)))
}

fn steps(file: &FileTally, all: bool) -> String {
    let seeds = file.tally.seeds.len();
    let mut lines = String::from_iter(file.raised_ttl.iter().map(|it| format!("  note: {it}\n")));
    let has_miss = file.expectations.iter().any(|it| !it.missed.is_empty());
    if let Some(clients) = file.clients.as_ref().filter(|_| all || has_miss) {
        let _ = writeln!(lines, "  clients: {clients}");
    }
    for StepCount { line, text, effective } in
        file.steps.iter().filter(|it| all || it.effective < seeds)
    {
        let _ = writeln!(lines, "  line {line}: {text} took effect in {effective} of {seeds}");
    }
    lines
}

fn result(file: &FileTally, Answer { line, text, met, missed, caveats, .. }: &Answer) -> String {
    let seeds = file.tally.seeds.len();
    let mut result = match missed.len() {
        0 => format!("line {line}: {text} was met in {met} of {seeds}"),
        count => format!("line {line}: {text} was missed in {}", Share { count, of: seeds }),
    };
    if let unchecked @ 1.. = seeds.saturating_sub(met + missed.len()) {
        let _ = write!(result, ", and was not checked in {unchecked}");
    }
    result.extend(caveats.iter().map(|(caveat, seeds)| format!("; in {seeds}, {caveat}")));
    result
}

/// The sentences below an expectation's result, each with the values that it summarises, if any.
fn details<'a>(
    file: &'a FileTally,
    answer: &'a Answer,
    failures: &Failures<'_>,
) -> Vec<(String, Option<&'a Samples>)> {
    let mut details = Vec::new();
    for Delays { step, least_ms, median_ms, most_ms, slowest_seed, ms_by_seed } in
        &answer.became_true
    {
        let Some(StepCount { line, .. }) = file.steps.get(*step) else { continue };
        let [least, median, most] = [*least_ms, *median_ms, *most_ms].map(seconds);
        let some = match ms_by_seed.len() {
            seeds if seeds == file.tally.seeds.len() => String::new(),
            seeds => format!(", in {}", count(seeds, "seed", "seeds")),
        };
        let sentence = format!(
            "became true after the fault in line {line}{some}: least {least}, median {median}, most {most} (seed {slowest_seed})"
        );
        details.push((sentence, Some(ms_by_seed)));
    }
    if let never @ 1.. = answer.never_true()
        && !details.is_empty()
    {
        details.push((
            format!("was still false at the end in {}", count(never, "seed", "seeds")),
            None,
        ));
    }
    let total = |shares: &BTreeMap<_, _>| shares.values().fold(Share::default(), Share::plus);
    if answer.lapses.values().any(|shares| total(shares).count > 0) {
        let groups = answer.lapses.iter().map(|(group, it)| format!("{} in {group}", total(it)));
        details.push((format!("clients that lapsed: {}", Vec::from_iter(groups).join(", ")), None));
    }
    if !answer.missed.is_empty() {
        details.extend(by_range(file, answer));
    }
    let missed = file.tally.seeds.iter().filter(|outcome| answer.missed.contains(&outcome.seed));
    if let Some(shortest) = missed.min_by_key(|outcome| outcome.events) {
        failures.save(shortest);
        details.push((format!("for example in {}", failures.argument(shortest)), None));
    }
    details
}

/// The misses in each part of each range. A range in `at` only varies the schedule, so it is left out.
fn by_range<'a>(file: &'a FileTally, answer: &Answer) -> Vec<(String, Option<&'a Samples>)> {
    let mut details = Vec::new();
    for range in file.ranges.iter().filter(|it| it.key.as_deref() != Some("at")) {
        let mut lines = format!("by {}:", range.text);
        for Part { ends_ms, missed, lapsed } in answer.parts(range) {
            let _ = write!(lines, "\n{}: missed in {missed}", ends_ms.map(seconds).join(" to "));
            if lapsed.count > 0 {
                let _ = write!(lines, "; clients that lapsed: {lapsed}");
            }
        }
        details.push((lines, Some(&range.ms_by_seed)));
    }
    if !details.is_empty() && answer.met > 0 {
        let advice = "a part's few seeds can hide a rare miss; to confirm a value, put it in place of its range, and run again";
        details.push((advice.to_owned(), None));
    }
    details
}

/// Plots the number of seeds by their value, with the met seeds stacked on the missed ones.
fn histogram(answer: &Answer, samples: &Samples) -> Option<String> {
    const BINS: u64 = 40;
    let [least, most] = extremes(samples)?;
    let round = (0..18).flat_map(|power| [1, 2, 5].map(|it| it * 10_u64.pow(power)));
    // The first bin starts at a tick of the axis, of which there is one for five bins.
    let mut axes = round.map(|width| (least - least % (5 * width), width));
    let (first, width) = axes.find(|(first, width)| (most - first) / width < BINS)?;
    let groups = answer.split(samples);
    let seeds_in = |bin| {
        groups.each_ref().map(|it| it.values().filter(|ms| (**ms - first) / width == bin).count())
    };
    let highest = (0..BINS).map(|bin| seeds_in(bin).iter().sum::<usize>()).max()?.max(1);
    let mut svg = format!(
        "<svg class=\"plot\" viewBox=\"-30 -22 860 124\" role=\"img\" aria-label=\"seeds by value\">\
         <text y=\"-8\">seeds (up to {highest}): <tspan class=\"met\">■ met</tspan> <tspan class=\"missed\">■ missed</tspan></text>\
         <path d=\"M0 80H800\"/>"
    );
    for bin in 0..=BINS {
        let x = bin * 20;
        let start = seconds(first + bin * width);
        let mut y = 80.0;
        for (seeds, class) in seeds_in(bin).into_iter().zip(["missed", "met"]).filter(|it| it.0 > 0)
        {
            let height = (seeds as f64 * 80.0 / highest as f64).max(2.0);
            y -= height;
            let _ = write!(
                svg,
                "<rect class=\"{class}\" x=\"{x}\" y=\"{y:.1}\" width=\"19\" height=\"{height:.1}\">\
                 <title>from {start}: {seeds} {class}</title></rect>"
            );
        }
        if bin % 5 == 0 {
            let _ = write!(
                svg,
                "<path d=\"M{x} 80v5\"/><text x=\"{x}\" y=\"98\" text-anchor=\"middle\">{start}</text>"
            );
        }
    }
    Some(svg + "</svg>\n")
}

/// Formats milliseconds as a duration that a scenario accepts.
fn seconds(millis: u64) -> String {
    format!("{}s", millis as f64 / 1_000.0)
}
