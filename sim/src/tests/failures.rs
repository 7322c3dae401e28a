//! The fingerprint and the findings of a failure, and the folding of a trace.

use std::time::Duration;

use lessor_spec::{Clause, Deviation};

use crate::campaign::bank::Figures;
use crate::campaign::fingerprint;
use crate::host::Testbed;
use crate::judge::{Finding, PropertyDef};
use crate::record::report::Report;
use crate::record::retries::{Attempt, fold_attempts};
use crate::record::trace::Line;
use crate::scenario::Script;

const AT: Duration = Duration::from_secs(1);

/// The report of a run whose only violation is a deviation from this clause.
fn deviating(clause: Clause) -> Report {
    let deviation = Deviation { clause, expected: "y".into(), came: "x".into(), lease: None };
    let violation = Finding::from(&deviation).at(AT);
    let clean = Script::from_toml("x", "schema = 11\nlog.name = 'local'\nduration = '2s'").unwrap();
    let report = Testbed::new().replay(&clean);
    Report { violations: vec![violation.clone()], deviation: Some(violation), ..report }
}

#[test]
fn each_clause_has_a_fingerprint() {
    let mut figures = Figures::default();
    figures.by.extend(Clause::ALL.map(|clause| (fingerprint(&deviating(clause)), 1)));
    assert_eq!(figures.by.len(), Clause::ALL.len());
    assert_eq!(fingerprint(&deviating(Clause::Answer)), "SPEC-response");
    figures.by.insert("SPEC".into(), 1);
    assert_eq!(figures.properties(), ["SPEC"].into());
}

#[test]
fn deviation_at_the_instant_of_a_violation_is_shown() {
    let shows = |report: &Report| report.findings().any(|it| it.starts_with("first deviation: "));
    let mut report = deviating(Clause::Answer);
    assert!(!shows(&report), "the deviation is the violation itself");
    report.violations[0] = Finding::new(PropertyDef::S2, String::new()).at(AT);
    assert!(shows(&report));
    report.violations[0].at -= Duration::from_nanos(1);
    assert!(!shows(&report));
}

/// Folds lines that are one second apart, and returns their text.
fn fold(lines: &[&str]) -> Vec<String> {
    let lines = (0..).map(Duration::from_secs).zip(lines);
    let lines: Vec<_> = lines
        .map(|(at, words)| Line { at, member: None, kind: "request", words: (*words).into() })
        .collect();
    let shown = fold_attempts(lines.iter().map(|line| {
        let (request, outcome) = line.words.rsplit_once(": ").unwrap_or_default();
        let attempt = Attempt {
            starts: Some(line.words.as_str()),
            ends: Some(request),
            request: Some(request),
            is_retryable: outcome == "not primary",
        };
        (line, attempt)
    }));
    shown.iter().map(|line| line.split_once("request ").unwrap().1.to_owned()).collect()
}

#[test]
fn repeats_are_folded() {
    assert_eq!(fold(&["x", "x", "x", "y", "x"]), ["x (3 times until 2.000)", "y", "x"]);
}

#[test]
fn retries_are_folded_until_a_result() {
    let sent = "a: get";
    let failed = "a: get: not primary";
    let done = "a: get: done";
    assert_eq!(
        fold(&[sent, failed, "b: put", sent, failed, sent, done, failed]),
        [sent, "a: get: not primary (2 times until 4.000)", "b: put", sent, done, failed]
    );
    let concurrent = fold(&[failed, sent, sent, failed, failed]);
    assert_eq!(concurrent, ["a: get: not primary (3 times until 4.000)"]);
    let far_apart = [failed, "x", "y", "z", failed];
    assert_eq!(fold(&far_apart), far_apart);
}
