//! Property tests of scenario files: they round-trip, and any input either parses or gives a one-line error with a line
//! number.
//!
//! As in `lessor`, each property runs against the real implementation and against broken ones, with fixed seeds.

use std::fs;
use std::path::Path;

use crate::scenario::{ScenarioError, Script};
use crate::tests::generate;
use quickcheck::{Arbitrary, Gen};
use test_support::properties::{Outcome, assert_refuted, ensure, holds};

use self::edited::{Bytes, Edited};

mod edited;

#[test]
fn generated_scenario_round_trips() {
    holds(GENERATED, |seed| round_trip(Script::to_toml, seed));
}

#[test]
fn mutated_file_parses_or_names_line() {
    holds(EDITS, |edited| edit(parse, Script::to_toml, edited));
}

#[test]
fn random_bytes_error_names_line() {
    holds(FILES, |bytes| load(Script::from_file, bytes));
}

#[test]
fn canary_lossy_writer_and_vague_parser() {
    let another = "was read as another";
    assert_refuted(GENERATED, another, |seed| round_trip(without_story, seed));
    assert_refuted(GENERATED, another, |seed| round_trip(without_drifts, seed));
    assert_refuted(GENERATED, another, |seed| round_trip(in_whole_seconds, seed));

    assert_refuted(EDITS, another, |edited| edit(parse, without_story, edited));
    assert_refuted(EDITS, another, |edited| edit(parse, without_answers, edited));
    assert_refuted(EDITS, "no line of it", |edited| edit(counting_from_0, Script::to_toml, edited));
    assert_refuted(EDITS, "more than one line", |edited| {
        edit(quoting_the_file, Script::to_toml, edited)
    });

    assert_refuted(FILES, "it is text", |bytes| load(as_text, bytes));
    assert_refuted(FILES, "no line of it", |bytes| load(without_a_line, bytes));
}

// Properties

type Read = fn(&str) -> Result<Script, ScenarioError>;
type Write = fn(&Script) -> String;

/// A generator seed. It is not shrunk, since a smaller seed gives no smaller scenario.
#[derive(Clone, Debug)]
struct Seed(u64);

impl Arbitrary for Seed {
    fn arbitrary(g: &mut Gen) -> Self {
        Self(u64::arbitrary(g))
    }
}

fn round_trip(write: Write, Seed(seed): &Seed) -> Outcome {
    survives(write, &generate(*seed))
}

fn survives(write: Write, scenario: &Script) -> Outcome {
    let text = write(scenario);
    let again = Script::from_toml(format!("{}.toml", scenario.name), &text);
    let again = again.map_err(|error| format!("what was written is refused, {error}: {text}"))?;
    ensure(again == *scenario, || format!("{scenario:?} was read as another: {again:?}"))?;
    ensure(write(&again) == text, || format!("it is written in two ways: {text}"))
}

fn edit(read: Read, write: Write, edited: &Edited) -> Outcome {
    let text = edited.text();
    match read(&text) {
        Ok(scenario) => survives(write, &scenario),
        Err(error) => names_a_line(&error, text.as_bytes()),
    }
}

fn load(load: fn(&Path) -> Result<Script, ScenarioError>, bytes: &Bytes) -> Outcome {
    let bytes = bytes.bytes();
    let directory = tempfile::tempdir().expect("a temporary directory");
    let path = directory.path().join("x.toml");
    fs::write(&path, &bytes).expect("the directory is writable");
    load(&path).map_or_else(|error| names_a_line(&error, &bytes), |_| Ok(()))
}

fn names_a_line(error: &ScenarioError, bytes: &[u8]) -> Outcome {
    let line = match error {
        ScenarioError::Invalid { line, .. } | ScenarioError::OtherSchema { line, .. } => *line,
        ScenarioError::Io { .. }
        | ScenarioError::NoFile { .. }
        | ScenarioError::TooLarge { .. } => 0,
    };
    let lines = 1 + bytes.iter().filter(|byte| **byte == b'\n').count();
    ensure((1..=lines).contains(&line), || format!("line {line} is no line of it: {error}"))?;
    ensure(error.to_string().lines().count() == 1, || format!("more than one line: {error}"))
}

fn parse(text: &str) -> Result<Script, ScenarioError> {
    Script::from_toml("x.toml", text)
}

// Broken implementations

fn without_story(scenario: &Script) -> String {
    Script { story: String::new(), ..scenario.clone() }.to_toml()
}

fn without_drifts(scenario: &Script) -> String {
    scenario.to_toml().lines().filter(|line| !line.starts_with("drift_ppm")).map(line).collect()
}

fn without_answers(scenario: &Script) -> String {
    scenario.to_toml().replace(", answer = \"ok\"", "")
}

fn in_whole_seconds(scenario: &Script) -> String {
    scenario.to_toml().replace(".5s\"", "s\"")
}

fn line(text: &str) -> String {
    format!("{text}\n")
}

fn counting_from_0(text: &str) -> Result<Script, ScenarioError> {
    parse(text).map_err(|error| match error {
        ScenarioError::Invalid { path, line, message } => {
            ScenarioError::Invalid { path, line: line - 1, message }
        }
        other @ (ScenarioError::OtherSchema { .. }
        | ScenarioError::Io { .. }
        | ScenarioError::NoFile { .. }
        | ScenarioError::TooLarge { .. }) => other,
    })
}

fn quoting_the_file(text: &str) -> Result<Script, ScenarioError> {
    parse(text).map_err(|error| match error {
        ScenarioError::Invalid { path, line, message } => {
            ScenarioError::Invalid { path, line, message: format!("{message}:\n{text}") }
        }
        other @ (ScenarioError::OtherSchema { .. }
        | ScenarioError::Io { .. }
        | ScenarioError::NoFile { .. }
        | ScenarioError::TooLarge { .. }) => other,
    })
}

fn as_text(path: &Path) -> Result<Script, ScenarioError> {
    parse(std::str::from_utf8(&fs::read(path).expect("it exists")).expect("it is text"))
}

fn without_a_line(path: &Path) -> Result<Script, ScenarioError> {
    let read = fs::read_to_string(path);
    let text = read.map_err(|error| ScenarioError::Io { path: path.to_path_buf(), error })?;
    parse(&text)
}

/// Generated scenarios are slower to check, and unit tests cover the first seeds.
const GENERATED: usize = 300;
const EDITS: usize = 6_000;
const FILES: usize = 1_000;
