//! The violations that a member's [`LogContract`] must report, in any state of the fuzzer.

use std::time::Duration;

use lessor::{Command, Entry, LogContract, LogIndex, MemberInput, Proposal, Role, Term};
use lessor_spec::harness::{FakeLog, Subject as _};

use super::bugs::Adapter;

/// Tries each violation on a copy of the checker. `delivered` is the last entry that the member has received.
pub(crate) fn assert_rejects_violations(adapter: &Adapter, delivered: LogIndex, log: &FakeLog) {
    let entry =
        |index, term, proposal| MemberInput::Committed(vec![Entry { index, term, proposal }]);
    let check = |what: &str, input: MemberInput, expected: Option<&str>| {
        let actual = adapter.contract.clone().check_input(&input).err().map(|it| it.rule());
        assert!(
            actual == expected,
            "for {what}, `LogContract` reports {}; expected {}",
            verdict(actual),
            verdict(expected)
        );
    };
    let next = delivered.next();
    check("an entry after a gap", entry(next.next(), log.term, None), Some("no-gaps"));
    check("the next entry", entry(next, log.term, None), None);

    if let Some(term) = adapter.member().term() {
        let command = Command::Checkpoint { checkpoints: Vec::new() };
        let foreign = Proposal { term, sequence: u64::MAX, command };
        check("a foreign proposal in its term", entry(next, term, Some(foreign)), Some("new-term"));
        if let Some(last) = adapter.last_proposal.clone().filter(|it| it.term == term) {
            check("a repeated proposal", entry(next, term, Some(last)), Some("in-order"));
        }
    } else if let Some(last) = &adapter.last_proposal
        && last.term > adapter.last_led
    {
        let resumed = Role::Leader { term: last.term, barrier: delivered };
        check("a resumed term", MemberInput::Role(resumed), Some("new-term"));
    }

    if let Some(barrier) = adapter.started_at.0.checked_sub(1).map(LogIndex) {
        let early = Role::Leader { term: Term(log.term.0 + 1), barrier };
        check("a barrier before the stored index", MemberInput::Role(early), Some("barrier"));
    }
    assert_checks_barrier(&adapter.contract, delivered, log.term);
    assert_resigns(adapter.contract.clone(), adapter);
}

/// A barrier below an older proposal is fatal if that proposal arrives after the role, and otherwise a warning.
fn assert_checks_barrier(contract: &LogContract, delivered: LogIndex, last_term: Term) {
    let proposal = |term| {
        let command = Command::Checkpoint { checkpoints: Vec::new() };
        Proposal { term, sequence: 1, command }
    };
    let entry = |index, term| {
        MemberInput::Committed(vec![Entry { index, term, proposal: Some(proposal(term)) }])
    };
    let older = delivered.next();
    let term = Term(last_term.0 + 2);
    for (barrier, is_role_first, expected) in [
        (older, true, (None, None)),
        (older, false, (None, None)),
        (delivered, true, (Some("barrier"), None)),
        (delivered, false, (None, Some("barrier"))),
    ] {
        let mut contract = contract.clone();
        let role = MemberInput::Role(Role::Leader { term, barrier });
        let mut inputs = [entry(older, Term(last_term.0 + 1)), role];
        inputs.rotate_left(is_role_first.into());
        inputs.iter().for_each(|input| contract.check_input(input).unwrap());
        contract.handle_proposal(&proposal(term));
        let error = contract.check_input(&entry(older.next(), term)).err().map(|it| it.rule());
        let warning = contract.poll_warning().map(|it| it.rule());
        assert_eq!((error, warning), expected, "the error and the warning after {inputs:?}");
    }
}

/// A member that has left the term that it leads resigns after a second, and reports a log that ignores that.
fn assert_resigns(mut contract: LogContract, adapter: &Adapter) {
    let member = adapter.member();
    let has_left = adapter.leads_in_log && member.term().is_none() && !member.is_stopped();
    let Some(due) = contract.poll_timeout() else {
        return assert!(
            !has_left,
            "`LogContract` has no timer; expected one, to resign a left term"
        );
    };
    assert!(has_left, "`LogContract` wants to resign at {due}; expected no timer");
    let ignored = due.saturating_add(Duration::from_secs(5));
    for (now, expected) in [(due, Some(None)), (due, None), (ignored, Some(Some("resign")))] {
        let actual = contract.poll_resign(now).map(|result| result.err().map(|it| it.rule()));
        let words = |polled| match polled {
            None => "nothing".to_owned(),
            Some(None) => "a resignation".to_owned(),
            Some(rule) => verdict(rule),
        };
        assert!(
            actual == expected,
            "with a timer at {due}, `poll_resign` returns {} at {now}; expected {}",
            words(actual),
            words(expected)
        );
    }
}

fn verdict(rule: Option<&str>) -> String {
    rule.map_or("no violation".to_owned(), |rule| format!("a violation of `{rule}`"))
}
