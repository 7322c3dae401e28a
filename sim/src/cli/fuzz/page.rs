//! A campaign's report as an HTML page: `fuzz --html`.

use std::collections::BTreeMap;
use std::fmt::{self, Display, Write as _};
use std::path::{Component, Path, PathBuf};

use super::failures::{Failures, MISSED, TIMELINE, kept};
use super::summary::{heading, limits, totals};
use crate::campaign::EXPECTATION;
use crate::campaign::seeds::{Outcome, Tally};
use crate::cli::Tool;
use crate::judge::Situation;
use crate::record::reach::Cell;
use crate::record::report::Verdict;
use crate::scenario::FaultKind;

/// Renders the page around the HTML of its `sections`.
pub(super) fn render(
    tool: &Tool,
    verdict: Verdict,
    tally: &Tally,
    asked: &[usize],
    sections: &str,
) -> String {
    let class = if verdict == Verdict::Clean { "good" } else { "bad" };
    let totals = totals(verdict, tally, asked);
    let limits = limits(tool, verdict, tally);
    let verdict = heading(tool, verdict, tally).word;
    format!(
        "<!doctype html>\n<html lang=\"en\">\n<head>\n<meta charset=\"utf-8\">\n\
         <title>{verdict}: {totals}</title>\n<meta name=\"viewport\" content=\"width=device-width\">\n\
         <meta http-equiv=\"Content-Security-Policy\" content=\"default-src 'none'; style-src 'unsafe-inline'\">\n\
         <style>{STYLE}</style>\n</head>\n<body>\n\
         <h1><span class=\"{class}\">{verdict}</span> {totals}</h1>\n<p>{}</p>\n{sections}</body>\n</html>\n",
        escaped(&limits),
        totals = escaped(&totals),
    )
}

/// Renders the coverage of marks, faults and properties.
pub(super) fn statistics(tool: &Tool, tally: &Tally) -> String {
    let mut page = String::new();
    growth(&mut page, tally);
    let faults = tally.faults.iter().map(|(kind, injected)| {
        let words = format!("{} of {}", injected.effective, injected.ordered);
        (kind.as_str(), injected.effective, injected.ordered.max(1), words)
    });
    bars(&mut page, "Effective faults, of those injected", faults);
    counts(&mut page, "Marks, the rarest first (logarithmic scale)", &tally.marks);
    let checks = tally.judged.iter().map(|(id, count)| (tool.label(id), *count)).collect();
    counts(&mut page, "Checks per property (logarithmic scale)", &checks);
    matrix(&mut page, tally);
    let mut slowest: Vec<&Outcome> = tally.seeds.iter().collect();
    slowest.sort_by_key(|outcome| (std::cmp::Reverse(outcome.wall_us), outcome.seed));
    let longest = slowest.first().map_or(1, |outcome| outcome.wall_us.max(1));
    let seeds: Vec<_> = slowest
        .iter()
        .take(10)
        .map(|outcome| (outcome.seed.to_string(), outcome.wall_us, outcome.events))
        .collect();
    let slowest = seeds.iter().map(|(seed, wall, events)| {
        (seed.as_str(), *wall, longest, format!("{} ms, {events} events", wall / 1_000))
    });
    bars(&mut page, "The slowest seeds", slowest);
    page
}

/// Renders a section of plain text.
pub(super) fn section(title: &str, text: &str) -> String {
    format!("<h2>{}</h2>\n<pre>{}</pre>\n", escaped(title), escaped(text))
}

/// Renders the failures. Links to their timelines are relative to `path`.
pub(super) fn failures(saved: &Failures<'_>, tally: &Tally, path: &Path) -> String {
    let failures = tally.failures();
    if failures.is_empty() {
        return String::new();
    }
    let mut page = "<h2>Failures</h2>\n".to_owned();
    for (fingerprint, outcomes) in failures {
        let first = outcomes[0];
        let link = |(number, outcome): (usize, &&Outcome)| {
            if number >= kept(fingerprint) {
                return outcome.seed.to_string();
            }
            let picture =
                from(path, &saved.directory(outcome).join(TIMELINE)).display().to_string();
            format!(
                "<a href=\"{}\">{}</a>",
                escaped(&picture.replace('%', "%25").replace('#', "%23").replace('?', "%3F")),
                outcome.seed
            )
        };
        let seeds: Vec<_> = outcomes.iter().enumerate().take(LISTED).map(link).collect();
        let more = match outcomes.len().saturating_sub(LISTED) {
            0 => String::new(),
            more => format!(" and {more} more"),
        };
        // Writing to a string cannot fail.
        let _ = write!(
            page,
            "<section><h3>{} in {} of {} seeds</h3>\n<pre>{}</pre>\n\
             <p>seeds {}{more}; the first ones have a timeline</p>\n<pre>{}</pre></section>\n",
            escaped(&if fingerprint == EXPECTATION {
                MISSED.to_owned()
            } else {
                saved.tool.label(fingerprint)
            }),
            outcomes.len(),
            tally.seeds.len(),
            escaped(&saved.explain(first)),
            seeds.join(", "),
            escaped(&saved.commands(first)),
        );
    }
    page
}

