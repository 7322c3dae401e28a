//! Measures real time, minus the time that threads wait for a processor or a disk, so that a busy machine does not
//! cause spurious timeouts.
//!
//! The measurement needs Linux's `/proc`. On other systems all real time counts.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::Duration;

/// The directory of a thread in `/proc`.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Thread(PathBuf);

impl Thread {
    pub(crate) fn current() -> Self {
        Self(fs::canonicalize("/proc/thread-self").unwrap_or_default())
    }

    /// The threads of this process, except the caller.
    fn others() -> Vec<Self> {
        let all = fs::canonicalize("/proc/self/task").and_then(fs::read_dir);
        let current = Self::current();
        let all = all.into_iter().flatten().flatten().map(|entry| Self(entry.path()));
        all.filter(|thread| *thread != current).collect()
    }
}

/// Measures time in short laps, so that suspending the process costs it at most one lap.
#[derive(Default)]
pub(crate) struct Stopwatch {
    cpu: Duration,
}

impl Stopwatch {
    /// Returns how much of the `lap` that has just passed is charged to `thread`.
    pub(crate) fn lap(&mut self, thread: &Thread, lap: Duration) -> Duration {
        self.charge(Usage::read(&thread.0), lap)
    }

    fn lap_of_process(&mut self, lap: Duration) -> Duration {
        let is_busy = |thread: &Thread| Usage::read(&thread.0).is_some_and(|usage| usage.is_busy);
        let is_busy = Thread::others().iter().any(is_busy);
        self.charge(Usage::read(Path::new("/proc/self")).map(|all| Usage { is_busy, ..all }), lap)
    }

    /// Busy threads are charged the CPU time that they got, and sleeping ones the whole lap.
    fn charge(&mut self, usage: Option<Usage>, lap: Duration) -> Duration {
        let Some(Usage { is_busy, cpu }) = usage else { return lap };
        let used = cpu.saturating_sub(std::mem::replace(&mut self.cpu, cpu));
        if is_busy { used.min(lap) } else { lap }
    }
}

/// Receives a message, or times out once this process has run or slept for `limit`.
fn recv_within<T>(messages: &Receiver<T>, limit: Duration) -> Option<T> {
    let mut stopwatch = Stopwatch::default();
    let mut elapsed = Duration::ZERO;
    while elapsed < limit {
        match messages.recv_timeout(LAP) {
            Err(RecvTimeoutError::Timeout) => elapsed += stopwatch.lap_of_process(LAP),
            received => return received.ok(),
        }
    }
    None
}

/// Runs `work` with a flag, which is set once this process has run or slept for `limit`.
#[expect(clippy::disallowed_methods, reason = "the limit is kept outside the replays")]
pub(crate) fn within<T>(limit: Duration, work: impl FnOnce(Arc<AtomicBool>) -> T) -> T {
    let is_over = &Arc::new(AtomicBool::new(false));
    std::thread::scope(|scope| {
        // Dropping the sender ends the timer, also if `work` panics.
        let (_running, ended) = channel::<()>();
        scope.spawn(move || {
            recv_within(&ended, limit);
            is_over.store(true, Ordering::Relaxed);
        });
        work(is_over.clone())
    })
}

/// The CPU time of the child processes that have ended; `None` without `/proc`.
#[cfg(feature = "cli")]
pub(crate) fn cpu_of_children() -> Option<Duration> {
    cpu_at(&fields(&fs::read_to_string("/proc/self/stat").ok()?)?, 13)
}

/// Splits a `stat` file into the fields after the command name, starting with the state. See `proc_pid_stat(5)`.
fn fields(stat: &str) -> Option<Vec<&str>> {
    Some(stat.rsplit_once(')')?.1.split_whitespace().collect())
}

/// Adds the user time at index `user` and the system time that follows it. Both are in hundredths of a second.
fn cpu_at(fields: &[&str], user: usize) -> Option<Duration> {
    let ticks = |field: usize| fields.get(field)?.parse::<u64>().ok();
    Some(Duration::from_millis(10 * (ticks(user)? + ticks(user + 1)?)))
}

const LAP: Duration = Duration::from_millis(250);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Usage {
    /// Whether the thread is running, or waiting for a processor or a disk.
    is_busy: bool,
    cpu: Duration,
}

impl Usage {
    fn read(directory: &Path) -> Option<Self> {
        let directory = Some(directory).filter(|directory| directory.is_absolute())?;
        Self::parse(&fs::read_to_string(directory.join("stat")).ok()?)
    }

    fn parse(stat: &str) -> Option<Self> {
        let fields = fields(stat)?;
        Some(Self { cpu: cpu_at(&fields, 11)?, is_busy: matches!(fields[0], "R" | "D") })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn waiting_for_the_machine_does_not_count() {
        let mut stopwatch = Stopwatch::default();
        let lap = Duration::from_secs(1);
        let mut charge = |state: &str, user: u64| {
            let stat = format!("7 (a) b) {state} 1 7 7 0 -1 0 9 0 0 0 {user} 5 0 0 20 0 1 0");
            stopwatch.charge(Usage::parse(&stat), lap).as_millis()
        };
        let laps = [("R", 20), ("R", 20), ("D", 21), ("S", 21), ("R", 900)];
        assert_eq!(laps.map(|(state, user)| charge(state, user)), [250, 0, 10, 1_000, 1_000]);
        assert_eq!(stopwatch.charge(None, lap), lap);
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn a_running_thread_is_busy() {
        assert!(Usage::read(&Thread::current().0).unwrap().is_busy);
        assert!(!Thread::others().contains(&Thread::current()));
    }

    #[test]
    fn a_limit_ends_work_that_never_would() {
        within(Duration::from_millis(1), |is_over| {
            while !is_over.load(Ordering::Relaxed) {
                std::thread::park_timeout(Duration::from_millis(10));
            }
        });
    }
}
