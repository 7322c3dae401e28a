//! The outcome of a failed simulation, and its text.

use std::collections::BTreeSet;
use std::fmt::{self, Write as _};
use std::path::{Path, PathBuf};

use super::job::Outcome;
use crate::record::evidence::Evidence;
use crate::record::report::{Panic, Report};

/// Why a [`Simulation`](crate::Simulation) failed. Its text has the relevant events and the command that replays it.
pub struct Failure {
    pub(super) text: String,
    pub(super) invariant: Option<String>,
    pub(super) scenario: Option<PathBuf>,
    pub(super) timeline: Option<PathBuf>,
    pub(super) others: Vec<Failure>,
}

impl Failure {
    /// The name of the violated invariant or engine property, or the kind of a denied warning.
    #[must_use]
    pub fn invariant(&self) -> Option<&str> {
        self.invariant.as_deref()
    }

    /// The file of the shrunk scenario.
    #[must_use]
    pub fn scenario(&self) -> Option<&Path> {
        self.scenario.as_deref()
    }

    /// The HTML file with the failure's timeline.
    #[must_use]
    pub fn timeline(&self) -> Option<&Path> {
        self.timeline.as_deref()
    }

    /// The further failures that [`keep_going`](crate::Simulation::keep_going) has found. This failure's text includes
    /// them.
    #[must_use]
    pub fn others(&self) -> &[Self] {
        &self.others
    }

    pub(super) fn combine(mut all: Vec<Self>) -> Result<(), Self> {
        if all.is_empty() {
            return Ok(());
        }
        let mut first = all.remove(0);
        for (number, other) in (2..).zip(&all) {
            let _ = write!(
                first.text,
                "\n\n---- failure {number} of {} ----\n\n{other}",
                all.len() + 1
            );
        }
        Err(Self { others: all, ..first })
    }

    pub(super) fn other(text: String) -> Self {
        Self { text, invariant: None, scenario: None, timeline: None, others: Vec::new() }
    }

    pub(super) fn nondeterministic(first: &Outcome, second: &Outcome, is_isolated: bool) -> Self {
        let one = &first.lines;
        let other = &second.lines;
        let same = one.iter().zip(other).take_while(|(one, other)| one == other).count();
        let show = |lines: &[_]| match lines.get(same) {
            Some((at, kind, words)) => format!("at {at:?}, {kind} {words}"),
            None => "no further event".to_owned(),
        };
        let causes = if !cfg!(tokio_unstable) {
            "tokio's `select!` and `watch` are deterministic only with `--cfg tokio_unstable`; add it to the rustflags \
             beside `--cfg madsim`. Otherwise look for state that outlives a run, or real I/O."
        } else if is_isolated && is_personality_refused() {
            "This system refuses `personality(ADDR_NO_RANDOMIZE)`, so each run has other addresses, with which ahash and \
             others seed their hashes. In Docker, allow that call, or run with `--security-opt seccomp=unconfined`. If the \
             runs still differ, look for files that outlive a run."
        } else if is_isolated {
            "Look for files that outlive a run, hashes of addresses, or a `spawn_blocking` that reads the clock or random \
             numbers."
        } else {
            "Look for state that outlives a run, such as a static or a file. ahash, uuid, `futures::select!` and \
             tokio's task IDs have statics too. Add `.process_per_seed()` to the simulation, to run each seed in a fresh process."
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

fn is_personality_refused() -> bool {
    #[cfg(all(tokio_unstable, target_os = "linux"))]
    return !lessor_sim_libc::can_fix_addresses();
    #[cfg(not(all(tokio_unstable, target_os = "linux")))]
    false
}

/// Describes the circumstances of a failure, followed by the trace lines that led to it.
pub(super) fn details(report: &Report) -> String {
    let mut text = String::new();
    let locks =
        report.trace.lines().iter().filter(|line| line.kind == "locks").map(|line| &*line.words);
    let deviations = report.trace.annotated().filter_map(|(_, note)| note.tag.imitation.as_deref());
    let remedy = report.panic.as_ref().and_then(remedy);
    for line in locks.chain(BTreeSet::from_iter(deviations)).chain(remedy) {
        let _ = write!(text, "\n{line}");
    }
    format!("{text}\n\n{}", Evidence::of(report).to_text(""))
}

/// Suggests an alternative if a client has panicked by doing something that cannot be simulated.
fn remedy(Panic { message, file, .. }: &Panic) -> Option<&'static str> {
    let is_in_thread_creation = file.contains("std/src/sys") && file.contains("thread");
    Some(if message.contains("no reactor running") && !cfg!(tokio_unstable) {
        "tokio's tasks and timers need `--cfg tokio_unstable`; add it to the rustflags beside `--cfg madsim`. Without \
         it, sleep and spawn through `Handle::executor`."
    } else if message.contains("no reactor running") {
        "Only a client's own tasks run on tokio. Move this out of `call`, the invariants and madsim's tasks."
    } else if message.contains("failed to spawn thread") {
        "`thread::spawn` cannot be simulated. Use `tokio::spawn`, or `spawn_blocking` for work that ends by itself."
    } else if message.contains("can't spawn worker thread")
        || message.contains("Cannot drop a runtime")
    {
        "A `tokio::runtime::Runtime` of its own cannot be simulated. Use `tokio::spawn`, or pass in `Handle::current()`."
    } else if message.contains("block_in_place") {
        "`block_in_place` cannot be simulated, because a client has one thread. Await the work, or use `spawn_blocking`."
    } else if is_in_thread_creation {
        "Threads cannot be simulated on this system, nor can `spawn_blocking`, `tokio::fs` and DNS lookups. Use \
         `tokio::spawn` for work, `Client::storage` for files, and `Client::connect` or `Client::try_call` for the network."
    } else if message.contains("IO is disabled") {
        "Sockets are simulated only on Linux. Use `Client::listen` and `Client::connect` between clients, and \
         `Client::try_call` for an external service."
    } else if message.contains("no signal driver") {
        "Signals are simulated only on Linux. Use `Client::stop_requested`."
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

/// Prints the same text as `Display`, since a test that returns an error prints it with `Debug`.
impl fmt::Debug for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl std::error::Error for Failure {}
