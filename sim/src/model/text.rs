//! Formats inputs and times for traces, and finds the leases that a value refers to. The
//! specification formats outputs; requests and commands implement `Display`.
#![expect(clippy::wildcard_enum_match_arm, reason = "few kinds matter here")]

use std::collections::BTreeSet;
use std::fmt::{self, Display};
use std::time::Duration;

use lessor::epoch::{self, Description};
use lessor::{
    Change, Command, Error, LeaseId, MemberInput, Output, Proposal, Request, RequestError,
    Response, Role, Write,
};
pub(crate) use lessor_spec::words::{SHOWN, answer, changes, ids_in_words, keys, list, output};

/// Formats a command. An entry of an `EpochLessor` is shown by what it does.
pub(crate) fn command(command: &Command) -> impl Display {
    fmt::from_fn(move |f| match epoch_entry(command) {
        Some(entry) => entry.fmt(f),
        None => command.fmt(f),
    })
}

pub(crate) fn proposal(proposal: &Proposal) -> String {
    format!("{} of term {}: {}", proposal.sequence, proposal.term, command(&proposal.command))
}

/// The entry of an `EpochLessor` that a command carries as its whole payload.
pub(crate) fn epoch_entry(command: &Command) -> Option<Description> {
    let Command::Host(command) = command else { return None };
    epoch::describe(&command.payload)
        .ok()
        .filter(|_| command.lease.is_none() && command.items.is_empty())
}

/// Formats a member's input.
pub(crate) fn input(input: &MemberInput) -> impl Display {
    fmt::from_fn(move |f| match input {
        MemberInput::Request { ticket, request } => write!(f, "request {}: {request}", ticket.0),
        MemberInput::Committed(entries) => write!(f, "committed entries: {}", entries.len()),
        MemberInput::Role(Role::Leader { term, barrier }) => {
            write!(f, "leads term {term}, after log entry {barrier}")
        }
        MemberInput::Role(Role::Follower { leader: Some(leader) }) => {
            write!(f, "follows member {leader}")
        }
        MemberInput::Role(Role::Follower { leader: None }) => f.write_str("has no leader"),
        MemberInput::GoOn => f.write_str("resumes applying"),
        MemberInput::Confirmed { confirmation, committed: Some(index) } => {
            write!(f, "leadership confirmed at commit index {index} (ReadIndex {})", confirmation.0)
        }
        MemberInput::Confirmed { confirmation, committed: None } => {
            write!(f, "leadership not confirmed (ReadIndex {})", confirmation.0)
        }
        MemberInput::Installed(state) => {
            write!(f, "receives a snapshot at {}", state.applied)
        }
        MemberInput::Persisted(index) => write!(f, "durable up to {index}"),
        MemberInput::Forget(ticket) => write!(f, "request {} cancelled", ticket.0),
        MemberInput::HoldExpired(true) => f.write_str("subscriber backpressure starts"),
        MemberInput::HoldExpired(false) => f.write_str("subscriber backpressure ends"),
        MemberInput::Timeout => f.write_str("its timer fires"),
        MemberInput::Stop => f.write_str("stop requested"),
    })
}

/// The lease that a request names, if any.
pub(crate) fn leases_of_request(request: &Request) -> BTreeSet<LeaseId> {
    request.lease().into_iter().collect()
}

/// The lease that a response names, if it names exactly one.
pub(crate) fn lease_of_answer(answer: &Result<Response, RequestError>) -> Option<LeaseId> {
    match answer {
        Ok(Response::Granted { id, .. } | Response::LeaseOf(Some(id)))
        | Err(RequestError::Refused(Error::ItemHeld(id))) => Some(*id),
        _ => None,
    }
}

/// The leases that a command names.
pub(crate) fn leases_of_command(command: &Command) -> BTreeSet<LeaseId> {
    match command {
        Command::Grant { id, .. }
        | Command::Revoke { id }
        | Command::Attach { id, .. }
        | Command::Detach { id, .. }
        | Command::Claim { id, .. } => BTreeSet::from([*id]),
        Command::Host(host) => host
            .lease
            .into_iter()
            .chain(epoch_entry(command).iter().flat_map(Description::leases))
            .collect(),
        Command::Checkpoint { checkpoints } => {
            checkpoints.iter().map(|checkpoint| checkpoint.id).collect()
        }
    }
}

