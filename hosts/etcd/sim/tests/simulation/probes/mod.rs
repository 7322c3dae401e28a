//! Differential tests. Each probe runs unchanged on the real thing and under the simulator, and writes a transcript.
//!
//! `transcripts/` has the real transcripts, and the lines in which the simulator differs, each below its reason.
//! `just consumers probes` runs the probes on etcd and on Linux again.
#![expect(clippy::disallowed_methods, reason = "a probe is an ordinary program")]

use std::collections::BTreeMap;
use std::fmt::Display;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use lessor_etcd_sim::{Client, Simulation};
use tokio::time::{Instant, sleep_until};

mod etcd;
mod rpc;
mod sockets;

const SECOND: Duration = Duration::from_secs(1);

/// The clock and the transcript of one run.
#[derive(Clone)]
struct Probe {
    start: Instant,
    transcript: Transcript,
}

/// The outcome of each case, by the case's name.
#[derive(Clone, Default)]
struct Transcript(Arc<Mutex<BTreeMap<String, String>>>);

impl Probe {
    fn real() -> Self {
        Self { start: Instant::now(), transcript: Transcript::default() }
    }

    fn simulated(client: &Client<()>, transcript: &Transcript) -> Self {
        Self { start: Instant::now() - client.elapsed(), transcript: transcript.clone() }
    }

    async fn at(&self, second: u32) {
        sleep_until(self.start + second * SECOND).await;
    }

    fn note(&self, case: &str, outcome: impl Display) {
        self.transcript.0.lock().unwrap().insert(case.to_owned(), outcome.to_string());
    }
}

impl Transcript {
    fn lines(&self) -> Vec<String> {
        self.0.lock().unwrap().iter().map(|(case, outcome)| format!("{case}: {outcome}")).collect()
    }

    /// Asserts that the transcript of a real run equals the recorded one.
    #[track_caller]
    fn assert_is_recorded(&self, name: &str) {
        let fresh = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
        std::fs::write(&fresh, self.lines().join("\n") + "\n").unwrap();
        assert!(self.lines() == read(name), "transcripts/{name} differs from {}", fresh.display());
    }

    /// Asserts that the transcript of a simulated run differs from the real one in exactly the listed lines.
    #[track_caller]
    fn assert_differs_as_listed(&self, real: &str, differences: &str) {
        let real = read(real);
        let mut lines = self.lines();
        assert_eq!(
            lines.len(),
            real.len(),
            "the probe has other cases than its transcript:\n{}",
            lines.join("\n")
        );
        lines.retain(|line| !real.contains(line));
        let mut listed = read(differences);
        listed.sort_by_key(|line| line.split_once(": ").map(|(case, _)| case.to_owned()));
        assert!(
            lines == listed,
            "these lines differ, not those of transcripts/{differences}:\n{}",
            lines.join("\n")
        );
    }
}

/// Returns the lines of a transcript file, without comments and empty lines.
fn read(name: &str) -> Vec<String> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tests/simulation/probes/transcripts")
        .join(name);
    let text = std::fs::read_to_string(path).unwrap();
    text.lines()
        .filter(|line| !line.is_empty() && !line.starts_with('#'))
        .map(str::to_owned)
        .collect()
}

fn replay(simulation: Simulation<()>, scenario: &str) {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("probe.toml"), scenario).unwrap();
    simulation.seeds(0..0).regressions(directory.path()).run();
}
