//! The outcome of a failed simulation, and its text.

use std::fmt::{self, Write as _};
use std::path::{Path, PathBuf};

use crate::record::report::Report;
use crate::record::trace::{Line, shortened};

/// Why a [`Simulation`](crate::Simulation) failed. Its text has the last events and the command that replays it.
pub struct Failure {
    pub(super) text: String,
    pub(super) invariant: Option<String>,
    pub(super) scenario: Option<PathBuf>,
    pub(super) timeline: Option<PathBuf>,
}

impl Failure {
    /// The name of the violated invariant or engine property.
    #[must_use]
    pub fn invariant(&self) -> Option<&str> {
        self.invariant.as_deref()
    }

    /// The file of the shrunk scenario.
    #[must_use]
    pub fn scenario(&self) -> Option<&Path> {
        self.scenario.as_deref()
    }

    /// The HTML file of its timeline.
    #[must_use]
    pub fn timeline(&self) -> Option<&Path> {
        self.timeline.as_deref()
    }

    pub(super) fn other(text: String) -> Self {
        Self { text, invariant: None, scenario: None, timeline: None }
    }

    pub(super) fn of(report: &Report) -> Self {
        let mut text = report.findings().collect::<Vec<_>>().join("\n");
        if text.contains("no reactor running") {
            text.push_str(
                "\nThere is no tokio runtime here: sleep and spawn through `Handle::executor`.",
            );
        }
        let _ = write!(text, "\n\n{}", last_events(report));
        let invariant = report.violations.first().map(|violation| violation.title().to_owned());
        Self { invariant, ..Self::other(text) }
    }

    pub(super) fn nondeterministic(first: &Report, second: &Report) -> Self {
        let (one, other) = (first.trace.lines(), second.trace.lines());
        let same = one.iter().zip(other).take_while(|(one, other)| one == other).count();
        let show = |lines: &[Line]| match lines.get(same) {
            Some(line) => {
                format!("at {:?}, {} {}", line.at, line.kind, shortened(&line.words, 400))
            }
            None => "no further event".to_owned(),
        };
        Self::other(format!(
            "the clients are not deterministic: two runs of seed {} first differ at event {}\n  first:  {}\n  \
             second: {}\nLook for state that outlives a run, threads, real I/O, `tokio::sync::watch`, or a `select!` \
             without `biased;`. Take time and random numbers from `Handle::executor`.",
            first.seed,
            same + 1,
            show(one),
            show(other),
        ))
    }
}

/// The clients' last lines, after the faults that led there.
pub(super) fn last_events(report: &Report) -> String {
    let lines =
        report.trace.lines().iter().filter(|line| line.kind == "client" || line.kind == "fault");
    let lines: Vec<_> = lines.filter(|line| !line.words.starts_with("inject")).collect();
    let mut text = String::new();
    for (position, line) in lines.iter().enumerate() {
        let near_fault = lines[position..].iter().take(3).any(|line| line.kind == "fault");
        if near_fault || position + 12 >= lines.len() {
            let _ = writeln!(text, "{}", shortened(&line.to_string(), 200));
        } else if !text.ends_with("…\n") {
            text.push_str("         …\n");
        }
    }
    text
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// The same text, since a test that returns an error prints this.
impl fmt::Debug for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl std::error::Error for Failure {}
