//! Prints the steps of a run that does not end. It ends nothing, because a debugger may hold the run.
#![expect(clippy::disallowed_methods, reason = "it only prints, and so does not affect a run")]

use std::io::{self, Write as _};
use std::sync::{Arc, Mutex, Once, Weak};
use std::thread;
use std::time::Duration;

use crate::lock;

const INTERVAL: Duration = Duration::from_secs(10);
const ROUNDS: u32 = 3;

/// Each run's test, and how many rounds it has outlasted.
static RUNS: Mutex<Vec<(Weak<String>, u32)>> = Mutex::new(Vec::new());

/// Watches a run until its test is dropped.
pub(super) fn watch(test: &Arc<String>) {
    static THREAD: Once = Once::new();
    // Without the thread, a test only lacks this help.
    THREAD.call_once(|| drop(thread::Builder::new().name("lessor-test".into()).spawn(patrol)));
    let mut runs = lock(&RUNS);
    runs.retain(|(test, _)| test.strong_count() > 0);
    runs.push((Arc::downgrade(test), 0));
}

fn patrol() {
    loop {
        thread::sleep(INTERVAL);
        for (test, rounds) in &mut *lock(&RUNS) {
            *rounds += 1;
            if let Some(test) = test.upgrade().filter(|_| *rounds == ROUNDS + 1) {
                let time = INTERVAL * ROUNDS;
                // `eprintln!` would be captured until the test ends.
                let _ = writeln!(
                    io::stderr(),
                    "lessor-test: one case has run for over {time:?}, so the host may be in an endless loop. This test repeats it:\n\n{test}"
                );
            }
        }
    }
}
