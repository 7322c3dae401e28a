//! The violations that a member's [`LogContract`] must report, in any state of the fuzzer.

use std::time::Duration;

use lessor::{Command, Entry, LogContract, LogIndex, MemberInput, Proposal, Role, Term};
use lessor_spec::harness::{FakeLog, Subject as _};

use super::bugs::Adapter;

/// Tries each violation on a copy of the checker. `delivered` is the last entry that the member has received.
pub(crate) fn assert_rejects_violations(adapter: &Adapter, delivered: LogIndex, log: &FakeLog) {
    let entry =
        |index, term, proposal| MemberInput::Committed(vec![Entry { index, term, proposal }]);
    let rule =
        |input: &MemberInput| adapter.contract.clone().check_input(input).err().map(|it| it.rule());
    assert_eq!(rule(&entry(delivered.next().next(), log.term, None)), Some("no-gaps"));
    assert_eq!(rule(&entry(delivered.next(), log.term, None)), None);

    if let Some(term) = adapter.member().term() {
        let command = Command::Checkpoint { checkpoints: Vec::new() };
        let foreign = Proposal { term, sequence: u64::MAX, command };
        assert_eq!(rule(&entry(delivered.next(), term, Some(foreign))), Some("new-term"));
        if let Some(last) = adapter.last_proposal.clone().filter(|it| it.term == term) {
            assert_eq!(rule(&entry(delivered.next(), term, Some(last))), Some("in-order"));
        }
    } else if let Some(last) = &adapter.last_proposal
        && last.term > adapter.last_led
    {
        let resumed = Role::Leader { term: last.term, barrier: delivered };
        assert_eq!(rule(&MemberInput::Role(resumed)), Some("new-term"));
    }

    if let Some(barrier) = adapter.started_at.0.checked_sub(1).map(LogIndex) {
        let early = Role::Leader { term: Term(log.term.0 + 1), barrier };
        assert_eq!(rule(&MemberInput::Role(early)), Some("barrier"));
    }
    assert_resigns(adapter.contract.clone(), adapter);
}

/// A member that has left the term that it leads resigns after a second, and reports a log that ignores that.
fn assert_resigns(mut contract: LogContract, adapter: &Adapter) {
    let member = adapter.member();
    let has_left = adapter.leads_in_log && member.term().is_none() && !member.is_stopped();
    assert_eq!(contract.poll_timeout().is_some(), has_left, "a resignation is due");
    let Some(due) = contract.poll_timeout() else { return };
    assert_eq!(contract.poll_resign(due), Some(Ok(())));
    assert_eq!(contract.poll_resign(due), None);
    let ignored = contract.poll_resign(due.saturating_add(Duration::from_secs(5)));
    assert_eq!(ignored.and_then(Result::err).map(|it| it.rule()), Some("resign"));
}
