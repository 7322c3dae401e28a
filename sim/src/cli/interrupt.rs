//! Ctrl-C, SIGTERM and SIGHUP stop the work at the next safe point. A second Ctrl-C ends the process.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::iterator::Signals;

use super::output::{INTERRUPTED, print_error};

/// Whether a stop was requested, and what is in progress.
#[derive(Clone, Debug, Default)]
pub(crate) struct Interrupt {
    requested: Arc<AtomicBool>,
    /// The replays in progress, by number.
    running: Arc<Mutex<BTreeMap<usize, String>>>,
}

impl Interrupt {
    /// Installs the signal handlers. `then` describes the effect of the first signal.
    #[expect(clippy::disallowed_methods, reason = "the thread touches no replay")]
    pub(crate) fn listen(then: &'static str) -> Self {
        let interrupt = Self::default();
        let handler = interrupt.clone();
        // Without a handler a signal just ends the process.
        let Ok(mut signals) = Signals::new([SIGINT, SIGTERM]) else { return interrupt };
        // `nohup` ignores SIGHUP, which a handler would undo.
        #[cfg(all(tokio_unstable, target_os = "linux"))]
        if !lessor_sim_libc::is_ignored(signal_hook::consts::SIGHUP) {
            let _ = signals.add_signal(signal_hook::consts::SIGHUP);
        }
        std::thread::spawn(move || {
            for signal in &mut signals {
                if !handler.requested.swap(true, Ordering::Relaxed) {
                    let running = handler.describe();
                    print_error(&format!(
                        "interrupted: {then}{running}; press Ctrl-C again to stop now"
                    ));
                // `timeout` sends SIGTERM twice: to the process, and to its group.
                } else if signal == SIGINT {
                    print_error("interrupted again: stopping now, without a summary");
                    std::process::exit(INTERRUPTED.into());
                }
            }
        });
        interrupt
    }

    /// Whether a stop was requested.
    pub(crate) fn is_requested(&self) -> bool {
        self.requested.load(Ordering::Relaxed)
    }

    /// The cancellation flag.
    pub(crate) fn flag(&self) -> Arc<AtomicBool> {
        self.requested.clone()
    }

    /// Records that a replay has started.
    pub(crate) fn begin(&self, number: usize, what: String) {
        self.running().insert(number, what);
    }

    /// Records that a replay has ended.
    pub(crate) fn end(&self, number: usize) {
        self.running().remove(&number);
    }

    /// Lists the replays in progress, as a suffix for a message. Empty if there are none.
    pub(crate) fn describe(&self) -> String {
        let running = self.running();
        let names: Vec<_> = running.values().take(SHOWN).cloned().collect();
        if names.is_empty() { String::new() } else { format!(" (running: {})", names.join(", ")) }
    }

    fn running(&self) -> MutexGuard<'_, BTreeMap<usize, String>> {
        self.running.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

const SHOWN: usize = 8;
