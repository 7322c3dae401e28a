//! Ends the test binary when a test hangs, and names the test: `cargo test` alone would wait for ever.
//!
//! Time spent waiting for a processor or a disk never counts, so a busy machine fails no test. It reads Linux's `/proc`.
#![expect(clippy::disallowed_methods, reason = "it watches the tests from outside, in real time")]

use std::collections::BTreeMap;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, exit};
use std::time::Duration;
use std::{env, fs, io, thread};

/// Each test has a thread. A test hangs if its thread exceeds one of these limits.
#[derive(Clone, Copy)]
struct Limits {
    /// The thread's CPU time. Exceeding it indicates an endless loop.
    cpu: Duration,
    /// The time for which no thread of this process or of its children was runnable. Exceeding it indicates a deadlock.
    idle: Duration,
}

/// Watches all other tests. Then checks the watchdog, in child processes in which the test `name` hangs.
pub fn watch_all(name: &str) {
    match env::var(HANGS).as_deref() {
        Ok("loops") => {
            watch(Limits { cpu: POLL, idle: Duration::ZERO });
            loop {
                std::hint::spin_loop();
            }
        }
        Ok(_) => {
            watch(Limits { cpu: Duration::MAX, idle: POLL });
            thread::sleep(Duration::MAX);
        }
        Err(_) => watch(LIMITS),
    }
    for how in ["loops", "is blocked"] {
        let mut child = Command::new(env::current_exe().unwrap());
        // With one thread the test would run on the main one.
        let child = child.args([name, "--exact", "--test-threads=2"]).env(HANGS, how);
        let output = child.output().unwrap();
        let errors = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(FAILED), "{errors}");
        assert!(errors.contains(&format!("hangs: {} {how}", &name[..15])), "{errors}");
    }
}

fn watch(limits: Limits) {
    thread::spawn(move || {
        let mut watchdog = Watchdog { limits, idle: BTreeMap::new() };
        loop {
            thread::sleep(POLL);
            let hanging = watchdog.poll();
            if !hanging.is_empty() {
                // The test runner would capture the output of a macro.
                let _ = writeln!(io::stderr(), "\nhangs: {}", hanging.join(", "));
                exit(FAILED);
            }
        }
    });
}

struct Watchdog {
    limits: Limits,
    /// For each thread ID, how long all threads were idle during that thread's life.
    idle: BTreeMap<u32, Duration>,
}

impl Watchdog {
    /// Describes each test that hangs.
    fn poll(&mut self) -> Vec<String> {
        let Some(watchdog) = Task::read("/proc/thread-self".into()) else { return Vec::new() };
        let process = std::process::id();
        let threads = Vec::from_iter(tasks(Path::new("/proc/self/task")));
        let is_idle = !threads.iter().any(|thread| thread.is_busy && thread.id != watchdog.id)
            && !tasks(Path::new("/proc"))
                .filter(|child| child.parent == process)
                .any(|child| tasks(&child.directory.join("task")).any(|thread| thread.is_busy));
        self.idle.retain(|id, _| threads.iter().any(|thread| thread.id == *id));
        let mut hanging = Vec::new();
        // The main thread only waits for the tests.
        for test in threads.iter().filter(|thread| ![process, watchdog.id].contains(&thread.id)) {
            let idle = self.idle.entry(test.id).or_default();
            *idle += POLL * u32::from(is_idle);
            if test.cpu > self.limits.cpu {
                hanging.push(format!("{} loops, after {:?} of CPU time", test.name, test.cpu));
            } else if *idle > self.limits.idle {
                hanging.push(format!("{} is blocked, for {idle:?}", test.name));
            }
        }
        hanging
    }
}

/// A process or a thread; see `proc_pid_stat(5)`.
struct Task {
    directory: PathBuf,
    id: u32,
    parent: u32,
    /// The first 15 bytes of the task's name.
    name: String,
    /// Whether the task is running, or waiting for a processor or a disk.
    is_busy: bool,
    cpu: Duration,
}

impl Task {
    fn read(directory: PathBuf) -> Option<Self> {
        let stat = fs::read_to_string(directory.join("stat")).ok()?;
        let (id, rest) = stat.split_once(" (")?;
        let (name, rest) = rest.rsplit_once(')')?;
        let fields = Vec::from_iter(rest.split_whitespace());
        let number = |field: usize| fields.get(field)?.parse::<u32>().ok();
        Some(Self {
            directory,
            id: id.parse().ok()?,
            parent: number(1)?,
            name: name.to_owned(),
            is_busy: matches!(fields[0], "R" | "D"),
            cpu: Duration::from_millis(10) * number(11)?.checked_add(number(12)?)?,
        })
    }
}

/// Skips entries that are not tasks, and tasks that have just ended.
fn tasks(directory: &Path) -> impl Iterator<Item = Task> + use<> {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    entries.filter_map(|entry| Task::read(entry.path()))
}

/// Far above what any test needs, even without optimisation.
const LIMITS: Limits = Limits { cpu: Duration::from_secs(600), idle: Duration::from_secs(60) };
const POLL: Duration = Duration::from_millis(250);
/// The test runner's exit code for a failed test.
const FAILED: i32 = 101;
/// Tells a child process how its test hangs.
const HANGS: &str = "LESSOR_TEST_HANGS";
