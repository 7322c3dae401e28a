//! What a test needs from the machine. A check that cannot run prints a line, and the gate counts those.
#![expect(clippy::disallowed_methods, reason = "machines differ")]

use std::io::Write as _;
use std::process::Command;
use std::time::Duration;
use std::{env, fs, thread};

/// Reports a check that cannot run here.
pub fn skip(reason: &str) {
    // The test harness would hide what a macro prints.
    let _ = std::io::stderr().write_all(format!("\nskipped: {reason}\n").as_bytes());
}

/// Whether a program is on the `PATH`. Reports a skip if it is not.
#[must_use]
pub fn has_program(name: &str) -> bool {
    let path = env::var_os("PATH").unwrap_or_default();
    let is_found = env::split_paths(&path).any(|directory| directory.join(name).is_file());
    if !is_found {
        skip(&format!("a check needs the program {name}"));
    }
    is_found
}

/// The program that a variable names, or else a skip. This is for tools that may be installed and yet not work, such as
/// a sandboxed browser, or a debugger without the right to trace.
#[must_use]
pub fn requested_program(variable: &str) -> Option<String> {
    let program = env::var(variable).ok().filter(|program| !program.is_empty());
    if program.is_none() {
        skip(&format!("a check needs a program in {variable}"));
    }
    program
}

/// Raises the soft limit of open files as far as tests can use it, and returns it. The tests of a process share it.
pub fn raise_open_files() -> usize {
    let limit = rlimit::increase_nofile_limit(16_384).expect("a process may raise its soft limit");
    limit.try_into().unwrap_or(usize::MAX)
}

/// Whether this process can have `count` open files. Reports a skip if it cannot.
#[must_use]
pub fn has_open_files(count: usize) -> bool {
    let limit = raise_open_files();
    if limit < count {
        skip(&format!("a check needs {count} open files, but the hard limit is {limit}"));
    }
    limit >= count
}

/// Sends a signal such as `TERM` through the shell, because small systems have no program `kill`.
/// With `STOP`, it returns only when the process has stopped, which `kill` does not wait for.
pub fn signal(name: &str, process: &str) {
    let status = Command::new("sh").args(["-c", r#"kill -s "$0" "$1""#, name, process]).status();
    assert!(status.expect("sh runs").success(), "cannot send {name} to {process}");
    while name == "STOP" && has_running_thread(process) {
        thread::sleep(Duration::from_millis(1));
    }
}

/// Always false on a system without `/proc`.
fn has_running_thread(process: &str) -> bool {
    let threads = fs::read_dir(format!("/proc/{process}/task")).into_iter().flatten().flatten();
    let mut stats = threads.flat_map(|thread| fs::read_to_string(thread.path().join("stat")));
    // The state follows the thread's name, which is in parentheses.
    stats.any(|stat| stat.rsplit_once(") ").is_some_and(|(_, it)| !it.starts_with(['T', 'Z', 'X'])))
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn stop_waits_for_the_process() {
        let mut child = Command::new("sleep").arg("600").spawn().unwrap();
        let process = child.id().to_string();
        assert!(has_running_thread(&process));
        signal("STOP", &process);
        let is_running = has_running_thread(&process);
        child.kill().and_then(|()| child.wait()).unwrap();
        assert!(!is_running);
    }
}
