//! `replay --break`: finds the step of a breakpoint, and replays up to it under a debugger.

use super::Tool;
use super::fuzz::this_program;
use super::output::{BAD_INPUT, print_error};
use crate::debugger;
use crate::host::{Job, Options};
use crate::record::breakpoint::Breakpoint;
use crate::scenario::Script;

/// Stops at the breakpoint, and returns the exit code. `step` is its step, if the parent of the debugger has found it.
pub(super) fn run(
    tool: &Tool,
    scenario: &Script,
    at: &Breakpoint,
    step: Option<u64>,
) -> Result<u8, u8> {
    let refused = |why: String| {
        print_error(&format!("--break: {why}"));
        BAD_INPUT
    };
    let options = Options { events: at.detail(), ..Options::default() };
    let replay_to = |step| tool.testbed.run(scenario, Job::Break(&options, step)).verdict().code();
    if let Some(step) = step {
        return Ok(replay_to(step));
    }
    let report = tool.testbed.run(scenario, Job::Trace(&options));
    let (stop, what) = at.locate(&report).map_err(refused)?;
    print_error(&format!("stopping before {what}"));
    if debugger::is_attached() {
        return Ok(replay_to(stop.step));
    }
    let mut command = debugger::command(this_program()?.as_os_str(), stop).map_err(refused)?;
    command.args(std::env::args_os().skip(1)).args(["--step", &stop.step.to_string()]);
    // Without a parent process, Ctrl-C reaches only the debugger.
    let error = std::os::unix::process::CommandExt::exec(&mut command);
    Err(refused(format!("cannot start {}: {error}", command.get_program().display())))
}
