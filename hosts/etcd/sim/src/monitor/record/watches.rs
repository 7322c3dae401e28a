//! The ranges that a process watches, and what it has learnt of them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use lessor_etcd::proto::etcdserverpb::request_op::Request;
use lessor_etcd::proto::etcdserverpb::watch_create_request::FilterType;
use lessor_etcd::proto::etcdserverpb::watch_request::RequestUnion;
use lessor_etcd::proto::etcdserverpb::{
    LeaseRevokeResponse, RangeRequest, TxnRequest, TxnResponse, WatchCreateRequest, WatchRequest,
    WatchResponse,
};
use lessor_etcd::proto::mvccpb::event::EventType;

use super::history::{History, Write};
use super::{CallEnd, CallId};
use crate::describe::{self, decode};

#[derive(Default)]
pub(super) struct Watches {
    /// The watches, in the order of their requests. A broken watch stays until the process replaces it or reads its
    /// range.
    all: Vec<Watch>,
    /// By key, the revision of its last event.
    events: BTreeMap<Vec<u8>, i64>,
    /// By range, the revision of its last read.
    reads: BTreeMap<KeyRange, i64>,
    /// The ranges that the process has read, and not watched since.
    listed: BTreeSet<KeyRange>,
    /// The revisions in the responses to the process's own writes.
    written: BTreeSet<i64>,
}

struct Watch {
    range: KeyRange,
    /// The first revision that the process needs; `None` until the server says what "now" is.
    start: Option<i64>,
    filters: Vec<FilterType>,
    state: State,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Requested(CallId),
    /// The server has created the watch, with this watch ID in the call's stream.
    Created(CallId, i64),
    Broken,
}

/// A range as in etcd's requests: an empty `end` means a single key, and `\0` means no upper bound.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct KeyRange {
    start: Vec<u8>,
    end: Vec<u8>,
}

impl KeyRange {
    fn contains(&self, key: &[u8]) -> bool {
        match &self.end[..] {
            [] => key == self.start,
            end => key >= &self.start[..] && (end == [0] || key < end),
        }
    }

    fn covers(&self, other: &Self) -> bool {
        let has_end =
            other.end.is_empty() || self.end == [0] || other.end != [0] && other.end <= self.end;
        self.contains(&other.start) && has_end
    }
}

impl Watch {
    fn is_in(&self, call: CallId) -> bool {
        matches!(self.state, State::Requested(own) | State::Created(own, _) if own == call)
    }

    fn wants(&self, write: &Write) -> bool {
        let filter =
            if write.kind == EventType::Put { FilterType::Noput } else { FilterType::Nodelete };
        self.start.is_some_and(|start| start <= write.revision) && !self.filters.contains(&filter)
    }
}

impl Watches {
    pub(super) fn handle_request(&mut self, call: CallId, method: &str, message: &[u8]) {
        match (method == "Watch").then(|| decode::<WatchRequest>(message).request_union).flatten() {
            Some(RequestUnion::CreateRequest(request)) => self.create(call, &request),
            Some(RequestUnion::CancelRequest(request)) => {
                self.all.retain(|watch| watch.state != State::Created(call, request.watch_id));
            }
            Some(RequestUnion::ProgressRequest(_)) | None => {}
        }
    }

    pub(super) fn handle_response(
        &mut self,
        call: CallId,
        method: &str,
        request: &[u8],
        response: &[u8],
    ) {
        // Every response begins with its header.
        let revision =
            || decode::<LeaseRevokeResponse>(response).header.unwrap_or_default().revision;
        match method {
            "Watch" => self.update(call, decode(response)),
            "Range" => self.read(decode(request), revision()),
            "Txn" => {
                let TxnRequest { success, failure, .. } = decode(request);
                let operations =
                    if decode::<TxnResponse>(response).succeeded { success } else { failure };
                for operation in operations.into_iter().filter_map(|it| it.request) {
                    if let Request::RequestRange(range) = operation {
                        self.read(range, revision());
                    } else {
                        self.written.insert(revision());
                    }
                }
            }
            _ if describe::request(method, request).may_write => {
                self.written.insert(revision());
            }
            _ => {}
        }
    }

    pub(super) fn handle_end(&mut self, call: CallId, end: CallEnd) {
        self.all.retain(|watch| end != CallEnd::Cancelled || !watch.is_in(call));
        self.all.iter_mut().filter(|it| it.is_in(call)).for_each(|it| it.state = State::Broken);
    }

    pub(super) fn has_watch(&self, call: CallId) -> bool {
        self.all.iter().any(|watch| watch.is_in(call))
    }

    pub(super) fn missed_write(&self, history: &History, since: Duration) -> Option<String> {
        let missed = |(key, writes): (&[u8], &[Write])| {
            let reads = self
                .reads
                .iter()
                .filter(|(range, _)| range.contains(key))
                .map(|(_, revision)| revision);
            let own =
                writes.iter().rev().map(|it| &it.revision).find(|it| self.written.contains(it));
            let known =
                reads.chain(self.events.get(key)).chain(own).max().copied().unwrap_or_default();
            writes.iter().filter(|it| it.revision > known && it.at < since).find_map(|write| {
                let Watch { range, .. } = self.all.iter().find(|it| it.range.contains(key) && it.wants(write))?;
                Some(format!(
                    "watches {}, but the {} of {} at revision {} has reached it by neither an event nor a read. Resume \
                     a watch after its last event, and read the range again if that is compacted",
                    describe::keys(&range.start, &range.end),
                    write.kind.as_str_name().to_lowercase(),
                    describe::key(key),
                    write.revision
                ))
            })
        };
        history.by_key().find_map(missed)
    }

    /// Records a new watch. It continues from a broken watch of the same range, or from the preceding read of that
    /// range.
    fn create(&mut self, call: CallId, request: &WatchCreateRequest) {
        let range = KeyRange { start: request.key.clone(), end: request.range_end.clone() };
        let broken = self.all.extract_if(.., |it| it.state == State::Broken && it.range == range);
        let inherited = broken.filter_map(|it| it.start).min();
        let listed = self.listed.take(&range).map(|range| self.reads[&range] + 1);
        let requested = (request.start_revision > 0).then_some(request.start_revision);
        let start = inherited.into_iter().chain(requested.or(listed)).min();
        self.all.push(Watch {
            range,
            start,
            filters: request.filters().collect(),
            state: State::Requested(call),
        });
    }

    fn update(&mut self, call: CallId, response: WatchResponse) {
        let created = State::Created(call, response.watch_id);
        let state = if response.created { State::Requested(call) } else { created };
        if let Some(watch) = self.all.iter_mut().find(|it| it.state == state) {
            watch.start.get_or_insert(response.header.unwrap_or_default().revision + 1);
            watch.state = if response.canceled { State::Broken } else { created };
        }
        for kv in response.events.into_iter().filter_map(|event| event.kv) {
            let last = self.events.entry(kv.key).or_default();
            *last = kv.mod_revision.max(*last);
        }
    }

    fn read(&mut self, request: RangeRequest, present: i64) {
        let range = KeyRange { start: request.key, end: request.range_end };
        self.all.retain(|it| it.state != State::Broken || !range.covers(&it.range));
        self.listed.insert(range.clone());
        let last = self.reads.entry(range).or_default();
        *last = (if request.revision > 0 { request.revision } else { present }).max(*last);
    }
}
