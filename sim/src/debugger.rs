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
    let script = gdb_script(&Backtrace::force_capture().to_string(), stop)?;
    // The wrapper adds the pretty printers of Rust's standard library.
    let mut command = Command::new(if is_installed("rust-gdb") { "rust-gdb" } else { "gdb" });
    command.arg("--quiet").args(script.iter().flat_map(|line| ["-ex", line]));
    command.arg("--args").arg(program);
    Ok(command)
}

/// The commands that take gdb to the stop. The source lines in `backtrace` show which crates have debug information.
fn gdb_script(backtrace: &str, stop: Stop) -> Result<Vec<String>, String> {
    // The standard library has its lines in any build that is not stripped.
    if !backtrace.lines().any(|line| line.contains(".rs:") && !line.contains("at /rustc/")) {
        return Err(
            "this build has no debug information; use the `debug:` command that a failed test prints, \
             or `cargo sim-debug replay` in lessor's checkout, or build your own testbed with \
             `--config profile.dev.package.YOUR-PACKAGE.debug=true`"
                .to_owned(),
        );
    }
    let simulator_has_lines = backtrace.contains("src/debugger.rs:");
    let set = if simulator_has_lines {
        format!("break -source '{}' -line {BREAKPOINT_LINE}", file!())
    } else {
        // The symbol has a hash, whose position depends on the mangling scheme.
        "rbreak ^lessor_sim.*::debugger::breakpoint".to_owned()
    };
    let mut script = vec!["set print thread-events off", &set, "run"];
    if stop.is_input && simulator_has_lines {
        script.extend(["tbreak lessor::member::Member::handle_input", "continue"]);
    }
    Ok(script.into_iter().map(str::to_owned).collect())
}

fn is_installed(program: &str) -> bool {
    let path = env::var_os("PATH").unwrap_or_default();
    env::split_paths(&path).any(|directory| directory.join(program).is_file())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn script_follows_the_debug_information() {
        let script = |location| {
            let backtrace = format!("0: function\n  at {location}\n");
            gdb_script(&backtrace, Stop { step: 1, is_input: true }).map(|it| it.join("; "))
        };
        let engine = script("./sim/src/debugger.rs:43:30").unwrap();
        assert!(engine.contains("; break -source") && engine.ends_with("continue"), "{engine}");
        // gdb would not find `handle_input`, so `continue` would run past the stop.
        let package = script("./tests/counter.rs:22:10").unwrap();
        assert!(package.contains("; rbreak") && package.ends_with("run"), "{package}");
        assert!(script("/rustc/5980/library/std/src/rt.rs:206:18").is_err());
        assert!(script("./nptl/pthread_create.c:442:8").is_err());
    }
}
