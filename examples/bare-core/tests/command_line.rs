//! What the simulator's command line does for a user's host.

use std::process::Command;

/// Runs the example on a file, and returns its exit code and its output.
fn run(bug: Option<&str>, file: &str, arguments: &str) -> (i32, String) {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("file.toml"), file).unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_bare-core"));
    command.current_dir(&directory).args(arguments.split(' ')).envs(bug.map(|bug| ("BUG", bug)));
    let output = command.output().unwrap();
    (
        output.status.code().unwrap(),
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap(),
    )
}

/// The cut precedes the revoke's first write, and so is harmless even with two transactions. `shrink` states
/// such answers, and the last one holds only with this cut.
const CUT_REVOKE: &str = r#"
schema = 12
duration = "9s"
times_from = "start"
step = [
  { at = "1s", grant = { lease = 7, ttl = "60s", answer = "ok" } },
  { at = "2s", attach = { lease = 7, items = ["key"] } },
  { at = "3s", crash = { member = 1, when = "during-commit", disk_operation = 1, unsynced = "drop" } },
  { at = "3s", revoke = { lease = 7, member = 1, answer = "unknown" } },
  { at = "4s", restart = { member = 1 } },
  { at = "6s", lookup = { lease = 7, answer = "ok" } },
]
"#;

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "it needs power cuts")]
fn saved_failure_tries_every_operation_of_its_commit() {
    let bug = Some("second-transaction");
    assert_eq!(run(bug, CUT_REVOKE, "replay file.toml").0, 0);
    let (code, output) = run(bug, CUT_REVOKE, "run file.toml");
    assert!(code == 1 && output.contains("replay target/sim/runs/file/moved-cut.toml"), "{output}");
    assert_eq!(run(None, CUT_REVOKE, "run file.toml").0, 0);
}

#[test]
fn tracing_has_the_lines_of_the_host() {
    let commits = |selection: &str| {
        let (_, output) =
            run(None, CUT_REVOKE, &format!("replay file.toml --tracing debug{selection}"));
        let lines = output.lines().filter(|line| line.contains("bare_core::host: committing"));
        Vec::from_iter(lines.map(|line| line.trim_start()[..15].to_owned()))
    };
    assert_eq!(commits("")[..3], ["1.000  member 1", "2.000  member 1", "3.000  member 1"]);
    assert_eq!(commits(" --from 1.5s --to 2.5s --member 1"), ["2.000  member 1"]);
}
