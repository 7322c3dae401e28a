//! What happened in a run, as text.

use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::history::moment;
use crate::step::long_key;
use crate::{Directory, lock};

/// The events of a run, one on each line with its virtual time. The same steps give the same text, so it suits
/// `insta::assert_snapshot!`.
#[derive(Clone, PartialEq, Eq, Default)]
pub struct Transcript {
    lines: Vec<Line>,
}

#[derive(Clone, PartialEq, Eq)]
struct Line {
    at: Duration,
    text: String,
    is_of_host: bool,
}

impl Transcript {
    /// Displays the host's lines of `tracing` too, as a failure does. They need the feature `tracing`.
    #[must_use]
    pub fn with_tracing(&self) -> impl fmt::Display {
        fmt::from_fn(|f| self.write(f, true))
    }

    fn write(&self, f: &mut fmt::Formatter<'_>, shows_host: bool) -> fmt::Result {
        for Line { at, text, is_of_host } in
            self.lines.iter().filter(|it| shows_host || !it.is_of_host)
        {
            writeln!(f, "{:>8}  {}{text}", moment(*at), if *is_of_host { "| " } else { "" })?;
        }
        Ok(())
    }
}

impl fmt::Display for Transcript {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.write(f, false)
    }
}

impl fmt::Debug for Transcript {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Writes the transcript of a run.
pub(crate) struct Recorder {
    transcript: Transcript,
    directory: Directory,
    logged: Logged,
}

/// What the host has logged since the last line.
#[derive(Clone, Default)]
struct Logged(Arc<Mutex<Vec<u8>>>);

impl Recorder {
    pub(crate) fn new(directory: Directory) -> Self {
        Self { transcript: Transcript::default(), directory, logged: Logged::default() }
    }

    /// Takes this thread's lines of `tracing`, until the result is dropped.
    #[cfg(feature = "tracing")]
    pub(crate) fn capture(&self) -> tracing::subscriber::DefaultGuard {
        // While there is only one subscriber, `tracing` asks that of the first thread to reach a call
        // site whether any wants its lines. A second makes it ask them all.
        static SECOND: std::sync::OnceLock<tracing::Dispatch> = std::sync::OnceLock::new();
        SECOND.get_or_init(|| tracing::Dispatch::new(tracing::subscriber::NoSubscriber::new()));
        let logged = self.logged.clone();
        let format = tracing_subscriber::fmt().without_time().with_ansi(false);
        let subscriber =
            format.with_max_level(tracing::Level::TRACE).with_writer(move || logged.clone());
        tracing::subscriber::set_default(subscriber.finish())
    }

    pub(crate) fn push(&mut self, at: Duration, text: impl fmt::Display) {
        self.take_logged(at);
        let text = self.stable(&text.to_string());
        self.transcript.lines.push(Line { at, text, is_of_host: false });
    }

    pub(crate) fn take_logged(&mut self, at: Duration) {
        let logged = std::mem::take(&mut *lock(&self.logged.0));
        for line in String::from_utf8_lossy(&logged).lines() {
            let text = self.stable(line.trim_start());
            self.transcript.lines.push(Line { at, text, is_of_host: true });
        }
    }

    /// Replaces the paths that differ between runs, and shortens the long key.
    pub(crate) fn stable(&self, text: &str) -> String {
        self.directory.stable(text).replace(&long_key(), "ccc…")
    }

    pub(crate) fn finish(&mut self) -> Transcript {
        std::mem::take(&mut self.transcript)
    }
}

impl std::io::Write for Logged {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        lock(&self.0).write(bytes)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}
