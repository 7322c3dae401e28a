//! Formats responses, changes and outputs. Requests and commands implement `Display` themselves.

use std::fmt::{self, Display};

use lessor::{
    Change, Error, Item, LeaseId, Output, Proposal, RequestError, Response, Snapshot, Write,
};

/// Formats a member's output.
#[must_use]
pub fn output(output: &Output) -> impl Display {
    fmt::from_fn(move |f| match output {
        Output::Propose(of) => write!(f, "proposes {}", proposal(of)),
        Output::Confirm(confirmation) => {
            write!(f, "sends ReadIndex {}", confirmation.0)
        }
        Output::Campaign => f.write_str("campaigns"),
        Output::Resign => f.write_str("resigns"),
        Output::Commit(transaction) => {
            write!(f, "commits {} {}", transaction.applied, changes(&transaction.changes))
        }
        Output::Waits(ticket) => write!(f, "request {} waits for a revoke", ticket.0),
        Output::Answer { ticket, answer: of } => {
            write!(f, "responds to request {}: {}", ticket.0, answer(of))
        }
        Output::Expired(batch) => write!(f, "expired: {}", ids_in_words(&batch.leases)),
    })
}

/// Formats a response.
#[must_use]
pub fn answer(answer: &Result<Response, RequestError>) -> String {
    match answer {
        Ok(Response::Granted { id, ttl, index }) => {
            format!("granted lease {id}, ttl {ttl}, at {index}")
        }
        Ok(Response::Applied { index }) => format!("done at {index}"),
        Ok(Response::Host { index, reply }) => {
            format!("done at {index}, with a reply of {} bytes", reply.len())
        }
        Ok(Response::Renewed { ttl }) => format!("renewed, ttl {ttl}"),
        Ok(Response::Done) => "done".to_owned(),
        Ok(Response::Lookup(None)) => "no such lease".to_owned(),
        Ok(Response::Lookup(Some(status))) => {
            let left = status.remaining.as_millis();
            format!("{} of {} left, {}", millis(left), status.record.ttl, keys(&status.items))
        }
        Ok(Response::TimeToLive(None) | Response::Items(None)) => "no such lease".to_owned(),
        Ok(Response::TimeToLive(Some(found))) => {
            let left = millis(found.remaining.as_millis());
            let ttl = found.record.ttl;
            let items = found.items;
            format!("{left} of {ttl} left, {items} items")
        }
        Ok(Response::Items(Some(items))) => keys(items).to_string(),
        Ok(Response::Leases(leases)) => {
            let ids: Vec<LeaseId> = leases.iter().map(|lease| lease.record.id).collect();
            ids_in_words(&ids).to_string()
        }
        Ok(Response::LeaseOf(None)) => "no lease".to_owned(),
        Ok(Response::LeaseOf(Some(id))) => format!("lease {id}"),
        Err(RequestError::Refused(error)) => rejection(*error),
        Err(RequestError::NotPrimary { leader: Some(leader) }) => {
            format!("not primary, member {leader} leads")
        }
        Err(RequestError::NotPrimary { leader: None }) => "not primary".to_owned(),
        Err(RequestError::Unknown) => "unknown".to_owned(),
        Err(RequestError::Stopped) => "stopped".to_owned(),
        Err(error) => error.to_string(),
    }
}

fn rejection(error: Error) -> String {
    let text = match error {
        Error::ItemHeld(holder) => return format!("held by lease {holder}"),
        Error::NotPrimary => "not primary",
        Error::LeaseNotFound => "not found",
        Error::LeaseExists => "exists",
        Error::TtlTooLarge => "ttl too large",
        Error::EmptyItem => "empty item",
        _ => return error.to_string(),
    };
    text.to_owned()
}

/// Formats a proposal.
#[must_use]
pub fn proposal(proposal: &Proposal) -> impl Display {
    fmt::from_fn(move |f| {
        let Proposal { term, sequence, command: of } = proposal;
        write!(f, "{sequence} of term {term}: {of}")
    })
}

/// Formats the changes of a transaction.
#[must_use]
pub fn changes(changes: &[Change]) -> impl Display {
    fmt::from_fn(move |f| {
        if changes.is_empty() {
            return f.write_str("no changes");
        }
        for (position, change) in changes.iter().take(SHOWN).enumerate() {
            f.write_str(if position == 0 { "" } else { ", " })?;
            match change {
                Change::Write(Write::PutLease(record)) => write!(f, "put lease {}", record.id)?,
                Change::Write(Write::DeleteLease(id)) => write!(f, "delete lease {id}")?,
                Change::Write(Write::PutItem(item, id)) => write!(f, "put {item} of lease {id}")?,
                Change::Write(Write::DeleteItem(item)) => write!(f, "remove {item}")?,
                Change::RangeDelete(delete) => write!(f, "delete {}", keys(&delete.items))?,
                Change::Host(index, command) => write!(f, "{command} at {index}")?,
                Change::HostState(state) => write!(f, "{} bytes of host state", state.len())?,
            }
        }
        and_more(f, changes.len())
    })
}

/// Formats the first [`SHOWN`] lease IDs.
#[must_use]
pub fn ids_in_words(ids: &[LeaseId]) -> impl Display {
    list(ids, "no leases")
}

/// Formats the keys of the first [`SHOWN`] items.
#[must_use]
pub fn keys(items: &[Item]) -> impl Display {
    list(items, "no items")
}

/// Formats milliseconds as seconds, with three decimals if needed.
#[must_use]
pub fn millis(millis: u128) -> String {
    if millis.is_multiple_of(1_000) {
        format!("{}s", millis / 1_000)
    } else {
        format!("{}.{:03}s", millis / 1_000, millis % 1_000)
    }
}

/// Formats the first [`SHOWN`] elements, or `nothing` if there are none.
#[must_use]
pub fn list<T: Display>(elements: &[T], nothing: &'static str) -> impl Display {
    fmt::from_fn(move |f| {
        if elements.is_empty() {
            return f.write_str(nothing);
        }
        for (position, element) in elements.iter().take(SHOWN).enumerate() {
            let comma = if position == 0 { "" } else { ", " };
            write!(f, "{comma}{element}")?;
        }
        and_more(f, elements.len())
    })
}

/// Appends the total if the list was truncated.
fn and_more(f: &mut fmt::Formatter<'_>, count: usize) -> fmt::Result {
    if count > SHOWN { write!(f, ", … {count} in all") } else { Ok(()) }
}

/// Formats the size of a state.
pub(crate) fn count(state: &Snapshot) -> impl Display {
    format!("{} leases and {} items", state.leases.len(), state.items.len())
}

/// The number of elements after which a list is truncated.
pub const SHOWN: usize = 6;
