//! Events that the built-in clients report to the trace and the checkers. Not a stable API.
#![allow(missing_docs, reason = "not a stable API")]

use std::fmt;
use std::time::Duration;

use lessor::concurrency::Error;
use lessor::driver::WatchEvent;
use lessor::{Item, LeaseId, LogIndex, MemberId, Request, Ttl};

use super::queue::{Queue, brief};

/// An event of a built-in client. A client's calls run concurrently, and each has a number that is unique in the run.
#[derive(Debug)]
pub enum RecipeEvent<'a> {
    Began(u64, &'a Call),
    /// The call's arrival item is in the queue.
    Queued(u64),
    /// A result, and the time since the call began on the client's clock. A guard, observation or watch has several.
    Returned(u64, &'a Outcome<'a>, Duration),
    /// The call's future was dropped, or its result is about to be released.
    Ended(u64),
    /// A running member has dropped a watch whose buffer was never full. The watch had begun at this index.
    LaggedEarly {
        member: MemberId,
        since: LogIndex,
    },
    /// A server has rejected this request, because the client is over its quota.
    OverQuota(&'a Request),
    /// The process has ended, with all its calls.
    Exited,
}

#[derive(Clone, Debug)]
pub struct Call {
    pub method: Method,
    /// The lease of the call's session.
    pub lease: Option<LeaseId>,
}

#[derive(Clone, Debug)]
pub enum Method {
    Open(Ttl),
    Close,
    Revoke,
    Evict,
    Stop,
    Lock(Queue),
    TryLock(Queue),
    Campaign(Queue, Item),
    /// A call of `unlock` or `resign`. Like the next three variants, it identifies the guard by its token.
    Unlock(Queue, LogIndex),
    Drop(Queue, LogIndex),
    Lost(Queue, LogIndex),
    /// A leader waits until its own observation reports it as the leader.
    ObserveSelf(Queue, LogIndex),
    Leader(Queue),
    Observe(Queue),
    Watch {
        key: Item,
        is_prefix: bool,
    },
}

#[derive(Debug)]
pub enum Outcome<'a> {
    Done,
    Cancelled,
    Failed(&'a Error),
    Opened(LeaseId),
    Acquired(LogIndex),
    /// `try_lock` returned `None`.
    Refused,
    Leader(Option<&'a Leader>),
    Watched(LogIndex, &'a WatchEvent),
    /// A guard or session is valid after it has reported its end.
    StillValid,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Leader {
    pub token: LogIndex,
    pub lease: LeaseId,
    pub value: Item,
}

/// An unfinished call of a built-in client.
#[derive(Clone, Debug)]
pub(crate) struct Pending {
    /// A description of the client, its call and the item that blocks the call.
    pub(crate) text: String,
    /// The lease of that item, or else of the call.
    pub(crate) lease: Option<LeaseId>,
}

impl Method {
    /// The queue that the call joins.
    pub(crate) fn contends_for(&self) -> Option<&Queue> {
        let (Self::Lock(queue) | Self::TryLock(queue) | Self::Campaign(queue, _)) = self else {
            return None;
        };
        Some(queue)
    }
}

impl fmt::Display for Call {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = |queue: &Queue| brief(&queue.name);
        match &self.method {
            Method::Open(ttl) => write!(f, "open a session with ttl {ttl}"),
            Method::Close => f.write_str("close the session"),
            Method::Revoke => f.write_str("revoke the session's lease"),
            Method::Evict => f.write_str("detach the session's tickets"),
            Method::Stop => f.write_str("stop the handle"),
            Method::Lock(queue) => write!(f, "lock {}", name(queue)),
            Method::TryLock(queue) => write!(f, "try_lock {}", name(queue)),
            Method::Campaign(queue, value) => {
                write!(f, "campaign for {} as {}", name(queue), brief(value))
            }
            Method::Unlock(queue, token) if queue.is_election => {
                write!(f, "resign from {}, token {token}", name(queue))
            }
            Method::Unlock(queue, token) => write!(f, "unlock {}, token {token}", name(queue)),
            Method::Drop(queue, token) => write!(f, "drop the guard of {queue}, token {token}"),
            Method::Lost(queue, token) => write!(f, "await the loss of {queue}, token {token}"),
            Method::ObserveSelf(queue, token) => {
                write!(f, "observe itself as the leader of {}, token {token}", name(queue))
            }
            Method::Leader(queue) => write!(f, "read the leader of {}", name(queue)),
            Method::Observe(queue) => write!(f, "observe {queue}"),
            Method::Watch { key, is_prefix: false } => write!(f, "watch {}", brief(key)),
            Method::Watch { key, is_prefix: true } => write!(f, "watch_prefix {}", brief(key)),
        }?;
        self.lease.map_or(Ok(()), |lease| write!(f, " (lease {lease})"))
    }
}

impl fmt::Display for Outcome<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Done => f.write_str("done"),
            Self::Cancelled => f.write_str("cancelled"),
            Self::Failed(error) => write!(f, "failed: {error}"),
            Self::Opened(lease) => write!(f, "lease {lease}"),
            Self::Acquired(token) => write!(f, "acquired with token {token}"),
            Self::Refused => f.write_str("refused"),
            Self::Leader(None) => f.write_str("no leader"),
            Self::Leader(Some(Leader { token, lease, value })) => {
                write!(f, "leader {} with token {token} and lease {lease}", brief(value))
            }
            Self::Watched(index, event) => write!(f, "{} at {index}", watch_event(event)),
            Self::StillValid => f.write_str("still valid"),
        }
    }
}

pub(crate) fn watch_event(event: &WatchEvent) -> String {
    match event {
        WatchEvent::Holders(holders) if holders.is_empty() => "no holders".to_owned(),
        WatchEvent::Holders(holders) => {
            let first =
                holders.iter().take(3).map(|(item, lease)| format!("{item} of lease {lease}"));
            let more = (holders.len() > 3).then(|| format!("{} more", holders.len() - 3));
            format!("holders {}", first.chain(more).collect::<Vec<_>>().join(", "))
        }
        WatchEvent::Attached(item, lease) => format!("{item} attached to lease {lease}"),
        WatchEvent::Detached(item) => format!("{item} detached"),
        WatchEvent::Revoked(item, lease) => format!("{item} revoked with lease {lease}"),
        WatchEvent::Lagged => "lagged".to_owned(),
        other => format!("{other:?}"),
    }
}
