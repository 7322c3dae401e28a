//! What a campaign says about the steps and expectations of a file, as text and as HTML.

use std::fmt::Write as _;

use super::Failures;
use super::page::escaped;
use crate::campaign::answers::{Answer, Samples, extremes};
use crate::campaign::files::FileTally;
use crate::campaign::seeds::Tally;
use crate::campaign::summary::{Summary, seconds};

/// Saves one seed that misses each expectation.
pub(super) fn text(file: &FileTally, failures: &Failures<'_>, all: bool) -> String {
    summary(file, failures, &|it| example(file, failures, it)).text(all)
}

pub(super) fn html(title: &str, file: &FileTally, failures: &Failures<'_>) -> String {
    let example = |it: &Answer| example(file, failures, it);
    let summary = summary(file, failures, &example);
    let mut page = format!("<h2>{}</h2>\n", escaped(title));
    for (number, answer) in file.expectations.iter().enumerate() {
        let class = if answer.missed.is_empty() && answer.met > 0 { "met" } else { "missed" };
        let _ = writeln!(
            page,
            "<section class=\"{class}\"><h3>{}</h3>",
            escaped(&summary.result(number))
        );
        for (sentence, samples) in summary.details(answer) {
            let _ =
                writeln!(page, "<p>{}</p>", escaped(&sentence).to_string().replace('\n', "<br>"));
            page.extend(samples.and_then(|samples| histogram(answer, samples)));
        }
        page += "</section>\n";
    }
    format!("{page}<pre>{}</pre>\n", escaped(&summary.steps(true)))
}

fn summary<'a>(
    file: &'a FileTally,
    failures: &Failures<'a>,
    example: &'a dyn Fn(&Answer) -> Option<String>,
) -> Summary<'a, Tally> {
    let script = failures.file.expect("the campaign runs a file");
    Summary { file, script, seeds: file.tally.seeds.len(), example }
}

fn example(file: &FileTally, failures: &Failures<'_>, answer: &Answer) -> Option<String> {
    let missed = file.tally.seeds.iter().filter(|outcome| answer.missed.contains(&outcome.seed));
    let shortest = missed.min_by_key(|outcome| outcome.events)?;
    failures.save(shortest);
    Some(failures.argument(shortest))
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
