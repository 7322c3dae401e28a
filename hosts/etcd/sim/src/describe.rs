//! etcd's messages as text, by key, lease and revision. Not a stable API.

use lessor_etcd::proto::etcdserverpb::compare::TargetUnion;
use lessor_etcd::proto::etcdserverpb::request_op::Request as Operation;
use lessor_etcd::proto::etcdserverpb::watch_request::RequestUnion;
use lessor_etcd::proto::etcdserverpb::{
    CompactionRequest, Compare, DeleteRangeRequest, DeleteRangeResponse, LeaseGrantRequest,
    LeaseGrantResponse, LeaseKeepAliveResponse, LeaseRevokeRequest, LeaseRevokeResponse,
    PutRequest, RangeRequest, RangeResponse, RequestOp, ResponseHeader, TxnRequest, TxnResponse,
    WatchRequest, WatchResponse,
};
use lessor_etcd::proto::mvccpb::event::EventType;
use lessor_etcd::proto::mvccpb::{Event, KeyValue};
use lessor_etcd::proto::v3electionpb::{
    CampaignResponse, LeaderRequest, LeaderResponse, ResignRequest,
};
use lessor_etcd::proto::v3lockpb::{LockRequest, UnlockRequest};
use prost::Message;

/// What a request is about.
#[derive(Default)]
pub(crate) struct Subject {
    pub(crate) text: String,
    /// The name of the lock or election, for a `Lock` or `Campaign` request.
    pub(crate) name: Vec<u8>,
    pub(crate) may_write: bool,
}

/// A request's line in a trace.
pub fn call(method: &str, message: &impl Message) -> String {
    format!("{method} {}", request(method, &message.encode_to_vec()).text)
}

/// Describes an encoded request. Messages whose first fields are the same share a decoder.
pub(crate) fn request(method: &str, message: &[u8]) -> Subject {
    let mut name = Vec::new();
    let (text, may_write) = match method {
        "Range" => (range(&decode(message)), false),
        "Put" => (put(&decode(message)), true),
        "DeleteRange" => (delete(&decode(message)), true),
        "Txn" => (txn(&decode(message)), true),
        "Compact" => (format!("revision {}", decode::<CompactionRequest>(message).revision), true),
        "Watch" => (watch(&decode(message)), false),
        "LeaseGrant" => (format!("TTL {}", decode::<LeaseGrantRequest>(message).ttl), false),
        "LeaseRevoke" | "LeaseKeepAlive" | "LeaseTimeToLive" => {
            (format!("lease {}", decode::<LeaseRevokeRequest>(message).id), method == "LeaseRevoke")
        }
        "Lock" | "Campaign" => {
            let request: LockRequest = decode(message);
            name = request.name;
            (format!("{}{}", key(&name), with_lease(request.lease)), true)
        }
        "Unlock" => (key(&decode::<UnlockRequest>(message).key), true),
        "Proclaim" | "Resign" => {
            (key(&decode::<ResignRequest>(message).leader.unwrap_or_default().key), true)
        }
        "Leader" | "Observe" => (key(&decode::<LeaderRequest>(message).name), false),
        _ => (String::new(), false),
    };
    Subject { text, name, may_write }
}

/// Describes an encoded response. If it grants a lock or a leadership, this also returns the revision of that grant.
pub(crate) fn response(method: &str, message: &[u8]) -> (String, Option<i64>) {
    // Every response begins with its header.
    let header: ResponseHeader = decode::<LeaseRevokeResponse>(message).header.unwrap_or_default();
    let revision = format!("revision {}", header.revision);
    let text = match method {
        "Range" => {
            let keys = decode::<RangeResponse>(message).kvs;
            format!("{}, {revision}", list(keys.iter().map(|found| key(&found.key)), "no key"))
        }
        "DeleteRange" => {
            format!("{} deleted, {revision}", decode::<DeleteRangeResponse>(message).deleted)
        }
        "Txn" if decode::<TxnResponse>(message).succeeded => format!("succeeded, {revision}"),
        "Txn" => format!("comparison failed, {revision}"),
        "Watch" => watched(&decode(message), &revision),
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
    };
    let token = match method {
        "Lock" => Some(header.revision),
        "Campaign" => decode::<CampaignResponse>(message).leader.map(|leader| leader.rev),
        _ => None,
    };
    (text, token)
}

pub(crate) fn decode<T: Message + Default>(message: &[u8]) -> T {
    T::decode(message).unwrap_or_default()
}

/// Formats a key. The middle of a long key is left out, since keys often differ only at their end.
pub(crate) fn key(key: &[u8]) -> String {
    const START: usize = 20;
    const END: usize = 40;
    if key.len() <= START + END {
        return key.escape_ascii().to_string();
    }
    format!("{}…{}", key[..START].escape_ascii(), key[key.len() - END..].escape_ascii())
}

pub(crate) fn keys(start: &[u8], end: &[u8]) -> String {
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

fn with_lease(lease: i64) -> String {
    if lease == 0 { String::new() } else { format!(" with lease {lease}") }
}

/// Lists up to three items, and says how many more there are.
fn list(all: impl ExactSizeIterator<Item = String>, empty: &str) -> String {
    let count = all.len();
    let shown = Vec::from_iter(all.take(3)).join(", ");
    match count {
        0 => empty.to_owned(),
        1..=3 => shown,
        _ => format!("{shown} and {} more", count - 3),
    }
}

fn range(request: &RangeRequest) -> String {
    let at = if request.revision > 0 {
        format!(" of revision {}", request.revision)
    } else {
        String::new()
    };
    keys(&request.key, &request.range_end) + &at
}

fn put(request: &PutRequest) -> String {
    key(&request.key) + &with_lease(request.lease)
}

fn delete(request: &DeleteRangeRequest) -> String {
    keys(&request.key, &request.range_end)
}

fn txn(request: &TxnRequest) -> String {
    let operation = |operation: &RequestOp| match &operation.request {
        Some(Operation::RequestRange(request)) => format!("get {}", range(request)),
        Some(Operation::RequestPut(request)) => format!("put {}", put(request)),
        Some(Operation::RequestDeleteRange(request)) => format!("delete {}", delete(request)),
        Some(Operation::RequestTxn(_)) | None => "txn".to_owned(),
    };
    let conditions = list(request.compare.iter().map(comparison), "true");
    format!("if {conditions} then {}", list(request.success.iter().map(operation), "nothing"))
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

fn watch(request: &WatchRequest) -> String {
    let Some(RequestUnion::CreateRequest(create)) = &request.request_union else {
        return String::new();
    };
    let from = if create.start_revision > 0 {
        format!("revision {}", create.start_revision)
    } else {
        "now".to_owned()
    };
    format!("{} from {from}", keys(&create.key, &create.range_end))
}

/// Describes the events of one revision.
pub(crate) fn write(events: &[Event]) -> String {
    let change = |event: &Event| {
        let KeyValue { key: changed, lease, .. } = event.kv.clone().unwrap_or_default();
        format!("{} {}{}", verb(event), key(&changed), with_lease(lease))
    };
    list(events.iter().map(change), "nothing")
}

fn verb(event: &Event) -> &'static str {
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
