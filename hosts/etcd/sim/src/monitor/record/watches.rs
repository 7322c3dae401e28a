//! The ranges whose changes a process expects to be told.

use std::collections::BTreeMap;

use lessor_etcd::proto::etcdserverpb::watch_create_request::FilterType;
use lessor_etcd::proto::etcdserverpb::watch_request::RequestUnion;
use lessor_etcd::proto::etcdserverpb::{WatchCreateRequest, WatchRequest, WatchResponse};
use lessor_etcd::proto::mvccpb::event::EventType;

use super::seen::{KeyRange, Seen};
use crate::monitor::history::Write;
use crate::monitor::{CallEnd, CallId};

#[derive(Default)]
pub(in crate::monitor) struct Watches {
    /// The watches, in the order of their requests. A broken watch stays until the process replaces it or reads its
    /// range.
    all: Vec<Watch>,
    /// For each stream, the ID that the server gives to the next watch without one.
    next_ids: BTreeMap<CallId, i64>,
}

struct Watch {
    range: KeyRange,
    /// The first revision that the process needs; `None` until the server says what "now" is.
    start: Option<i64>,
    filters: Vec<FilterType>,
    call: CallId,
    /// The watch's ID in that call's stream.
    id: i64,
    state: State,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Requested,
    /// The process has cancelled the watch, and the response that creates it is still to come.
    Withdrawn,
    Created,
    Broken,
}

impl Watches {
    pub(super) fn handle_request(&mut self, call: CallId, request: WatchRequest, seen: &mut Seen) {
        match request.request_union {
            Some(RequestUnion::CreateRequest(request)) => self.create(call, &request, seen),
            Some(RequestUnion::CancelRequest(request)) => self.all.retain_mut(|watch| {
                let is_named = watch.call == call && watch.id == request.watch_id;
                if is_named && watch.state == State::Requested {
                    watch.state = State::Withdrawn;
                }
                !is_named || watch.state != State::Created
            }),
            Some(RequestUnion::ProgressRequest(_)) | None => {}
        }
    }

    pub(super) fn handle_response(&mut self, call: CallId, response: &WatchResponse) {
        // The server creates a stream's watches in the order of their requests.
        let is_meant = |watch: &Watch| match watch.state {
            State::Requested | State::Withdrawn => response.created,
            State::Created => !response.created && watch.id == response.watch_id,
            State::Broken => false,
        };
        let Some(position) = self.all.iter().position(|it| it.call == call && is_meant(it)) else {
            return;
        };
        let watch = &mut self.all[position];
        if watch.state == State::Withdrawn {
            self.all.remove(position);
            return;
        }
        watch.id = response.watch_id;
        watch.start.get_or_insert(response.header.unwrap_or_default().revision + 1);
        watch.state = if response.canceled { State::Broken } else { State::Created };
    }

    pub(super) fn handle_read(&mut self, range: &KeyRange) {
        self.all.retain(|it| it.state != State::Broken || !range.covers(&it.range));
    }

    pub(super) fn handle_end(&mut self, call: CallId, end: CallEnd) {
        self.next_ids.remove(&call);
        self.all.retain_mut(|watch| {
            if watch.call != call || watch.state == State::Broken {
                return true;
            }
            std::mem::replace(&mut watch.state, State::Broken) != State::Withdrawn
                && end != CallEnd::Cancelled
        });
    }

    pub(super) fn has_watch(&self, call: CallId) -> bool {
        let is_live = |watch: &Watch| matches!(watch.state, State::Requested | State::Created);
        self.all.iter().any(|watch| watch.call == call && is_live(watch))
    }

    /// Returns the range of a watch from which the process expects this write of the key.
    pub(in crate::monitor) fn expecting(&self, key: &[u8], write: &Write) -> Option<&KeyRange> {
        let filter =
            if write.kind == EventType::Put { FilterType::Noput } else { FilterType::Nodelete };
        let expects = |watch: &&Watch| {
            watch.state != State::Withdrawn
                && watch.range.contains(key)
                && watch.start.is_some_and(|start| start <= write.revision)
                && !watch.filters.contains(&filter)
        };
        self.all.iter().find(expects).map(|watch| &watch.range)
    }

    /// Records a new watch. It continues from a broken watch of the same range, or from the preceding read of that
    /// range.
    fn create(&mut self, call: CallId, request: &WatchCreateRequest, seen: &mut Seen) {
        let range = KeyRange { start: request.key.clone(), end: request.range_end.clone() };
        let broken = self.all.extract_if(.., |it| it.state == State::Broken && it.range == range);
        let inherited = broken.filter_map(|it| it.start).min();
        let listed = seen.take_listing(&range).map(|revision| revision + 1);
        let requested = (request.start_revision > 0).then_some(request.start_revision);
        let start = inherited.into_iter().chain(requested.or(listed)).min();
        let id = if request.watch_id == 0 {
            let next = self.next_ids.entry(call).or_default();
            std::mem::replace(next, *next + 1)
        } else {
            request.watch_id
        };
        let filters = request.filters().collect();
        self.all.push(Watch { range, start, filters, call, id, state: State::Requested });
    }
}
