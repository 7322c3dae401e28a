//! Progress reports: a bar on a terminal, and otherwise a periodic line.
#![expect(
    clippy::disallowed_methods,
    reason = "progress uses the wall clock, which never affects a trace"
)]

use std::io::IsTerminal as _;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressStyle};

use super::interrupt::Interrupt;
use super::output::print_error;

/// Reports progress to standard error.
pub(crate) struct Progress {
    bar: ProgressBar,
    message: Arc<Mutex<String>>,
    /// Dropping this sender ends the reporting thread.
    over: Option<Sender<()>>,
    reporter: Option<JoinHandle<()>>,
}

impl Progress {
    /// Starts reporting how many items are done, out of `total` if that is known.
    pub(crate) fn begin(noun: &'static str, total: Option<u64>, interrupt: &Interrupt) -> Self {
        let bar = bar(noun, total);
        let message = Arc::new(Mutex::new(String::new()));
        let (over, is_over) = channel();
        let reporter = bar.is_hidden().then(|| {
            let bar = bar.clone();
            let message = message.clone();
            let interrupt = interrupt.clone();
            std::thread::spawn(move || {
                let start = Instant::now();
                while is_over.recv_timeout(SILENCE) == Err(RecvTimeoutError::Timeout) {
                    let secs = start.elapsed().as_secs();
                    let message = message.lock().unwrap_or_else(PoisonError::into_inner).clone();
                    let of = total.map_or(String::new(), |total| format!(" of {total}"));
                    let done = bar.position();
                    let running = interrupt.describe();
                    print_error(&format!("{done}{of} {noun} in {secs} s{message}{running}"));
                }
            })
        });
        Self { bar, message, over: Some(over), reporter }
    }

    /// Counts one finished item.
    pub(crate) fn done(&self) {
        self.bar.inc(1);
    }

    /// Sets the message that follows the count.
    pub(crate) fn say(&self, message: &str) {
        let behind = if message.is_empty() { String::new() } else { format!(", {message}") };
        *self.message.lock().unwrap_or_else(PoisonError::into_inner) = behind;
        self.bar.set_message(message.to_owned());
    }

    /// Prints permanent lines, above the bar if there is one.
    pub(crate) fn print_above(&self, lines: &str) {
        self.bar.suspend(|| {
            for line in lines.lines() {
                print_error(line);
            }
        });
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        drop(self.over.take());
        self.bar.finish_and_clear();
        if let Some(reporter) = self.reporter.take() {
            // The thread cannot fail.
            let _ = reporter.join();
        }
    }
}

fn bar(noun: &'static str, total: Option<u64>) -> ProgressBar {
    if !std::io::stderr().is_terminal() {
        return ProgressBar::hidden();
    }
    let (bar, template) = match total {
        Some(total) => (
            ProgressBar::new(total),
            format!("{{wide_bar}} {{pos}}/{{len}} {noun}  {{msg}}  {{elapsed}}"),
        ),
        None => (
            ProgressBar::new_spinner(),
            format!("{{spinner}} {{pos}} {noun}  {{msg}}  {{elapsed}}"),
        ),
    };
    let style = ProgressStyle::with_template(&template).expect("the template is well-formed");
    bar.set_style(style);
    bar.enable_steady_tick(Duration::from_millis(200));
    bar
}

/// The interval between progress lines without a terminal.
const SILENCE: Duration = Duration::from_secs(10);
