//! The text and fingerprint of a failure, and the folding of a trace.

use std::time::Duration;

use lessor_sim::campaign::bank::Figures;
use lessor_sim::campaign::seeds::fingerprint;
use lessor_sim::record::trace::{Line, folded};
use lessor_spec::{Clause, Deviation};

use crate::events::with_lies;

#[test]
fn each_clause_has_a_fingerprint() {
    let (mut report, mut figures) = (with_lies("8s"), Figures::default());
    for clause in Clause::ALL {
        let deviation = Deviation { clause, expected: "y".into(), came: "x".into(), lease: None };
        report.violations[0].what = deviation.to_string();
        figures.by.insert(fingerprint(&report), 1);
    }
    assert_eq!(figures.by.len(), Clause::ALL.len());
    figures.by.insert("SPEC".into(), 1);
    assert_eq!(figures.properties(), ["SPEC"].into());
}

#[test]
fn deviation_leads_with_what_happened() {
    let report = with_lies("8s");
    let text = report.violations[0].to_string();
    assert!(text.starts_with("request ") && text.contains("got the response \"renewed"), "{text}");
    assert!(text.ends_with(&format!("on member 1: {}", Clause::Answer.says())), "{text}");
    assert_eq!(fingerprint(&report), "SPEC-response");
}

/// Folds lines that are one second apart, and returns their text.
fn fold(lines: &[&str]) -> Vec<String> {
    let lines = (0..).map(Duration::from_secs).zip(lines);
    let lines: Vec<_> = lines
        .map(|(at, words)| Line { at, member: None, kind: "request", words: (*words).into() })
        .collect();
    let shown = folded(&lines.iter().collect::<Vec<_>>());
    shown.iter().map(|line| line.split_once("request ").unwrap().1.to_owned()).collect()
}

#[test]
fn repeats_are_folded() {
    assert_eq!(fold(&["x", "x", "x", "y", "x"]), ["x (3 times until 2.000)", "y", "x"]);
}

#[test]
fn retries_are_folded_until_a_result() {
    let (sent, failed, done) = ("a: get", "a: get: not primary", "a: get: done");
    assert_eq!(
        fold(&[sent, failed, "b: put", sent, failed, sent, done, failed]),
        [sent, "a: get: not primary (2 times until 4.000)", "b: put", sent, done, failed]
    );
    let far_apart = [failed, "x", "y", "z", failed];
    assert_eq!(fold(&far_apart), far_apart);
}
