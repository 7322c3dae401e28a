//! Helpers that keep real-time tests reliable on a slow machine.
//!
//! A test waits for a condition, and repeats a call that may time out. Only a promise that is itself about time, such
//! as "no keep-alive is lost", goes through [`assert_timely`]. The simulator checks those exactly.
#![expect(clippy::disallowed_methods, reason = "measures the machine in real time")]

use std::fmt::Display;
use std::io::{Seek as _, Write as _};
use std::sync::{Mutex, Once};
use std::time::{Duration, Instant};

use tokio::time::{sleep, timeout};

/// Turns a hang into a failure. The limit is hundreds of times what a step needs.
pub async fn within<T>(what: &str, work: impl Future<Output = T>) -> T {
    static MONITOR: Once = Once::new();
    MONITOR.call_once(|| drop(std::thread::spawn(record_stalls)));
    timeout(Duration::from_secs(600), work).await.unwrap_or_else(|_| panic!("timed out: {what}"))
}

/// Retries until there is a value.
pub async fn eventually<T>(what: &str, attempt: impl AsyncFn() -> Option<T>) -> T {
    let retry = async {
        loop {
            if let Some(value) = attempt().await {
                return value;
            }
            sleep(Duration::from_millis(10)).await;
        }
    };
    within(what, retry).await
}

/// Asserts a timing promise, which depends on a responsive processor and disk. If it is broken while the machine is
/// measurably overloaded, this prints a note and passes, unless `STRICT_TIMING` is set.
#[track_caller]
pub fn assert_timely(holds: bool, message: impl Display) {
    if holds {
        return;
    }
    let overload = std::env::var_os("STRICT_TIMING").is_none().then(overload).flatten();
    let Some(overload) = overload else { panic!("{message}") };
    // The test runner would hide the output of a macro.
    let _ = writeln!(std::io::stderr(), "\ninconclusive, since {overload}: {message}");
}

fn overload() -> Option<String> {
    let stall = *LAST_STALL.lock().unwrap();
    if let Some((_, length)) = stall.filter(|(end, _)| end.elapsed() < Duration::from_secs(30)) {
        return Some(format!("the machine or its disk stalled for {length:?}"));
    }
    let share = processor_share();
    (share < 0.5).then(|| format!("a thread gets {:.0} % of a processor", share * 100.0))
}

/// Measures this thread's share of a processor by polling the clock, which jumps whenever the thread was preempted.
fn processor_share() -> f64 {
    let start = Instant::now();
    let mut last = start;
    let mut running = Duration::ZERO;
    while last - start < Duration::from_millis(500) {
        let previous = std::mem::replace(&mut last, Instant::now());
        if last - previous < Duration::from_micros(200) {
            running += last - previous;
        }
    }
    running.div_duration_f64(last - start)
}

/// When the last stall ended, and how long it lasted.
static LAST_STALL: Mutex<Option<(Instant, Duration)>> = Mutex::new(None);

/// Records stalls forever. A stall is when a timer and an fsync together are late by half an election timeout.
fn record_stalls() {
    const INTERVAL: Duration = Duration::from_millis(200);
    let mut file = tempfile::tempfile().unwrap();
    loop {
        let start = Instant::now();
        std::thread::sleep(INTERVAL);
        file.rewind().and_then(|()| file.write_all(b"x")).and_then(|()| file.sync_data()).unwrap();
        let delay = start.elapsed().saturating_sub(INTERVAL);
        if delay > Duration::from_millis(500) {
            *LAST_STALL.lock().unwrap() = Some((Instant::now(), delay));
        }
    }
}
