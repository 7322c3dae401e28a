//! `cargo sim diff`: where two runs diverge.

use std::fmt::Write as _;
use std::path::PathBuf;

use clap::Args;

use crate::host::{Job, Options, Testbed};
use crate::record::trace::{Focus, Line};
use crate::scenario::Script;

use super::Tool;
use super::input::generate_or_load;
use super::output::{DIFFERENT, print, print_error};

#[derive(Args)]
pub(crate) struct DiffArgs {
    /// One run: a seed, or a scenario file
    #[arg(value_name = "SEED|FILE")]
    one: PathBuf,
    /// The other run
    #[arg(value_name = "SEED|FILE")]
    other: PathBuf,
    /// How many lines to show before the first event that differs
    #[arg(long, value_name = "N", default_value = "5")]
    context: usize,
}

/// Shows the first event at which two runs diverge, and returns the exit code.
pub(crate) fn run(tool: &Tool, args: &DiffArgs) -> u8 {
    let (one, other) =
        match (generate_or_load(tool, &args.one), generate_or_load(tool, &args.other)) {
            (Ok(one), Ok(other)) => (one, other),
            (Err(code), _) | (_, Err(code)) => return code,
        };
    print_error(&format!("replaying {} and {}", one.name, other.name));
    let first = tool.testbed.run(&one, Job::Plain).trace;
    let second = tool.testbed.run(&other, Job::Plain).trace;
    if first.hash() == second.hash() {
        print(&format!("the same: hash {} over {} events\n", first.hash(), first.events()));
        return 0;
    }
    // The runs may diverge in events that are only counted or hashed, long before any shown line.
    let here = all(&tool.testbed, &one);
    let there = all(&tool.testbed, &other);
    let mut text = String::new();
    let parted = here.iter().zip(&there).take_while(|(here, there)| here == there).count();
    for line in &here[parted.saturating_sub(args.context)..parted] {
        let _ = writeln!(text, "  {line}");
    }
    let (here, there) = describe(here.get(parted), there.get(parted));
    let _ = writeln!(text, "- {here}\n+ {there}");
    let one = args.one.display();
    let other = args.other.display();
    let _ = writeln!(text, "- is {one}, + is {other}; they differ after {parted} equal lines");
    print(&text);
    DIFFERENT
}

/// Formats two differing lines with enough precision to show the difference.
fn describe(here: Option<&Line>, there: Option<&Line>) -> (String, String) {
    let words = |line: Option<&Line>, with_nanos: bool| match line {
        None => "no further event with text".to_owned(),
        Some(line) if with_nanos => format!("{line} [at {} ns]", line.at.as_nanos()),
        Some(line) => line.to_string(),
    };
    let equal = words(here, false) == words(there, false);
    (words(here, equal), words(there, equal))
}

/// Every event of a scenario.
fn all(testbed: &Testbed, scenario: &Script) -> Vec<Line> {
    let focus = Focus { all: true, ..Focus::default() };
    let options = Options { focus, ..Options::default() };
    testbed.run(scenario, Job::Trace(&options)).trace.lines().to_vec()
}

/// The first lines in which two traces differ.
pub(crate) fn first_difference<'a>(
    here: &'a [String],
    there: &'a [String],
) -> Option<(&'a str, &'a str)> {
    let parted = here.iter().zip(there).take_while(|(here, there)| here == there).count();
    let line = |lines: &'a [String]| lines.get(parted).map_or("nothing more", String::as_str);
    (here.len() > parted || there.len() > parted).then(|| (line(here), line(there)))
}

pub(crate) const DIFF_HELP: &str = "\
Examples:
  cargo sim diff 17 target/sim/failures/S2/seed-17/scenario.toml   does the seed still give the same run?
  cargo sim diff a.toml b.toml --context 20            the first effect of a changed scenario

Exit codes: 0 the same · 1 different · 2 bad input.";