/// The lease that a change names, if any.
pub(crate) fn lease_of_change(change: &Change) -> Option<LeaseId> {
    match change {
        Change::Write(Write::PutLease(record)) => Some(record.id),
        Change::Write(Write::DeleteLease(id) | Write::PutItem(_, id)) => Some(*id),
        Change::Write(Write::DeleteItem(_)) => None,
        Change::RangeDelete(delete) => Some(delete.lease),
        Change::Host(_, command) => command.lease,
        Change::HostState(_) => None,
    }
}

/// The leases that an input names.
pub(crate) fn leases_of_input(input: &MemberInput) -> BTreeSet<LeaseId> {
    match input {
        MemberInput::Request { request, .. } => leases_of_request(request),
        MemberInput::Committed(entries) => {
            let proposals = entries.iter().filter_map(|entry| entry.proposal.as_ref());
            proposals.flat_map(|proposal| leases_of_command(&proposal.command)).collect()
        }
        _ => BTreeSet::new(),
    }
}

/// The leases that an output names.
pub(crate) fn leases_of_output(output: &Output) -> BTreeSet<LeaseId> {
    match output {
        Output::Propose(proposal) => leases_of_command(&proposal.command),
        Output::Commit(transaction) => {
            transaction.changes.iter().filter_map(lease_of_change).collect()
        }
        Output::Expired(batch) => batch.leases.iter().copied().collect(),
        Output::Answer { answer: Ok(Response::Granted { id, .. }), .. } => BTreeSet::from([*id]),
        _ => BTreeSet::new(),
    }
}

pub(crate) fn name_of_command(command: &Command) -> &'static str {
    match command {
        Command::Grant { .. } => "grant",
        Command::Revoke { .. } => "revoke",
        Command::Attach { .. } => "attach",
        Command::Detach { .. } => "detach",
        Command::Claim { .. } => "claim",
        Command::Checkpoint { .. } => "checkpoint",
        Command::Host(_) => "host",
    }
}

/// The name of a request, as in a scenario step where there is one.
pub(crate) fn name_of_request(request: &Request) -> &'static str {
    match request {
        Request::Grant { .. } => "grant",
        Request::GrantOnce { .. } => "grant-once",
        Request::Revoke { .. } => "revoke",
        Request::Renew { .. } => "renew",
        Request::Attach { .. } => "attach",
        Request::Detach { .. } => "detach",
        Request::Claim { .. } => "claim",
        Request::Lookup { .. } => "lookup",
        Request::TimeToLive { .. } => "time-to-live",
        Request::Items { .. } => "items",
        Request::Leases { .. } => "leases",
        Request::LeaseOf { .. } => "lease-of",
        Request::Promote => "promote",
        Request::Demote => "demote",
        Request::Host(_) => "host",
    }
}

/// The label for a count of such commands.
pub(crate) fn label(command: &Command) -> &'static str {
    match command {
        Command::Grant { .. } => "granted",
        Command::Revoke { .. } => "revoked",
        Command::Attach { .. } => "attached",
        Command::Detach { .. } => "detached",
        Command::Claim { .. } => "claimed",
        Command::Checkpoint { .. } => "checkpointed",
        Command::Host(_) => "executed by the host",
    }
}

/// Formats a virtual time as in a trace.
pub(crate) fn moment(at: Duration) -> String {
    format!("{}.{:03}", at.as_secs(), at.subsec_millis())
}

/// Formats a duration as in a scenario, to the millisecond.
pub(crate) fn span(span: Duration) -> String {
    lessor_spec::words::millis(span.as_millis())
}

/// A number with a singular or plural noun.
pub(crate) fn count(number: usize, one: &str, many: &str) -> String {
    format!("{number} {}", if number == 1 { one } else { many })
}

pub(crate) fn leases(number: usize) -> String {
    count(number, "lease", "leases")
}
