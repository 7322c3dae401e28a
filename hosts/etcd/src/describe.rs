//! etcd's messages as text, by key, lease and revision, for the traces of the simulator and the
//! failures of the fuzzer.

use prost::Message;

use crate::proto::etcdserverpb::compare::TargetUnion;
use crate::proto::etcdserverpb::request_op::Request as Operation;
use crate::proto::etcdserverpb::watch_request::RequestUnion;
use crate::proto::etcdserverpb::{
    CompactionRequest, Compare, DeleteRangeRequest, DeleteRangeResponse, LeaseGrantRequest,
    LeaseGrantResponse, LeaseKeepAliveResponse, LeaseRevokeRequest, LeaseRevokeResponse,
    PutRequest, RangeRequest, RangeResponse, RequestOp, ResponseHeader, TxnRequest, TxnResponse,
    WatchRequest, WatchResponse,
};
use crate::proto::mvccpb::Event;
use crate::proto::mvccpb::event::EventType;
use crate::proto::v3electionpb::{CampaignResponse, LeaderRequest, LeaderResponse, ResignRequest};
use crate::proto::v3lockpb::{LockRequest, UnlockRequest};

/// What a request is about.
#[derive(Default)]
pub struct Subject {
    pub text: String,
    /// The name of the lock or election, for a `Lock` or `Campaign` request.
    pub name: Vec<u8>,
    pub may_write: bool,
    /// The start and the end of each range.
    pub keys: Vec<(Vec<u8>, Vec<u8>)>,
    pub leases: Vec<i64>,
}

/// Describes an encoded request. Messages whose first fields are the same share a decoder.
pub fn request(method: &str, message: &[u8]) -> Subject {
    let mut subject = Subject::default();
    let (text, may_write) = match method {
        "Range" => (subject.range(&decode(message)), false),
        "Put" => (subject.put(&decode(message)), true),
        "DeleteRange" => (subject.delete(&decode(message)), true),
        "Txn" => (subject.txn(&decode(message)), true),
        "Compact" => (format!("revision {}", decode::<CompactionRequest>(message).revision), true),
        "Watch" => (subject.watch(&decode(message)), false),
        "LeaseGrant" => (format!("TTL {}", decode::<LeaseGrantRequest>(message).ttl), false),
        "LeaseRevoke" | "LeaseKeepAlive" | "LeaseTimeToLive" => {
            let lease = decode::<LeaseRevokeRequest>(message).id;
            subject.leases.push(lease);
            (format!("lease {lease}"), method == "LeaseRevoke")
        }
        "Lock" | "Campaign" => {
            let LockRequest { name, lease } = decode(message);
            subject.name.clone_from(&name);
            (subject.queue(&name) + &subject.lease(lease), true)
        }
        "Unlock" => (subject.keys(&decode::<UnlockRequest>(message).key, &[]), true),
        "Proclaim" | "Resign" => (
            subject.keys(&decode::<ResignRequest>(message).leader.unwrap_or_default().key, &[]),
            true,
        ),
        "Leader" | "Observe" => (subject.queue(&decode::<LeaderRequest>(message).name), false),
        _ => (String::new(), false),
    };
    Subject { text, may_write, ..subject }
}

/// Each method returns the text of a part of a request, and records the keys and leases that it names.
impl Subject {
    fn keys(&mut self, start: &[u8], end: &[u8]) -> String {
        self.keys.push((start.to_vec(), end.to_vec()));
        keys(start, end)
    }

    fn queue(&mut self, name: &[u8]) -> String {
        self.keys.push(([name, b"/"].concat(), [name, b"0"].concat()));
        self.keys(name, &[])
    }

    fn lease(&mut self, lease: i64) -> String {
        self.leases.push(lease);
        with_lease(lease)
    }

    fn range(&mut self, request: &RangeRequest) -> String {
        let at = if request.revision > 0 {
            format!(" of revision {}", request.revision)
        } else {
            String::new()
        };
        let local = if request.serializable { " (serializable)" } else { "" };
        self.keys(&request.key, &request.range_end) + &at + local
    }

    fn put(&mut self, request: &PutRequest) -> String {
        self.keys(&request.key, &[]) + &self.lease(request.lease)
    }

    fn delete(&mut self, request: &DeleteRangeRequest) -> String {
        self.keys(&request.key, &request.range_end)
    }

    fn txn(&mut self, request: &TxnRequest) -> String {
        self.keys.extend(request.compare.iter().map(|it| (it.key.clone(), it.range_end.clone())));
        let conditions = list(request.compare.iter().map(comparison), "true");
        let text = format!("if {conditions} then {}", self.operations(&request.success));
        if request.failure.is_empty() {
            return text;
        }
        format!("{text} else {}", self.operations(&request.failure))
    }

    fn operations(&mut self, operations: &[RequestOp]) -> String {
        let operation = |operation: &RequestOp| match &operation.request {
            Some(Operation::RequestRange(request)) => format!("get {}", self.range(request)),
            Some(Operation::RequestPut(request)) => format!("put {}", self.put(request)),
            Some(Operation::RequestDeleteRange(request)) => {
                format!("delete {}", self.delete(request))
            }
            Some(Operation::RequestTxn(request)) => format!("({})", self.txn(request)),
            None => "txn".to_owned(),
        };
        list(Vec::from_iter(operations.iter().map(operation)).into_iter(), "nothing")
    }

