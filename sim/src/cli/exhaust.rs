//! `cargo sim exhaust`: bounded model checking against the specification.
#![expect(clippy::disallowed_methods, reason = "it says how fast it was; nothing depends on that")]

use std::path::PathBuf;
use std::time::Instant;

use clap::Args;
use serde_json::json;

use crate::campaign::exhaust::{Bounds, Counterexample, Depth, exhaust};
use crate::record::report::Verdict;

use super::interrupt::Interrupt;
use super::output::{INTERRUPTED, count, print, print_error};
use super::target::Target;

#[derive(Args)]
pub(crate) struct ExhaustArgs {
    /// The cluster size
    #[arg(long, value_name = "N", default_value = "2", value_parser = clap::value_parser!(u8).range(1..=5))]
    members: u8,
    /// The maximum number of leases
    #[arg(long, value_name = "N", default_value = "2", value_parser = clap::value_parser!(u8).range(1..=9))]
    leases: u8,
    /// The search depth; each further step takes about ten times as long
    #[arg(long, value_name = "N", default_value = "6", value_parser = clap::value_parser!(u8).range(1..=20))]
    steps: u8,
    /// How many threads search [default: one per core]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..))]
    jobs: Option<u16>,
    /// Writes the result as JSON to a file, or to standard output (`-`) instead of the text
    #[arg(long, value_name = "FILE|-")]
    json: Option<PathBuf>,
}

/// Runs the search, and returns the exit code.
pub(crate) fn run(args: &ExhaustArgs) -> u8 {
    let target = match Target::open(args.json.as_deref()) {
        Ok(target) => target,
        Err(code) => return code,
    };
    let ExhaustArgs { members, leases, steps, jobs, .. } = *args;
    let interrupt = Interrupt::listen("stopping without a result for this depth");
    print_error(&format!(
        "checking every schedule of up to {} with {} and {}",
        count(steps.into(), "step", "steps"),
        count(members.into(), "member", "members"),
        count(leases.into(), "lease", "leases"),
    ));
    let start = Instant::now();
    let mut levels = Vec::new();
    let on_level = |level: Depth| {
        let steps = count(level.steps.into(), "step", "steps");
        let states = level.states.map_or(String::new(), |states| format!(", {states} new states"));
        print_error(&format!("{steps}: {} schedules{states}", level.tried));
        levels.push(level);
    };
    let found = exhaust(Bounds { members, leases, steps }, jobs, &interrupt.flag(), on_level);
    let seconds = start.elapsed().as_secs_f64();
    let code = match &found {
        Some(_) => Verdict::Safety.code(),
        None if interrupt.is_requested() => INTERRUPTED,
        None => 0,
    };
    let tried: u64 = levels.iter().map(|level| level.tried).sum();
    let prints = target.leaves_stdout();
    let document = json!({
        "schema": 1,
        "exit_code": code,
        "members": members,
        "leases": leases,
        "levels": levels.iter().map(|level| json!({
            "steps": level.steps,
            "orders": level.tried,
            "states": level.states,
        })).collect::<Vec<_>>(),
        "counterexample": found.as_ref().map(|found| json!({
            "steps": found.steps.iter().map(ToString::to_string).collect::<Vec<_>>(),
            "what": found.what,
        })),
    });
    let code = target.write_json(code, &document);
    if prints {
        print(&match &found {
            Some(found) => describe(found),
            None if code == INTERRUPTED => {
                format!("interrupted: no deviation in {tried} schedules\n")
            }
            None => format!(
                "clean: {tried} schedules match the specification, {:.0} per second\n",
                tried as f64 / seconds
            ),
        });
    }
    code
}

fn describe(Counterexample { steps, what }: &Counterexample) -> String {
    let steps = (1..).zip(steps).map(|(number, step)| format!("  {number}. {step}\n"));
    format!("{}safety: {what}; violates specification (SPEC)\n", steps.collect::<String>())
}

pub(crate) const EXHAUST_HELP: &str = "\
It tries the member of lessor by itself: hosts, stores and logs that a testbed adds take no part.
A step is a request, a second of time, an election, a crash, the loss of proposals, clocks that step back, or the start or
end of a stall. Anything in flight arrives before the next step, unless a stall holds it up. No seed is needed. Shorter
schedules are tried first, so no counterexample is shorter than the one reported.

Examples:
  cargo sim exhaust                                    two members, two leases, six steps
  cargo sim exhaust --members 1 --leases 3 --steps 7

Exit codes: 0 no member deviates · 1 one does; otherwise see `cargo sim --help`.";