/// Plots the number of marks reached against the number of seeds.
fn growth(page: &mut String, tally: &Tally) {
    let seeds = tally.seeds.len().max(1);
    let marks = tally.marks.len().max(1);
    let position = |seed: &u64| tally.seeds.partition_point(|outcome| outcome.seed < *seed) + 1;
    let mut first: Vec<usize> = tally.first_reached.values().map(position).collect();
    first.sort_unstable();
    let mut points = String::from("0,100");
    for (reached, after) in first.iter().enumerate() {
        let x = after * 600 / seeds;
        let before = 100 - reached * 100 / marks;
        let now = 100 - (reached + 1) * 100 / marks;
        let _ = write!(points, " {x},{before} {x},{now}");
    }
    let _ = write!(points, " 600,{}", 100 - first.len() * 100 / marks);
    let last = first.last().copied().unwrap_or(0);
    let _ = write!(
        page,
        "<h2>Growth</h2>\n<p>{} of {marks} marks were reached; the last new one after {last} of {seeds} seeds.</p>\n\
         <svg viewBox=\"0 -4 600 108\" preserveAspectRatio=\"none\" role=\"img\" aria-label=\"marks reached, over seeds\">\
         <polyline points=\"{points}\"/></svg>\n\
         <p>Coverage marks reached (up, 0 to {marks}) by seeds run (right, 0 to {seeds}).</p>\n",
        first.len(),
    );
}

/// A heat map of the situations in which faults hit members.
fn matrix(page: &mut String, tally: &Tally) {
    let situations: Vec<_> = Situation::all().collect();
    page.push_str(
        "<h2>What members were doing when a fault hit</h2>\n<table class=\"reach\">\n<tr><th></th>",
    );
    for situation in &situations {
        let _ = write!(page, "<th>{situation}</th>");
    }
    page.push_str("</tr>\n");
    for kind in FaultKind::primitives() {
        let cells = situations.iter().map(|situation| Cell(kind, *situation));
        let cells: Vec<_> = cells.collect();
        if cells.iter().all(|cell| cell.why_not().is_some()) {
            continue;
        }
        let _ = write!(page, "<tr><th>{}</th>", kind.name());
        for cell in cells {
            let count = tally.reach.get(&cell.to_string()).copied().unwrap_or(0);
            let _ = match cell.why_not() {
                Some(why) if count == 0 => write!(page, "<td class=\"not\" title=\"{why}\"></td>"),
                _ => write!(page, "<td class=\"r{}\">{count}</td>", log(count).min(9)),
            };
        }
        page.push_str("</tr>\n");
    }
    page.push_str("</table>\n");
}

/// A table of bars, each with a name, a fraction and a caption.
fn bars<'a>(
    page: &mut String,
    title: &str,
    rows: impl Iterator<Item = (&'a str, u64, u64, String)>,
) {
    let _ = write!(page, "<h2>{title}</h2>\n<table>\n");
    for (name, part, whole, words) in rows {
        let none = if part == 0 { " class=\"none\"" } else { "" };
        let _ = writeln!(
            page,
            "<tr{none}><th>{}</th><td><i style=\"width:{}%\"></i></td><td>{}</td></tr>",
            escaped(name),
            part.min(whole) * 100 / whole.max(1),
            escaped(&words),
        );
    }
    page.push_str("</table>\n");
}

/// A table of counts on a logarithmic scale, the smallest first.
fn counts(page: &mut String, title: &str, counts: &BTreeMap<String, u64>) {
    let most = counts.values().max().copied().unwrap_or(1);
    let mut sorted: Vec<_> = counts.iter().map(|(name, count)| (*count, name.as_str())).collect();
    sorted.sort_unstable();
    let rows = sorted.into_iter();
    bars(page, title, rows.map(|(count, name)| (name, log(count), log(most), count.to_string())));
}

