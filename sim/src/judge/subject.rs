//! What a failure or a trace line is about. A checker names the subjects of its finding, and the report shows the lines
//! that share them.

use std::time::Duration;

use lessor::{Item, LeaseId, LogIndex, MemberId, Request};
use lessor_spec::Clause;

use crate::model::Difference;
use crate::model::queue::Queue;
use crate::model::recipe::{Call, Method};

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Subject {
    Lease(LeaseId),
    Keys(KeyRange),
    Entry(LogIndex),
    Member(MemberId),
    Client(String),
    Topic(Topic),
    /// An earlier event that the checker compared with the failing one, by its time.
    Event(Duration),
    /// A log entry that has changed what an expectation is about.
    Change(LogIndex),
    /// The lines of this topic are the changes of what an expectation is about.
    Changes(Topic),
    /// The last call of the client that is also a subject.
    LastCall,
    /// Any client of an application.
    AllClients,
}

/// The mechanism that a trace line belongs to.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(crate) enum Topic {
    /// A line that explains nothing, such as a count, or the first start of a process.
    #[default]
    Routine,
    Setup,
    /// A fault, or an operator's action.
    Fault,
    FaultEnd,
    /// An election, a promotion or a demotion.
    Leadership,
    /// A member's restart or exit.
    Process,
    /// The audit, or an expectation.
    Audit,
    /// A proposal that the log has lost, overwritten or rejected.
    Loss,
    Snapshot,
    Vote,
    Expiry,

    // Inside a member.
    /// What a member knows of the leader.
    Role,
    Request,
    Response,
    ReadIndex,
    Proposal,
    Entry,
    Checkpoint,
    Commit,
    Deadline,
    Timer,
    Backpressure,
    Message,
    DiskWrite,
    /// A disk operation other than a write, or what a power cut did to a write.
    Disk,

    // At a client.
    Call,
    Renew,
    /// A failed call, a broken connection or a lost lease.
    Error,
    Acquire,
    /// A client's restart or exit.
    ClientProcess,
    /// What an application's operator does to a host.
    Operation,
    /// A change of an application's state.
    State,
    /// An application's log line.
    Log,
    /// A behaviour of etcd that a server has imitated.
    Imitation,
    /// A write that an application's server has applied.
    Write,
    Compaction,
}

/// One key, or the keys from `start` up to `end`. As in etcd, the end `\0` means no limit. Not a stable API.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KeyRange {
    start: Item,
    end: Item,
}

impl Subject {
    /// An item, or the lock or election whose queue it is in.
    pub(crate) fn item(item: &Item) -> Self {
        let start = Queue::parse(item).map_or_else(|| item.clone(), |(queue, _)| queue.name);
        Self::Keys(KeyRange { start, end: Item::from("") })
    }

    /// The lease and the items that a request names.
    pub(crate) fn of_request(request: &Request) -> impl Iterator<Item = Self> {
        let items = Self::items_of(request).iter().map(Self::item);
        request.lease().map(Self::Lease).into_iter().chain(items)
    }

    pub(crate) fn items_of(request: &Request) -> &[Item] {
        if let Request::Attach { items, .. }
        | Request::Detach { items, .. }
        | Request::Claim { items, .. } = request
        {
            items
        } else if let Request::LeaseOf { item } = request {
            std::slice::from_ref(item)
        } else {
            &[]
        }
    }

    /// The lease of a built-in client's call, and the lock, election or keys that it names.
    pub(crate) fn of_call(call: &Call) -> impl Iterator<Item = Self> {
        let keys = match &call.method {
            Method::Lock(queue)
            | Method::TryLock(queue)
            | Method::Campaign(queue, _)
            | Method::Unlock(queue, _)
            | Method::Drop(queue, _)
            | Method::Lost(queue, _)
            | Method::ObserveSelf(queue, _)
            | Method::Leader(queue)
            | Method::Observe(queue) => Some(Self::item(&queue.name)),
            Method::Watch { key, is_prefix: false } => Some(Self::item(key)),
            Method::Watch { key, is_prefix: true } => Some(Self::Keys(KeyRange::prefix(key.key()))),
            Method::Open(_) | Method::Close | Method::Revoke | Method::Evict | Method::Stop => None,
        };
        call.lease.map(Self::Lease).into_iter().chain(keys)
    }

    pub(crate) fn of_difference(difference: &Difference) -> Vec<Self> {
        match difference {
            Difference::Lease { id, .. } => vec![Self::Lease(*id)],
            Difference::Item { item, stored, log } => {
                let holders = stored.iter().chain(log).copied().map(Self::Lease);
                holders.chain([Self::item(item)]).collect()
            }
        }
    }

    /// Whether both name the same lease or log entry, or share a key.
    pub(crate) fn overlaps(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Keys(one), Self::Keys(other)) => {
                one.contains(&other.start) || other.contains(&one.start)
            }
            (Self::Lease(_) | Self::Entry(_), _) => self == other,
            _ => false,
        }
    }

    /// Whether this is a lease, a key or a log entry.
    pub(crate) fn is_data(&self) -> bool {
        matches!(self, Self::Lease(_) | Self::Keys(_) | Self::Entry(_))
    }
}

impl Topic {
    /// Whether the lines of this topic show one member's view, which each other member repeats.
    pub(crate) fn is_inside_member(self) -> bool {
        (Self::Role..=Self::Disk).contains(&self)
    }

    /// The topics that a clause of the specification concerns.
    pub(crate) fn of_clause(clause: Clause) -> &'static [Self] {
        match clause {
            // A response that relies on the wrong round looks correct without the other rounds.
            Clause::Answer | Clause::Waits => &[Self::Response, Self::ReadIndex],
            Clause::Durable => &[Self::Response, Self::Commit],
            Clause::Proposal | Clause::NewId => &[Self::Proposal],
            Clause::Question => &[Self::ReadIndex],
            Clause::Expired => &[Self::Expiry, Self::Timer, Self::Backpressure],
            Clause::Checkpoint => &[Self::Checkpoint, Self::Timer],
            Clause::Deadline => &[Self::Deadline],
            Clause::Role => &[Self::Role],
            Clause::State | Clause::Pieces | Clause::Digest => &[Self::Entry, Self::Snapshot],
            Clause::Commit => &[Self::Commit, Self::Snapshot],
            Clause::Timer => &[Self::Timer],
        }
    }
}

impl KeyRange {
    /// The range up to `end`, or the single key `start` if `end` is empty.
    #[must_use]
    pub fn new(start: &[u8], end: &[u8]) -> Self {
        Self { start: start.into(), end: end.into() }
    }

    /// The keys that begin with `prefix`.
    #[must_use]
    pub fn prefix(prefix: &[u8]) -> Self {
        let Some(last) = prefix.iter().rposition(|byte| *byte < u8::MAX) else {
            return Self::new(prefix, &[0]);
        };
        Self::new(prefix, &[&prefix[..last], &[prefix[last] + 1]].concat())
    }

    fn contains(&self, key: &Item) -> bool {
        match self.end.key() {
            [] => *key == self.start,
            [0] => key.key() >= self.start.key(),
            end => (self.start.key()..end).contains(&key.key()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_ranges_overlap() {
        let keys =
            |start: &str, end: &str| Subject::Keys(KeyRange::new(start.as_bytes(), end.as_bytes()));
        let others = [("a", ""), ("b", ""), ("c1", ""), ("d", ""), ("a", "b"), ("a", "\0")];
        let found = others.map(|(start, end)| keys("b", "d").overlaps(&keys(start, end)));
        assert_eq!(found, [false, true, true, false, false, true]);
    }
}
