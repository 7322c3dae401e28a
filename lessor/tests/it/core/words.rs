//! The text of the fuzzer's steps and failures.

use std::fmt::Display;

use lessor::{Change, Checkpoint, Effect, Error, Instant, Item, LeaseId, Snapshot, Ticket, Ttl};
use lessor_spec::Expected;
use lessor_spec::words::changes;

/// Fails with `SUBJECT ACTUAL; expected EXPECTED` unless the two are equal.
#[track_caller]
pub(super) fn assert_same<T: PartialEq + Copy, D: Display>(
    subject: impl Display,
    actual: T,
    expected: T,
    words: impl Fn(T) -> D,
) {
    assert!(actual == expected, "{subject} {}; expected {}", words(actual), words(expected));
}

/// Fails with the parts in which two states differ.
#[track_caller]
pub(super) fn assert_state(owner: &str, actual: &Snapshot, expected: &Snapshot) {
    assert!(
        actual == expected,
        "{owner} has {}; expected {}",
        surplus(actual, expected),
        surplus(expected, actual)
    );
}

/// Lists all elements, because any of them may be the wrong one.
pub(super) fn list(all: impl IntoIterator<Item = impl Display>) -> String {
    let all = Vec::from_iter(all.into_iter().map(|it| it.to_string()));
    if all.is_empty() { "none".to_owned() } else { all.join(", ") }
}

/// Quotes each key, because one is empty.
pub(super) fn items<'a>(all: impl IntoIterator<Item = &'a Item>) -> String {
    list(all.into_iter().map(|item| format!("\"{item}\"")))
}

pub(super) fn timer(nanos: Option<u64>) -> String {
    nanos.map_or("no timer".to_owned(), |at| format!("a timer at {}", Instant::from_nanos(at)))
}

/// The leases and items of `state` that `other` lacks.
pub(super) fn surplus(state: &Snapshot, other: &Snapshot) -> String {
    let parts = |state: &Snapshot| {
        let items = state.items.iter().map(|(item, id)| format!("\"{item}\" of lease {id}"));
        Vec::from_iter(state.leases.iter().copied().map(lessor_spec::Row::describe).chain(items))
    };
    let own = parts(state);
    let other = parts(other);
    let surplus = Vec::from_iter(own.iter().filter(|part| !other.contains(part)));
    if !surplus.is_empty() {
        list(surplus)
    } else if other.iter().all(|part| own.contains(part)) {
        format!("the sequence {}", list(own))
    } else {
        "no such entry".to_owned()
    }
}

pub(super) fn effect(effect: &Effect) -> String {
    match effect {
        Effect::Write(write) => format!("writes \"{}\"", changes(&[Change::Write(write.clone())])),
        Effect::RangeDelete(delete) => {
            format!("deletes the items of lease {}: {}", delete.lease, items(&delete.items))
        }
        Effect::Expired(batch) => expiry(&batch.leases),
        Effect::Checkpoint(checkpoints) => format!("proposes checkpoint {}", list(checkpoints)),
        Effect::Host(command) => format!("emits the {command}"),
        Effect::Renewed { ticket, result } => answer(*ticket, *result),
    }
}

pub(super) fn effects(all: &[Effect]) -> String {
    let all = Vec::from_iter(all.iter().map(effect));
    if all.is_empty() { "has no effect".to_owned() } else { all.join(" and ") }
}

/// The result and the effects of a call, apart from its writes.
pub(super) fn outcome(outcome: &Expected) -> String {
    let Expected { result, answers, expired, proposals, of_host } = outcome;
    let proposal =
        |&(id, remaining)| effect(&Effect::Checkpoint(vec![Checkpoint { id, remaining }]));
    let mut parts = Vec::from_iter(result.err().map(|error| format!("fails with {error:?}")));
    parts.extend(answers.iter().map(|(ticket, result)| answer(*ticket, *result)));
    parts.extend((!expired.is_empty()).then(|| expiry(expired)));
    parts.extend(proposals.iter().map(proposal));
    parts.extend(of_host.iter().map(|command| effect(&Effect::Host(command.clone()))));
    if parts.is_empty() { "returns Ok and emits nothing".to_owned() } else { parts.join(" and ") }
}

fn answer(ticket: Ticket, result: Result<Ttl, Error>) -> String {
    match result {
        Ok(ttl) => format!("answers renew {ticket} with ttl {ttl}"),
        Err(error) => format!("answers renew {ticket} with {error:?}"),
    }
}

fn expiry(leases: &[LeaseId]) -> String {
    format!("expires {}", list(leases.iter().map(|id| format!("lease {id}"))))
}