/// A count's position on a base-2 logarithmic scale.
fn log(count: u64) -> u64 {
    u64::from(u64::BITS - count.leading_zeros())
}

/// Returns `path` relative to the page's directory.
fn from(page: &Path, path: &Path) -> PathBuf {
    let mut directory = resolved(page);
    directory.pop();
    let path = resolved(path);
    let mut ancestors = directory.ancestors().enumerate();
    let found = ancestors.find_map(|(up, shared)| Some((up, path.strip_prefix(shared).ok()?)));
    found.map_or(path.clone(), |(up, down)| PathBuf::from_iter(vec![".."; up]).join(down))
}

/// An absolute path without `..`, as a browser would resolve it.
fn resolved(path: &Path) -> PathBuf {
    let mut resolved = std::env::current_dir().unwrap_or_default();
    for component in path.components() {
        match component {
            Component::ParentDir => _ = resolved.pop(),
            Component::CurDir => {}
            Component::Prefix(_) | Component::RootDir | Component::Normal(_) => {
                resolved.push(component);
            }
        }
    }
    resolved
}

/// Escapes text for HTML.
pub(super) fn escaped(text: &str) -> impl Display {
    fmt::from_fn(move |f| {
        text.chars().try_for_each(|c| match c {
            '&' => f.write_str("&amp;"),
            '<' => f.write_str("&lt;"),
            '>' => f.write_str("&gt;"),
            '"' => f.write_str("&quot;"),
            c => f.write_char(c),
        })
    })
}

/// The number of seeds listed per fingerprint.
const LISTED: usize = 20;
const STYLE: &str = include_str!("page.css");

#[cfg(test)]
mod tests {
    use super::*;

    fn outcome(seed: u64, fingerprint: &str) -> Outcome {
        Outcome {
            seed,
            hash: String::new(),
            verdict: if fingerprint.is_empty() { "clean" } else { "safety" }.to_owned(),
            fingerprint: fingerprint.to_owned(),
            findings: vec!["S2: 1 < 2 & \"so\"".to_owned()],
            events: 7,
            virtual_ms: 1,
            wall_us: 2_000,
            guided: false,
        }
    }

    fn tally() -> Tally {
        let mut tally = Tally {
            seeds: vec![outcome(0, ""), outcome(5, "S2"), outcome(9, "")],
            ..Tally::default()
        };
        tally.marks = [("rare".to_owned(), 0), ("common".to_owned(), 1_000)].into();
        tally.first_reached = [("common".to_owned(), 5)].into();
        tally
    }

    #[test]
    fn page_lists_failures_offline() {
        let page_of = |tool: &Tool, path: &str| {
            let sections = failures(&Failures::new(tool, None), &tally(), Path::new(path));
            render(tool, Verdict::Safety, &tally(), &[3], &(sections + &statistics(tool, &tally())))
        };
        let tool = Tool::of(crate::host::Testbed::new().called("cargo sim"));
        let page = page_of(&tool, "reports/today/page.html");
        for part in [
            "TTL guarantee (S2) in 1 of 3 seeds",
            "timeline.html\">5</a>; the",
            "S2: 1 &lt; 2 &amp; &quot;so&quot;",
            "href=\"../../target/sim/failures/S2/seed-5/timeline.html\"",
            "safety</span> 1 of 3 seeds failed</h1>",
            "cargo sim replay 5\n  # shrink it\n  cargo sim shrink 5\n",
            "1 of 2 marks were reached; the last new one after 2 of 3 seeds",
            "<tr class=\"none\"><th>rare</th>",
            "default-src 'none'",
        ] {
            assert!(page.contains(part), "{part} is not in {page}");
        }
        assert!(!page.contains("http:") && !page.contains("<script"));
        let page = page_of(&tool.with_log("raft").unwrap(), "page.html");
        assert!(page.contains("cargo sim replay 5 --log raft\n"), "{page}");
    }

    #[test]
    fn timeline_links_are_relative() {
        let picture = Path::new("target/x.html");
        assert_eq!(from(Path::new("page.html"), picture), picture);
        assert_eq!(from(Path::new("a/b/page.html"), picture), Path::new("../../target/x.html"));
        let here = std::env::current_dir().unwrap();
        assert_eq!(from(&here.join("a/page.html"), picture), Path::new("../target/x.html"));
        let from_parent = Path::new(here.file_name().unwrap()).join(picture);
        assert_eq!(from(Path::new("../page.html"), picture), from_parent);
    }
}