    fn watch(&mut self, request: &WatchRequest) -> String {
        let Some(RequestUnion::CreateRequest(create)) = &request.request_union else {
            return String::new();
        };
        let from = if create.start_revision > 0 {
            format!("revision {}", create.start_revision)
        } else {
            "now".to_owned()
        };
        format!("{} from {from}", self.keys(&create.key, &create.range_end))
    }
}

/// Describes an encoded response.
pub fn response(method: &str, message: &[u8]) -> String {
    let revision = format!("revision {}", header(message).revision);
    match method {
        "Range" => {
            let keys = decode::<RangeResponse>(message).kvs;
            format!("{}, {revision}", list(keys.iter().map(|found| key(&found.key)), "no key"))
        }
        "DeleteRange" => {
            format!("{} deleted, {revision}", decode::<DeleteRangeResponse>(message).deleted)
        }
        "Txn" if decode::<TxnResponse>(message).succeeded => format!("succeeded, {revision}"),
        "Txn" => format!("comparison failed, {revision}"),
        "Watch" => {
            let response: WatchResponse = decode(message);
            let id = Some(response.watch_id).filter(|id| *id > 0);
            id.map_or(String::new(), |id| format!("watch {id}: ")) + &watched(&response, &revision)
        }
        "LeaseGrant" => {
            let LeaseGrantResponse { id, ttl, .. } = decode(message);
            format!("lease {id}, TTL {ttl}")
        }
        "LeaseKeepAlive" | "LeaseTimeToLive" => {
            format!("TTL {}", decode::<LeaseKeepAliveResponse>(message).ttl)
        }
        "Leader" | "Observe" => format!(
            "{} leads",
            key(&decode::<LeaderResponse>(message).kv.unwrap_or_default().value)
        ),
        _ => revision,
    }
}

/// The revision at which an encoded response grants a lock or a leadership, if it does.
pub fn token(method: &str, message: &[u8]) -> Option<i64> {
    match method {
        "Lock" => Some(header(message).revision),
        "Campaign" => decode::<CampaignResponse>(message).leader.map(|leader| leader.rev),
        _ => None,
    }
}

/// Every response begins with its header.
pub fn header(message: &[u8]) -> ResponseHeader {
    decode::<LeaseRevokeResponse>(message).header.unwrap_or_default()
}

pub fn decode<T: Message + Default>(message: &[u8]) -> T {
    T::decode(message).unwrap_or_default()
}

/// Formats a key. The middle of a long key is left out, since keys often differ only at their end.
pub fn key(key: &[u8]) -> String {
    const START: usize = 20;
    const END: usize = 40;
    if key.len() <= START + END {
        return key.escape_ascii().to_string();
    }
    format!("{}…{}", key[..START].escape_ascii(), key[key.len() - END..].escape_ascii())
}

pub fn keys(start: &[u8], end: &[u8]) -> String {
    match (start.split_last(), end.split_last()) {
        (_, None) => key(start),
        (Some((last, rest)), Some((next, other)))
            if rest == other && last.checked_add(1) == Some(*next) =>
        {
            format!("{}*", key(start))
        }
        _ => format!("{}..{}", key(start), key(end)),
    }
}

pub fn with_lease(lease: i64) -> String {
    if lease == 0 { String::new() } else { format!(" with lease {lease}") }
}

/// Lists up to three items, and says how many more there are.
pub fn list(all: impl ExactSizeIterator<Item = String>, empty: &str) -> String {
    let count = all.len();
    let shown = Vec::from_iter(all.take(3)).join(", ");
    match count {
        0 => empty.to_owned(),
        1..=3 => shown,
        _ => format!("{shown} and {} more", count - 3),
    }
}

fn comparison(compare: &Compare) -> String {
    let (target, value) = match &compare.target_union {
        Some(TargetUnion::Version(version)) => ("version", version.to_string()),
        Some(TargetUnion::CreateRevision(revision)) => ("create", revision.to_string()),
        Some(TargetUnion::ModRevision(revision)) => ("mod", revision.to_string()),
        Some(TargetUnion::Value(value)) => ("value", key(value)),
        Some(TargetUnion::Lease(lease)) => ("lease", lease.to_string()),
        None => ("version", "0".to_owned()),
    };
    let sign =
        usize::try_from(compare.result).ok().and_then(|result| ["=", ">", "<", "!="].get(result));
    format!("{target}({}) {} {value}", key(&compare.key), sign.unwrap_or(&"?"))
}

pub fn verb(event: &Event) -> &'static str {
    if event.r#type() == EventType::Put { "put" } else { "delete" }
}

fn watched(response: &WatchResponse, revision: &str) -> String {
    let event = |event: &Event| {
        let changed = event.kv.clone().unwrap_or_default();
        format!("{} {} at {}", verb(event), key(&changed.key), changed.mod_revision)
    };
    match response {
        WatchResponse { compact_revision: compacted @ 1.., .. } => {
            format!("cancelled, compacted up to revision {compacted}")
        }
        WatchResponse { canceled: true, .. } => "cancelled".to_owned(),
        WatchResponse { created: true, .. } => format!("created, {revision}"),
        WatchResponse { events, .. } => {
            list(events.iter().map(event), &format!("progress, {revision}"))
        }
    }
}
