//! The text of a deviation from the specification.

use lessor::{
    Checkpoint, Command, Config, Instant, LeaseId, LeaseRecord, LogIndex, Member, MemberInput,
    Output, Proposal, Role, StateAt, Term, Ttl,
};
use lessor_spec::{Clause, Specification};

use crate::events::with_lies;

#[test]
fn deviation_leads_with_what_happened() {
    let report = with_lies("8s");
    let text = report.violations[0].to_string();
    assert!(text.starts_with("request ") && text.contains("got the response \"renewed"), "{text}");
    assert!(text.ends_with(&format!("on member 1: {}", Clause::Answer.says())), "{text}");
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
