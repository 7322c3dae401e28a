//! The first replay of `shrink` and `why`, which finds the failure that they work on.

use std::path::Path;
use std::time::Duration;

use super::Tool;
use super::interrupt::Interrupt;
use super::output::{BAD_INPUT, INTERRUPTED, NOTHING_RAN, print_error};
use crate::campaign::batch::Replayed;
use crate::campaign::{deadline, fingerprint};
use crate::host::{Job, Options};
use crate::scenario::Script;

/// The first replay may always take this long, so that a short limit still gives the failure itself.
const LEAST_TIME: Duration = Duration::from_secs(3);

/// Replays a scenario within a time limit. If it does not fail, says that there is nothing to `verb`, and returns the
/// exit code.
pub(super) fn reproduce(
    tool: &Tool,
    (what, scenario): (&Path, &Script),
    time: Duration,
    interrupt: &Interrupt,
    verb: &str,
) -> Result<Replayed, u8> {
    let first = deadline::within(time.max(LEAST_TIME), &interrupt.flag(), |cancelled| {
        let options = Options { give_up: Some(cancelled.clone()), ..Options::default() };
        Replayed::of(&tool.testbed, what, scenario, Job::Trace(&options))
    });
    if !fingerprint(&first.report).is_empty() {
        return Ok(first);
    }
    let (why, remedy, code) = if first.report.stopped_at.is_none() {
        (format!("the scenario is {}", first.verdict().word()), "", BAD_INPUT)
    } else if interrupt.is_requested() {
        ("its first replay was interrupted".to_owned(), "", INTERRUPTED)
    } else {
        ("the time ran out during its first replay".to_owned(), "; raise --time", NOTHING_RAN)
    };
    print_error(&format!("{}: {why}, so there is no failure to {verb}{remedy}", what.display()));
    Err(code)
}
