//! The text and fingerprint of a failure, and the folding of a trace.

use std::time::Duration;

use lessor::{
    Checkpoint, Command, Config, Instant, LeaseId, LeaseRecord, LogIndex, Member, MemberInput,
    Output, Proposal, Role, StateAt, Term, Ttl,
};
use lessor_sim::campaign::bank::Figures;
use lessor_sim::campaign::seeds::fingerprint;
use lessor_sim::judge::Property;
use lessor_sim::record::report::Report;
use lessor_sim::record::trace::{Line, folded};
use lessor_spec::{Clause, Deviation, Specification};

use crate::events::with_lies;

#[test]
fn each_clause_has_a_fingerprint() {
    let mut report = with_lies("8s");
    let mut figures = Figures::default();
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

#[test]
fn deviation_at_the_instant_of_a_violation_is_shown() {
    let shows = |report: &Report| report.findings().any(|it| it.starts_with("first deviation: "));
    let mut report = with_lies("8s");
    assert!(!shows(&report), "the deviation is the violation itself");
    report.violations[0].property = Property::S2;
    assert!(shows(&report));
    report.violations[0].at -= Duration::from_nanos(1);
    assert!(!shows(&report));
}

#[test]
fn undue_checkpoint_breaks_the_clause_of_proposals() {
    let (mut specification, member) = leader_of_one_lease();
    let checkpoints = vec![Checkpoint { id: LEASE, remaining: Some(Ttl::from_secs(4)) }];
    let command = Command::Checkpoint { checkpoints };
    let undue = Output::Propose(Proposal { term: Term(1), sequence: 1, command });
    let outputs = member.outputs().chain([&undue]);
    let deviation = specification.seen(&member, outputs, member.poll_timeout()).unwrap_err();
    assert_eq!((deviation.clause, deviation.lease), (Clause::Proposal, Some(LEASE)), "{deviation}");
}

const LEASE: LeaseId = LeaseId::new(7).unwrap();

/// A member that has just been elected, and its specification, which has yet to see the outputs.
fn leader_of_one_lease() -> (Specification, Member) {
    let config = Config::default();
    let mut state = StateAt::default();
    state.snapshot.leases.push(LeaseRecord { id: LEASE, ttl: Ttl::from_secs(5), remaining: None });
    let mut specification = Specification::new(&config, &state);
    let mut member = Member::new(&config, &state).unwrap();
    let leads = MemberInput::Role(Role::Leader { term: Term(1), barrier: LogIndex(0) });
    specification.input(Instant::ZERO, &leads);
    member.handle_input(Instant::ZERO, leads).unwrap();
    (specification, member)
}

#[test]
fn missing_timer_names_its_work() {
    let (mut specification, member) = leader_of_one_lease();
    let deviation = specification.seen(&member, member.outputs(), None).unwrap_err();
    assert_eq!((&*deviation.came, deviation.lease), ("the member set no timer", Some(LEASE)));
    assert!(deviation.expected.ends_with("from now, for the expiry of lease 7"), "{deviation}");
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
