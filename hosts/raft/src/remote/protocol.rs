//! Client protocol 2: postcard in the transport's frames. A client sends a [`hello`] and then [`Call`]s with IDs; a member
//! sends a [`welcome`] and then [`Reply`]s, in any order. A change needs a new version and a fixture.

use lessor::driver::{Rejection, RejectionKind, WatchEvent};
use lessor::internal::proxy::{QUEUES, Scope};
use lessor::{Item, LeaseId, LogIndex, MemberId, Request, RequestError, Response, Term};
use serde::{Deserialize, Serialize};

use crate::codec::to_postcard;
use crate::knobs;
use crate::limits::MAX_WATCH_KEY_BYTES;

const MAGIC: &[u8] = b"lessor-client\0";
const PROTOCOL: u16 = 2;

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Call {
    Request(Request),
    Watch(ScopeRecord, LogIndex),
    /// Ends the watch with this ID. Requests cannot be cancelled, or they would escape the limits.
    Unwatch,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Reply {
    /// The member's view has changed.
    View(View),
    Response(u64, Result<Response, RequestError>),
    /// Keeps the numbers of the later variants.
    Unused(Never),
    Event(u64, LogIndex, EventRecord),
    /// The watch has missed events, and has ended.
    Lagged(u64),
    /// The request is not allowed, for this reason. Nothing was done.
    Rejected(u64, KindRecord, String),
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Never {}

/// The kinds of rejection that a member sends.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum KindRecord {
    Forbidden,
    Quota,
    Limit,
    Incompatible,
}

/// The term and its leader, as far as one member knows.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub(super) struct View {
    pub(super) term: Term,
    pub(super) leader: Option<MemberId>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum ScopeRecord {
    Item(Item),
    Prefix(Item),
    Last(Item, Item),
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum EventRecord {
    Holders(Vec<(Item, LeaseId)>),
    Attached(Item, LeaseId),
    Detached(Item),
    Revoked(Item, LeaseId),
}

/// Encodes a client's hello: its oldest protocol, a group, and its newest protocol. If it names a group, only a member
/// of that group accepts it.
pub(super) fn hello(group: Option<&str>) -> Vec<u8> {
    [MAGIC, &to_postcard(&(PROTOCOL, group, PROTOCOL))].concat()
}

/// Returns why a member of `group` refuses a hello.
pub(super) fn check_hello(frame: &[u8], group: &str) -> Result<(), String> {
    let bytes = frame.strip_prefix(MAGIC).ok_or("this port is for clients; check the address")?;
    let unsupported = |protocol: u16| {
        format!(
            "client protocol {protocol} is not supported, only {PROTOCOL}; upgrade the older side"
        )
    };
    let (oldest, bytes) = postcard::take_from_bytes(bytes).unwrap_or_default();
    if oldest > PROTOCOL {
        return Err(unsupported(oldest));
    }
    let (wanted, bytes): (Option<&str>, _) =
        postcard::take_from_bytes(bytes).map_err(|_| "malformed handshake")?;
    let newest = postcard::from_bytes(bytes).unwrap_or(oldest);
    if newest < PROTOCOL {
        return Err(unsupported(newest));
    }
    if wanted.is_some_and(|wanted| wanted != group) {
        return Err(format!("this is a member of the group {group:.200}; check the addresses"));
    }
    Ok(())
}

/// Encodes a member's response to a hello. A refusal begins with the same bytes in all versions.
pub(super) fn welcome(verdict: &Result<(MemberId, View), Rejection>) -> Vec<u8> {
    let kind = verdict.as_ref().err().map(|why| to_postcard(&KindRecord::of(why)));
    let verdict = verdict.as_ref().map_err(Rejection::to_string);
    [MAGIC, &to_postcard(&verdict), &kind.unwrap_or_default()].concat()
}

pub(super) fn decode_welcome(frame: &[u8]) -> Option<Result<(MemberId, View), Rejection>> {
    let (verdict, kind): (Result<_, String>, _) =
        postcard::take_from_bytes(frame.strip_prefix(MAGIC)?).ok()?;
    Some(
        verdict.map_err(|why| {
            postcard::from_bytes(kind).unwrap_or(KindRecord::Incompatible).with(why)
        }),
    )
}

impl KindRecord {
    #[expect(clippy::wildcard_enum_match_arm, reason = "the other kinds arise in the client")]
    fn of(rejection: &Rejection) -> Self {
        match rejection.kind() {
            RejectionKind::Quota => Self::Quota,
            RejectionKind::Limit => Self::Limit,
            RejectionKind::Incompatible => Self::Incompatible,
            _ => Self::Forbidden,
        }
    }

    pub(super) fn with(self, why: String) -> Rejection {
        let kind = match self {
            Self::Forbidden => RejectionKind::Forbidden,
            Self::Quota => RejectionKind::Quota,
            Self::Limit => RejectionKind::Limit,
            Self::Incompatible => RejectionKind::Incompatible,
        };
        Rejection::new(kind, why)
    }
}

impl Call {
    pub(super) fn encode(&self, id: u64) -> Vec<u8> {
        to_postcard(&(id, self))
    }

    pub(super) fn decode(frame: &[u8]) -> Option<(u64, Self)> {
        let (id, call) = postcard::from_bytes(frame).ok()?;
        let is_valid = if let Self::Watch(scope, _) = &call { scope.is_valid() } else { true };
        is_valid.then_some((id, call))
    }
}

impl Reply {
    pub(super) fn rejection(id: u64, why: &Rejection) -> Self {
        Self::Rejected(id, KindRecord::of(why), why.to_string())
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        to_postcard(self)
    }

    pub(super) fn decode(frame: &[u8]) -> Option<Self> {
        postcard::from_bytes(frame).ok()
    }
}

impl ScopeRecord {
    /// Whether the member may watch this scope. The engine assumes that a range is ordered.
    pub(super) fn is_valid(&self) -> bool {
        let fits = |item: &Item| item.key().len() <= MAX_WATCH_KEY_BYTES;
        match self {
            Self::Item(item) | Self::Prefix(item) => fits(item),
            Self::Last(start, end) => {
                fits(start) && fits(end) && start <= end && start.key().starts_with(QUEUES)
            }
        }
    }
}

/// What a connection has in flight. Both ends count alike, so a client that exceeds a limit is faulty.
#[derive(Default)]
pub(super) struct Load {
    renews: usize,
    requests: usize,
    bytes: usize,
    watches: usize,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Cost {
    Renew,
    /// A request other than a renew, with the size of its frame.
    Request(usize),
    Watch,
}

impl Cost {
    pub(super) fn of(call: &Call, frame: &[u8]) -> Self {
        match call {
            Call::Request(Request::Renew { .. }) => Self::Renew,
            Call::Request(_) => Self::Request(frame.len()),
            Call::Watch(..) | Call::Unwatch => Self::Watch,
        }
    }
}

impl Load {
    /// Returns false, and adds nothing, if there is no room. The last request may exceed the byte limit.
    pub(super) fn try_add(&mut self, cost: Cost) -> bool {
        if !self.has_room(cost) {
            return false;
        }
        match cost {
            Cost::Renew => self.renews += 1,
            Cost::Request(bytes) => {
                self.requests += 1;
                self.bytes += bytes;
            }
            Cost::Watch => self.watches += 1,
        }
        true
    }

    pub(super) fn calls(&self) -> usize {
        self.renews + self.requests + self.watches
    }

    pub(super) fn has_room(&self, cost: Cost) -> bool {
        match cost {
            Cost::Renew => self.renews < knobs::CLIENT_RENEWS.get(),
            Cost::Request(_) => {
                self.requests < knobs::CLIENT_REQUESTS.get()
                    && self.bytes < knobs::CLIENT_BYTES.get()
            }
            Cost::Watch => self.watches < knobs::refusing::CLIENT_WATCHES.get(),
        }
    }

    pub(super) fn remove(&mut self, cost: Cost) {
        match cost {
            Cost::Renew => self.renews -= 1,
            Cost::Request(bytes) => {
                self.requests -= 1;
                self.bytes -= bytes;
            }
            Cost::Watch => self.watches -= 1,
        }
    }
}

impl From<Scope> for ScopeRecord {
    fn from(scope: Scope) -> Self {
        match scope {
            Scope::Item(item) => Self::Item(item),
            Scope::Prefix(prefix) => Self::Prefix(prefix),
            Scope::Last(start, end) => Self::Last(start, end),
        }
    }
}

impl From<ScopeRecord> for Scope {
    fn from(record: ScopeRecord) -> Self {
        match record {
            ScopeRecord::Item(item) => Self::Item(item),
            ScopeRecord::Prefix(prefix) => Self::Prefix(prefix),
            ScopeRecord::Last(start, end) => Self::Last(start, end),
        }
    }
}

impl EventRecord {
    /// Returns `None` for an event that this protocol lacks. The watch then lags.
    pub(super) fn of(event: WatchEvent) -> Option<Self> {
        Some(match event {
            WatchEvent::Holders(all) => Self::Holders(all),
            WatchEvent::Attached(item, lease) => Self::Attached(item, lease),
            WatchEvent::Detached(item) => Self::Detached(item),
            WatchEvent::Revoked(item, lease) => Self::Revoked(item, lease),
            WatchEvent::Lagged | _ => return None,
        })
    }
}

impl From<EventRecord> for WatchEvent {
    fn from(record: EventRecord) -> Self {
        match record {
            EventRecord::Holders(all) => Self::Holders(all),
            EventRecord::Attached(item, lease) => Self::Attached(item, lease),
            EventRecord::Detached(item) => Self::Detached(item),
            EventRecord::Revoked(item, lease) => Self::Revoked(item, lease),
        }
    }
}
