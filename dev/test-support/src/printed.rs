//! Reads what a simulation prints, by running its test again in a process of its own. That process repeats what
//! the test does before a call, so make these calls first.
#![expect(clippy::disallowed_methods, reason = "this runs outside the simulations")]

use std::cell::Cell;
use std::env;
use std::process::{Command, exit};

/// Tells the child which of the test's calls to run.
const CALL: &str = "PRINTED_CALL";

thread_local!(static CALLS: Cell<u32> = const { Cell::new(0) });

/// Marks the process in which a test runs with its warnings captured.
const CAPTURED: &str = "PRINTED_IS_CAPTURED";

/// Runs the calling test in a process of its own, unless this is that process. The caller returns if it has run there.
///
/// A simulation's warnings bypass the test harness, so that users see them. A test that provokes one begins with this.
#[must_use]
#[track_caller]
pub fn ran_with_warnings_captured() -> bool {
    if env::var_os(CAPTURED).is_some() {
        return false;
    }
    let printed = run_this_test(&[(CAPTURED, "1")]);
    assert!(printed.contains("test result: ok. 1 passed"), "{printed}");
    print!("{printed}");
    true
}

/// Asserts that `run` passes, and prints each of these texts.
#[track_caller]
pub fn assert_prints(texts: &[&str], run: impl FnOnce()) {
    assert_prints_with(&[], texts, run);
}

/// As [`assert_prints`], with these environment variables.
#[track_caller]
pub fn assert_prints_with(variables: &[(&str, &str)], texts: &[&str], run: impl FnOnce()) {
    let call = CALLS.replace(CALLS.get() + 1).to_string();
    if let Ok(wanted) = env::var(CALL) {
        if wanted == call {
            run();
            exit(0);
        }
        return;
    }
    let printed = run_this_test(&[&[(CALL, &*call)], variables].concat());
    assert!(texts.iter().all(|it| printed.contains(it)), "{printed}");
}

/// Returns what the calling test prints in a child process, where it must pass.
#[track_caller]
fn run_this_test(variables: &[(&str, &str)]) -> String {
    let output = Command::new(env::current_exe().unwrap())
        .args(["--exact", "--nocapture", std::thread::current().name().unwrap()])
        .envs(variables.iter().copied())
        .output()
        .unwrap();
    let printed = String::from_utf8_lossy(&[output.stderr, output.stdout].concat()).into_owned();
    assert!(output.status.success(), "{printed}");
    printed
}

/// Asserts that `run` passes without any warning, even an uncertain one, and judges every client.
#[track_caller]
pub fn assert_clean(run: impl FnOnce()) {
    assert_prints(&["clean: seeds"], run);
}
