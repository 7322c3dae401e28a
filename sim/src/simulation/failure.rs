//! The outcome of a failed simulation, and its text.

use std::fmt::{self, Write as _};
use std::path::{Path, PathBuf};

use crate::record::evidence::evidence;
use crate::record::report::{Panic, Report};
use crate::record::trace::{Line, shortened};

/// Why a [`Simulation`](crate::Simulation) failed. Its text has the relevant events and the command that replays it.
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
        let locks = report.trace.lines().iter().filter(|line| line.kind == "locks");
        for line in locks.map(|line| &*line.words).chain(report.panic.as_ref().and_then(remedy)) {
            let _ = write!(text, "\n{line}");
        }
        let _ = write!(text, "\n\n{}", evidence(report, "", ""));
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
        let causes = if cfg!(tokio_unstable) {
            "Look for state that outlives a run, real I/O, or a `futures::select!`."
        } else {
            "tokio's `select!` and `watch` are deterministic only with `--cfg tokio_unstable`; add it to the rustflags \
             beside `--cfg madsim`. Otherwise look for state that outlives a run, or real I/O."
        };
        Self::other(format!(
            "the clients are not deterministic: two runs of seed {} first differ at event {}\n  first:  {}\n  \
             second: {}\n{causes}",
            first.seed,
            same + 1,
            show(one),
            show(other),
        ))
    }
}

/// What to use instead, if a client has panicked because it did what cannot be simulated.
fn remedy(Panic { message, file, .. }: &Panic) -> Option<&'static str> {
    let is_in_thread_creation = file.contains("std/src/sys") && file.contains("thread");
    Some(if message.contains("no reactor running") && !cfg!(tokio_unstable) {
        "tokio's tasks and timers need `--cfg tokio_unstable`; add it to the rustflags beside `--cfg madsim`. Without \
         it, sleep and spawn through `Handle::executor`."
    } else if message.contains("no reactor running") {
        "Only a client's own tasks run on tokio. Move this out of `call`, the invariants and madsim's tasks."
    } else if is_in_thread_creation {
        "Threads cannot be simulated, nor can `spawn_blocking`, `tokio::fs` and DNS lookups, which use them. Use \
         `tokio::spawn` for work, `Client::storage` for files, and `Client::connect` or `Client::try_call` for the network."
    } else if message.contains("IO is disabled") {
        "Real sockets cannot be simulated. Use `Client::listen` and `Client::connect` between clients, and \
         `Client::try_call` for an external service."
    } else if message.contains("no signal driver") {
        "Real signals cannot be simulated. Use `Client::stop_requested`."
    } else if message.contains("runtime from within a runtime") {
        "A client already runs on tokio. Await your async code, instead of calling `block_on` or a `#[tokio::main]`."
    } else {
        return None;
    })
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
