//! Runs a replay under a debugger (docs/simulate/campaigns.md#stop-in-a-debugger).
#![expect(clippy::disallowed_methods, reason = "the debugger starts outside the replays")]

use std::backtrace::Backtrace;
use std::env;
use std::ffi::OsStr;
use std::process::Command;

use crate::record::breakpoint::Stop;

/// The variable that names another debugger, as a shell command to which the program and its arguments are appended.
const DEBUGGER: &str = "LESSOR_SIM_DEBUGGER";

/// A replay calls this function at the chosen step, and the debugger has a breakpoint on it.
#[inline(never)]
pub(crate) fn breakpoint() {
    // An empty function could be removed, or merged with another.
    std::hint::black_box("lessor_sim::debugger::breakpoint");
}
/// A line of that function. With only line tables, gdb does not know the function by its path.
const BREAKPOINT_LINE: u32 = line!() - 3;

/// Whether a debugger controls this process. Only Linux's `/proc` shows that.
pub(crate) fn is_attached() -> bool {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    status.lines().filter_map(|line| line.strip_prefix("TracerPid:")).any(|id| id.trim() != "0")
}

/// A command that runs `program` under the debugger until the stop. The caller adds the program's arguments.
pub(crate) fn command(program: &OsStr, stop: Stop) -> Result<Command, String> {
    if let Some(debugger) = env::var_os(DEBUGGER) {
        let mut script = debugger;
        script.push(" \"$@\"");
        let mut command = Command::new("sh");
        command.arg("-c").arg(script).arg("sh").arg(program);
        return Ok(command);
    }
    if !is_installed("gdb") {
        return Err(format!(
            "a breakpoint needs gdb, which is not installed; install it, or name another debugger in {DEBUGGER}"
        ));
    }
    if !Backtrace::force_capture().to_string().contains("debugger.rs:") {
        return Err(
            "this build has no debug information; use the profile `sim-debug`, as in `cargo sim-debug replay` \
             or `cargo test --profile sim-debug`"
                .to_owned(),
        );
    }
    // The wrapper adds the pretty printers of Rust's standard library.
    let mut command = Command::new(if is_installed("rust-gdb") { "rust-gdb" } else { "gdb" });
    let set = format!("break -source '{}' -line {BREAKPOINT_LINE}", file!());
    let mut script = vec!["set print thread-events off", &set, "run"];
    if stop.is_input {
        script.extend(["tbreak lessor::member::Member::handle_input", "continue"]);
    }
    command.arg("--quiet").args(script.iter().flat_map(|line| ["-ex", line]));
    command.arg("--args").arg(program);
    Ok(command)
}

fn is_installed(program: &str) -> bool {
    let path = env::var_os("PATH").unwrap_or_default();
    env::split_paths(&path).any(|directory| directory.join(program).is_file())
}
