//! The text of the fuzzer's steps and failures.

use lessor::driver::{LogCall, LogEvent};
use lessor::{Confirmation, Entry, MemberId, Role, StateAt};

use super::engine::{ReportedRole, Round};

pub(super) fn call(call: &LogCall) -> String {
    match call {
        LogCall::Propose(it) => format!("proposal {} of term {}", it.sequence, it.term),
        LogCall::Confirm(Confirmation(number)) => format!("ReadIndex {number}"),
        LogCall::Campaign | LogCall::Resign | _ => format!("the call {call:?}"),
    }
}

pub(super) fn event(event: &LogEvent) -> String {
    match event {
        LogEvent::Committed(entries) if entries.is_empty() => "no entries".to_owned(),
        LogEvent::Committed(entries) => Vec::from_iter(entries.iter().map(entry)).join(", "),
        LogEvent::Role(new) => format!("the role of {}", role(*new)),
        LogEvent::Confirmed { confirmation, committed: None } => round((*confirmation, None)),
        LogEvent::Confirmed { confirmation, committed: Some(index) } => {
            format!("index {index} for ReadIndex {}", confirmation.0)
        }
        LogEvent::Installed(state) => snapshot(state),
        LogEvent::StateWanted => "a request for a snapshot".to_owned(),
    }
}

pub(super) fn role(role: Role) -> String {
    match role {
        Role::Leader { term, barrier } => {
            format!("the leader of term {term} with barrier {barrier}")
        }
        Role::Follower { leader: id } => format!("a follower of {}", leader(id)),
    }
}

pub(super) fn reported(role: ReportedRole) -> String {
    match role {
        ReportedRole::Leads(term) => format!("it leads term {term}"),
        ReportedRole::Follows(id) => format!("it follows {}", leader(id)),
    }
}

pub(super) fn round((Confirmation(number), result): Round) -> String {
    match result {
        Some((term, index)) => format!("index {index} for ReadIndex {number}, in term {term}"),
        None => format!("the failure of ReadIndex {number}"),
    }
}

pub(super) fn snapshot(state: &StateAt) -> String {
    format!("a snapshot at {} with {} bytes of host state", state.applied, state.host.len())
}

fn entry(Entry { index, term, proposal }: &Entry) -> String {
    let proposal = proposal.as_ref().map(|it| format!(" with proposal {}", it.sequence));
    format!("entry {index} of term {term}{}", proposal.unwrap_or_default())
}

fn leader(id: Option<MemberId>) -> String {
    id.map_or("an unknown leader".to_owned(), |id| format!("member {id}"))
}
