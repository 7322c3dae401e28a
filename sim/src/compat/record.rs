//! The released functions on a run's records. Some get only text from their caller, and so must parse it. The simulator
//! calls none of them.

use std::collections::BTreeSet;
use std::time::Duration;

use lessor::LeaseId;
use serde_json::Value;

use crate::record::events::{Detail, EventLog};
use crate::record::evidence::Evidence;
use crate::record::report::Report;
use crate::record::retries::{Attempt, fold_attempts};
use crate::record::trace::Line;
use crate::scenario::Scenario;

impl EventLog {
    /// Creates a writer for one run of a scenario.
    #[must_use]
    pub fn new(scenario: &Scenario, detail: Detail) -> Self {
        Self::for_run(&scenario.into(), detail)
    }

    /// Returns the text of the file.
    #[must_use]
    pub fn finish(self, scenario: &Scenario, report: &Report) -> String {
        self.into_text(&scenario.into(), report)
    }
}

impl Report {
    /// The last trace lines before the first violation or unmet expectation that are relevant to
    /// it: those that name the same lease, and the events of members, links and the log.
    #[must_use]
    pub fn relevant(&self, most: usize) -> Vec<&Line> {
        last(Evidence::of(self).lines().collect(), most)
    }

    /// The trace lines that `events` lists as the causes of the first failure. Falls back to the
    /// [relevant](Self::relevant) lines if the events name no causes.
    #[must_use]
    pub fn causes(&self, events: &str, most: usize) -> Vec<&Line> {
        let causes = causes(events);
        let is_cause = |line: &&Line| causes.contains(&(line.at, line.words.clone()));
        let lines = Vec::from_iter(self.trace.lines().iter().filter(is_cause));
        if lines.is_empty() { self.relevant(most) } else { last(lines, most) }
    }
}

fn last(mut lines: Vec<&Line>, most: usize) -> Vec<&Line> {
    lines.split_off(lines.len().saturating_sub(most))
}

/// The time and trace text of the causes of the first failure.
fn causes(events: &str) -> BTreeSet<(Duration, String)> {
    let of_line = |line: &str| serde_json::from_str::<Value>(line).ok();
    let reported = events.lines().filter(|line| line.contains(CAUSES_FIELD)).find_map(of_line);
    let because = reported.as_ref().and_then(|reported| reported["because"].as_array());
    let itself = reported.as_ref().map(|reported| &reported["n"]);
    let because: BTreeSet<u64> =
        because.into_iter().flatten().chain(itself).filter_map(Value::as_u64).collect();
    let in_words = |line: Value| {
        let is_one = line["n"].as_u64().is_some_and(|n| because.contains(&n));
        let words = line["w"].as_str().filter(|_| is_one)?;
        Some((Duration::from_nanos(line["t"].as_u64()?), words.to_owned()))
    };
    events.lines().filter_map(of_line).filter_map(in_words).collect()
}

/// The JSON field that appears only in the line of a violation or an unmet expectation.
const CAUSES_FIELD: &str = r#""because":["#;

/// Formats lines for display. Consecutive repeats become one line with a count, and so do a request's attempts that
/// fail in the same way, even with other lines between them.
#[must_use]
pub fn folded(lines: &[&Line]) -> Vec<String> {
    fold_attempts(lines.iter().map(|&line| {
        let (request, outcome) = line.words.rsplit_once(": ").unwrap_or_default();
        let attempt = Attempt {
            starts: Some(line.words.as_str()),
            ends: Some(request),
            request: Some(request),
            is_retryable: RETRIED.iter().any(|error| outcome.starts_with(error)),
        };
        (line, attempt)
    }))
}

/// The outcomes after which a client retries.
const RETRIED: [&str; 6] =
    ["not primary", "unknown", "no member", "timed out", "request lost", "response lost"];

impl Line {
    /// Whether the line names this lease.
    #[must_use]
    pub fn names(&self, lease: LeaseId) -> bool {
        let ends = |rest: &str| !rest.starts_with(|c: char| c.is_ascii_digit());
        let named = format!("lease {lease}");
        let bare = lease.to_string();
        let words = self.words.as_str();
        let is_named = words.match_indices(&named).any(|(at, _)| ends(&words[at + named.len()..]));
        let is_listed = || {
            let listed = words.strip_prefix("expired: ").unwrap_or_default();
            listed.split([',', ' ']).any(|word| word == bare)
        };
        is_named || is_listed()
    }
}
