//! The committed log and its state at each index: the reference for every member, store and response.

use std::num::NonZeroU32;
use std::ops::Range;
use std::time::Duration;

use lessor::{
    Command, Entry, Error, HostCommand, Input, Item, LeaseId, LogIndex, Proposal, Request,
    RequestError, RequestId, Response, Snapshot, Term,
};
use lessor_spec::Core;

#[derive(Clone, Debug)]
pub(crate) struct History {
    /// Starts at index 1.
    entries: Vec<Entry>,
    /// The result of each applied entry.
    results: Vec<Option<Result<(), Error>>>,
    /// The state at each index, and the fold that produces it.
    states: Vec<Snapshot>,
    fold: Core,
}

impl History {
    pub(crate) fn new() -> Self {
        let states = vec![Snapshot::default()];
        // Replicated state does not depend on these settings.
        let fold = Core::new(NonZeroU32::MIN, Duration::MAX, Duration::MAX);
        Self { entries: Vec::new(), results: Vec::new(), states, fold }
    }

    pub(crate) fn append(&mut self, term: Term, proposal: Option<Proposal>) {
        // Fenced entries are not applied.
        let counts = proposal.as_ref().filter(|proposal| proposal.term == term);
        self.results
            .push(counts.map(|proposal| {
                self.fold.input(0, &Input::Apply(proposal.command.clone())).result
            }));
        self.states.push(self.fold.snapshot());
        self.entries.push(Entry { index: LogIndex(self.len() + 1), term, proposal });
    }

    /// Drops the entries after an index, as a volatile log does in a crash.
    pub(crate) fn truncate(&mut self, len: u64) {
        self.entries.truncate(position(len));
        self.results.truncate(position(len));
        self.states.truncate(position(len) + 1);
        self.fold.restore(0, &self.states[position(len)]);
    }

    pub(crate) fn len(&self) -> u64 {
        self.entries.len() as u64
    }

    /// The entries after an index.
    pub(crate) fn behind(&self, index: u64) -> &[Entry] {
        &self.entries[position(index)..]
    }

    pub(crate) fn state(&self, index: u64) -> &Snapshot {
        &self.states[position(index)]
    }
}

pub(crate) type Answer = Result<Response, RequestError>;

/// A request, and the length of the log when it was made.
#[derive(Clone, Debug)]
pub(crate) struct Asked {
    pub(crate) request: Request,
    pub(crate) since: u64,
}

impl Asked {
    /// The first index between the request and `until` at which the log justifies this response. A response that does
    /// not depend on the log is valid from the start.
    pub(crate) fn reason(&self, answer: &Answer, history: &History, until: u64) -> Option<u64> {
        let request = &self.request;
        match (request, answer) {
            (_, Err(RequestError::NotPrimary { .. } | RequestError::Unknown)) => Some(0),
            (_, Err(RequestError::Stopped)) => Some(0),
            (Request::Promote | Request::Demote, Ok(Response::Done)) => Some(0),
            (
                Request::Grant { ttl, .. } | Request::GrantOnce { ttl, .. },
                Err(RequestError::Refused(Error::TtlTooLarge)),
            ) => (ttl.as_millis() > 9_000_000_000_000).then_some(0),
            (
                Request::Attach { items, .. }
                | Request::Claim { items, .. }
                | Request::Host(HostCommand { items, .. }),
                Err(RequestError::Refused(Error::EmptyItem)),
            ) => items.iter().any(|item| item.key().is_empty()).then_some(0),
            // The lease was granted or already existed at that index, which is durable.
            (Request::GrantOnce { request, .. }, Ok(Response::Granted { id, ttl, index })) => {
                let is_it = |state: &Snapshot| {
                    state.leases.iter().any(|record| (record.id, record.ttl) == (*id, *ttl))
                };
                let known = (self.since..=until).contains(&index.0);
                let right = known && *id == request.lease() && is_it(history.state(index.0));
                right.then_some(index.0)
            }
            (
                Request::Grant { id: Some(id), .. },
                Err(RequestError::Refused(Error::LeaseExists)),
            ) => self.index_with(history, until, |state| is_granted(state, *id)),
            (Request::Renew { id }, Err(RequestError::Refused(Error::LeaseNotFound))) => {
                self.index_with(history, until, |state| !is_granted(state, *id))
            }
            (
                _,
                Ok(
                    Response::Granted { index, .. }
                    | Response::Applied { index }
                    | Response::Host { index, .. },
                ),
            ) => {
                let indexes = index.0.saturating_sub(1)..index.0.min(until);
                self.index_of(history, indexes, Ok(()))
            }
            (_, Err(RequestError::Refused(error))) => self.index_of(history, 0..until, Err(*error)),
            (_, Ok(response)) => {
                self.index_with(history, until, |state| matches_state(request, response, state))
            }
        }
    }

