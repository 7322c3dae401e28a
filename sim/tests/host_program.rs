//! What the simulator's command line does for a user's host. With the variable `HOST_UNDER_TEST`, this
//! program is that command line, and without it, its test.
#![expect(clippy::disallowed_methods, reason = "the variable selects the host before a simulation")]

use std::env;
use std::process::{Command, ExitCode};

use lessor_sim::host::Testbed;
use test_support::standby::{Alone, CORRECT, SECOND_TRANSACTION};

fn main() -> ExitCode {
    let testbed = match env::var("HOST_UNDER_TEST").as_deref() {
        Ok("correct") => Testbed::new().test_host::<Alone<CORRECT>>("mine"),
        Ok(_) => Testbed::new().test_host::<Alone<SECOND_TRANSACTION>>("mine"),
        Err(_) => {
            // Only Linux has power cuts.
            if cfg!(target_os = "linux") {
                saved_failure_tries_every_operation_of_its_commit();
            }
            tracing_has_the_lines_of_the_host();
            return ExitCode::SUCCESS;
        }
    };
    lessor_sim::main(testbed)
}

/// Runs the command line on a file, and returns its exit code and its output.
fn run(host: &str, file: &str, arguments: &str) -> (i32, String) {
    let directory = tempfile::tempdir().unwrap();
    std::fs::write(directory.path().join("file.toml"), file).unwrap();
    let mut command = Command::new(env::current_exe().unwrap());
    command.current_dir(&directory).args(arguments.split(' ')).env("HOST_UNDER_TEST", host);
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

fn saved_failure_tries_every_operation_of_its_commit() {
    let bug = "second-transaction";
    assert_eq!(run(bug, CUT_REVOKE, "replay file.toml").0, 0);
    let (code, output) = run(bug, CUT_REVOKE, "run file.toml");
    assert!(code == 1 && output.contains("replay target/sim/runs/file/moved-cut.toml"), "{output}");
    assert_eq!(run("correct", CUT_REVOKE, "run file.toml").0, 0);
}

fn tracing_has_the_lines_of_the_host() {
    let lines = |selection: &str| {
        let (_, output) =
            run("correct", CUT_REVOKE, &format!("replay file.toml --tracing debug{selection}"));
        let own = output.lines().filter(|line| line.contains("standby: serving"));
        Vec::from_iter(own.map(|line| line.trim_start()[..15].to_owned()))
    };
    assert_eq!(lines("")[1..4], ["1.000  member 1", "2.000  member 1", "3.000  member 1"]);
    assert_eq!(lines(" --from 1.5s --to 2.5s --member 1"), ["2.000  member 1"]);
}
