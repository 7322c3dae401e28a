//! Arbitrary text as a scenario. It must round-trip, or be rejected with a one-line error that gives file and line.

use std::borrow::Cow;

use lessor_sim::scenario::{ScenarioError, Script};

use crate::Canary;

/// Parses the bytes as text; invalid UTF-8 is replaced.
pub fn run(bytes: &[u8], canary: Canary) {
    let text = String::from_utf8_lossy(bytes);
    match Script::from_toml(LABEL, &text) {
        Ok(scenario) => check_round_trip(&scenario, canary),
        Err(error) => check_error(&error, &text, canary),
    }
}

fn check_round_trip(scenario: &Script, canary: Canary) {
    let written = scenario.to_toml();
    let mut shown = Cow::from(&*written);
    if canary == Canary::LostLine {
        let end = written.trim_end().rfind('\n').unwrap_or(0);
        shown = Cow::from(&written[..end]);
    }
    let again = Script::from_toml(LABEL, &shown)
        .unwrap_or_else(|error| panic!("the written scenario is rejected: {error}\n{shown}"));
    assert!(again == *scenario, "the scenario changed:\n{shown}\n{scenario:?}\n{again:?}");
    assert_eq!(again.to_toml(), written, "the second serialisation differs");
}

fn check_error(error: &ScenarioError, text: &str, canary: Canary) {
    let mut shown = error.to_string();
    if canary == Canary::MultilineError {
        shown.push_str("\nand more");
    }
    assert_eq!(shown.lines().count(), 1, "the error is not one line: {shown:?}");
    let breaks = text.bytes().filter(|byte| *byte == b'\n').count();
    let last = if canary == Canary::WrongLine { 0 } else { breaks + 1 };
    let (line, message) = shown
        .strip_prefix(LABEL)
        .and_then(|rest| rest.strip_prefix(':'))
        .and_then(|rest| rest.split_once(": "))
        .unwrap_or_else(|| panic!("the error has no location: {shown}"));
    let line: usize = line.parse().unwrap_or_else(|_| panic!("the error has no line: {shown}"));
    assert!((1..=last).contains(&line), "there is no line {line}: {shown}");
    assert!(!message.trim().is_empty() && !message.ends_with('.'), "malformed message: {shown}");
}

const LABEL: &str = "fuzz.toml";