    /// The index of the entry with the same command and this result.
    fn index_of(
        &self,
        history: &History,
        indexes: Range<u64>,
        result: Result<(), Error>,
    ) -> Option<u64> {
        let found = (self.since.max(indexes.start)..indexes.end).find(|before| {
            let proposal = history.entries[position(*before)].proposal.as_ref();
            history.results[position(*before)] == Some(result)
                && proposal
                    .is_some_and(|proposal| matches_command(&self.request, &proposal.command))
        });
        found.map(|before| before + 1)
    }

    fn index_with(
        &self,
        history: &History,
        until: u64,
        matches_state: impl Fn(&Snapshot) -> bool,
    ) -> Option<u64> {
        (self.since.min(until)..=until).find(|index| matches_state(history.state(*index)))
    }
}

fn matches_command(request: &Request, command: &Command) -> bool {
    match (request, command) {
        (Request::Grant { id: wanted, .. }, Command::Grant { id, .. }) => {
            wanted.is_none_or(|wanted| wanted == *id)
        }
        (Request::Revoke { id: wanted }, Command::Revoke { id }) => wanted == id,
        (Request::Attach { id: wanted, items: all }, Command::Attach { id, items })
        | (Request::Detach { id: wanted, items: all }, Command::Detach { id, items })
        | (Request::Claim { id: wanted, items: all }, Command::Claim { id, items }) => {
            (wanted, all) == (id, items)
        }
        (Request::Host(wanted), Command::Host(command)) => *wanted == **command,
        (_, _) => false,
    }
}

/// Whether the response to a renew or a read matches a state, ignoring times.
fn matches_state(request: &Request, response: &Response, state: &Snapshot) -> bool {
    let record = |id: LeaseId| state.leases.iter().find(|record| record.id == id);
    let items = |id: LeaseId| {
        state.items.iter().filter(move |(_, holder)| *holder == id).map(|(item, _)| item)
    };
    match (request, response) {
        (Request::Renew { id }, Response::Renewed { ttl }) => {
            record(*id).is_some_and(|record| record.ttl == *ttl)
        }
        (Request::Lookup { id }, Response::Lookup(None)) => record(*id).is_none(),
        (Request::Lookup { id }, Response::Lookup(Some(status))) => {
            record(*id) == Some(&status.record) && items(*id).eq(&status.items)
        }
        (Request::TimeToLive { id }, Response::TimeToLive(found)) => {
            let found = found.map(|found| (found.record, found.items));
            record(*id).map(|record| (*record, items(*id).count())) == found
        }
        (Request::Items { id, after, limit }, Response::Items(found)) => {
            let behind = |item: &&Item| after.as_ref().is_none_or(|after| *item > after);
            let page = || items(*id).filter(behind).take(*limit).cloned().collect();
            record(*id).map(|_| page()) == *found
        }
        (Request::Leases { limit, .. }, Response::Leases(leases)) => {
            let known = |lease: &lessor::Lease| {
                let id = lease.record.id;
                record(id) == Some(&lease.record) && items(id).count() == lease.items
            };
            leases.len() <= *limit && leases.iter().all(known)
        }
        (Request::LeaseOf { item }, Response::LeaseOf(holder)) => {
            let found = state.items.iter().find(|(held, _)| held == item);
            found.map(|(_, holder)| *holder) == *holder
        }
        (_, _) => false,
    }
}

fn is_granted(state: &Snapshot, id: LeaseId) -> bool {
    state.leases.iter().any(|record| record.id == id)
}

/// Converts an index to a position in a `Vec`.
fn position(index: u64) -> usize {
    usize::try_from(index).expect("logs are short")
}

/// Whether a member generated this ID.
pub(crate) fn is_picked(id: LeaseId) -> bool {
    id.get() > 1 << 32 && REQUESTS.iter().all(|request| request.lease() != id)
}

/// The request IDs of idempotent grants, each of which is used many times.
pub(crate) const REQUESTS: [RequestId; 3] = [RequestId(0), RequestId(1), RequestId(u64::MAX)];
