//! The watches of one stream, without I/O. Each is a cursor into the history, so a slow client holds no buffer and
//! delays no commit: its watch falls behind until a compaction cancels it. A watch that has caught up is idle, and
//! costs nothing until its subscription fires.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Bound;

use prost::Message as _;

use crate::key_space::{KeyRange, View};
use crate::knobs::CHANGES_PER_POLL;
use crate::knobs::refusing::STREAM_BYTES;
use crate::proto::etcdserverpb::watch_create_request::FilterType;
use crate::proto::etcdserverpb::watch_request::RequestUnion;
use crate::proto::etcdserverpb::{WatchCreateRequest, WatchResponse};
use crate::proto::header_at;
use crate::proto::mvccpb::Event;
use crate::subscriptions::Subscriber;

#[cfg(test)]
mod tests;

/// The watch ID of a response that is for no single watch.
const ALL: i64 = -1;
/// What a watch counts towards the limit of its stream, besides its keys.
const WATCH_BYTES: usize = 256;

pub(crate) struct Watches {
    watches: BTreeMap<i64, Watch>,
    /// The watches to poll: all that are not idle, and idle ones whose progress notification is due.
    active: BTreeSet<i64>,
    subscriber: Subscriber,
    bytes: usize,
    next_id: i64,
    /// The watch that was polled last. Watches are polled round-robin, starting after this one.
    served_last: Option<i64>,
    wants_progress: bool,
    batch_bytes: usize,
    ready: VecDeque<WatchResponse>,
}

/// What a poll has found.
#[derive(PartialEq, Debug)]
pub(crate) enum Polled {
    Responded,
    /// The poll has used up its budget. The caller yields to other tasks, and polls again.
    Busy,
    /// Nothing happens before a subscription fires, or before this revision.
    IdleUntil(Option<i64>),
}

struct Watch {
    request: WatchCreateRequest,
    /// The first revision that the watch has not seen.
    next: i64,
    /// Whether the watch has been polled without being cancelled. Only then may it get just-compacted events.
    has_started: bool,
    /// Whether the watch is subscribed. If so, `next` may be out of date.
    is_idle: bool,
    progress: Progress,
}

/// Where a watch stands in the interval of progress notifications.
#[derive(Clone, Copy, PartialEq)]
enum Progress {
    Quiet,
    HadEvents,
    Due,
}

impl Watches {
    /// A response ends with the revision at which it reaches `batch_bytes`.
    pub(crate) fn new(batch_bytes: usize, subscriber: Subscriber) -> Self {
        let (watches, active, ready) = Default::default();
        Self {
            watches,
            active,
            subscriber,
            bytes: 0,
            next_id: 0,
            served_last: None,
            wants_progress: false,
            // An empty response must not count as full, or no watch would move.
            batch_bytes: batch_bytes.max(1),
            ready,
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.watches.is_empty()
    }

    pub(crate) fn handle_request(&mut self, revision: i64, request: RequestUnion) {
        let header = header_at(revision);
        match request {
            RequestUnion::CreateRequest(request) => {
                let response = match self.create(revision, request) {
                    Ok(watch_id) => WatchResponse { watch_id, ..WatchResponse::default() },
                    Err(cancel_reason) => WatchResponse {
                        watch_id: ALL,
                        canceled: true,
                        cancel_reason,
                        ..WatchResponse::default()
                    },
                };
                self.ready.push_back(WatchResponse { header, created: true, ..response });
            }
            RequestUnion::CancelRequest(request) => {
                let watch_id = request.watch_id;
                if self.remove(watch_id) {
                    self.ready.push_back(WatchResponse {
                        header,
                        watch_id,
                        canceled: true,
                        ..WatchResponse::default()
                    });
                }
            }
            RequestUnion::ProgressRequest(_) => self.wants_progress = !self.watches.is_empty(),
        }
    }

    /// Handles the end of a progress interval: a notification becomes due for each watch that wants one and had no
    /// events.
    pub(crate) fn handle_progress_timeout(&mut self) {
        for (id, watch) in self.watches.iter_mut().filter(|(_, it)| it.request.progress_notify) {
            if watch.progress == Progress::HadEvents {
                watch.progress = Progress::Quiet;
            } else {
                watch.progress = Progress::Due;
                self.active.insert(*id);
            }
        }
    }

    /// Waits until there may be something to [`advance`](Self::advance).
    pub(crate) async fn woken(&self) {
        self.subscriber.woken().await;
    }

    /// Returns the next queued response. The caller must drain the queue before any other call, since fragments must
    /// not be separated.
    pub(crate) fn poll_response(&mut self) -> Option<WatchResponse> {
        self.ready.pop_front()
    }

    /// Moves watches towards the view's revision, until one has a response.
    pub(crate) fn advance(&mut self, view: View<'_>) -> Polled {
        for (id, revision) in self.subscriber.take_fired() {
            let watch = self.watches.get_mut(&id).expect("a removed watch is unsubscribed");
            watch.next = watch.next.max(revision);
            watch.is_idle = false;
            self.active.insert(id);
        }
        let mut budget = CHANGES_PER_POLL.get();
        while let Some(watch_id) = self.next_turn() {
            let watch = self.watches.get_mut(&watch_id).expect("an active watch exists");
            let response = watch.poll(view, self.batch_bytes, &mut budget);
            let is_current = watch.next > view.revision;
            watch.is_idle = watch.is_idle
                || is_current && self.subscriber.subscribe(watch_id, watch.range(), view.revision);
            if watch.is_idle {
                self.active.remove(&watch_id);
            }
            if let Some(response) = response {
                let may_split = watch.request.fragment;
                self.respond(WatchResponse { watch_id, ..response }, may_split);
                return Polled::Responded;
            }
            if is_current && !watch.is_idle {
                return Polled::IdleUntil(Some(view.revision + 1));
            }
            budget = budget.saturating_sub(1);
            if budget == 0 {
                return Polled::Busy;
            }
        }
        if !self.wants_progress {
            return Polled::IdleUntil(None);
        }
        // Progress would make the client of a watch from a future revision resume too early.
        let last_start = self.watches.values().map(|watch| watch.next - 1).max();
        if last_start > Some(view.revision) {
            return Polled::IdleUntil(last_start);
        }
        self.wants_progress = false;
        self.ready.push_back(WatchResponse { watch_id: ALL, ..progress(view.revision) });
        Polled::Responded
    }

    fn next_turn(&mut self) -> Option<i64> {
        let after = self.served_last.map_or(Bound::Unbounded, Bound::Excluded);
        self.served_last =
            self.active.range((after, Bound::Unbounded)).next().or(self.active.first()).copied();
        self.served_last
    }

    fn create(&mut self, revision: i64, mut request: WatchCreateRequest) -> Result<i64, String> {
        // Drop duplicate and unknown filters, because each event is compared with the whole list.
        let filters = [FilterType::Noput, FilterType::Nodelete].map(i32::from);
        request.filters =
            filters.into_iter().filter(|filter| request.filters.contains(filter)).collect();
        if request.key.is_empty() {
            request.key = vec![0];
        }
        if KeyRange::new(&request.key, &request.range_end).is_empty() {
            return Err("mvcc: watcher range is empty".to_owned());
        }
        if self.bytes + size_of(&request) > STREAM_BYTES.get() {
            let count = self.watches.len();
            let limit = STREAM_BYTES.get() >> 20;
            return Err(format!(
                "the {count} watches of this stream take {limit} MiB; cancel some, or open another"
            ));
        }
        let mut id = request.watch_id;
        if id == 0 {
            id = (self.next_id..)
                .find(|id| !self.watches.contains_key(id))
                .expect("there are few watches");
            self.next_id = id + 1;
        } else if self.watches.contains_key(&id) {
            return Err("mvcc: duplicate watch ID provided on the WatchStream".to_owned());
        }
        let next = if request.start_revision == 0 { revision + 1 } else { request.start_revision };
        self.bytes += size_of(&request);
        let progress = Progress::Quiet;
        self.watches
            .insert(id, Watch { request, next, has_started: false, is_idle: false, progress });
        self.active.insert(id);
        Ok(id)
    }

    fn remove(&mut self, id: i64) -> bool {
        self.active.remove(&id);
        self.subscriber.unsubscribe(id);
        let Some(watch) = self.watches.remove(&id) else { return false };
        self.bytes -= size_of(&watch.request);
        true
    }

    fn respond(&mut self, mut response: WatchResponse, may_split: bool) {
        if response.canceled {
            self.remove(response.watch_id);
        }
        if may_split {
            let mut bytes = 0;
            let events = std::mem::take(&mut response.events);
            for event in events {
                bytes += event.encoded_len();
                if bytes > self.batch_bytes && !response.events.is_empty() {
                    let events = std::mem::take(&mut response.events);
                    self.ready.push_back(WatchResponse {
                        events,
                        fragment: true,
                        ..response.clone()
                    });
                    bytes = event.encoded_len();
                }
                response.events.push(event);
            }
        }
        self.ready.push_back(response);
    }
}

impl Watch {
    /// Whether the watch has seen exactly the events up to this revision. A watch from a future revision has not, because a
    /// progress notification would make its client resume too early.
    fn is_at(&self, revision: i64) -> bool {
        self.next == revision + 1
    }

    fn range(&self) -> KeyRange<'_> {
        KeyRange::new(&self.request.key, &self.request.range_end)
    }

    fn poll(
        &mut self,
        view: View<'_>,
        batch_bytes: usize,
        budget: &mut usize,
    ) -> Option<WatchResponse> {
        let compacted = view.history.compacted();
        let mut events = Vec::new();
        if self.is_idle {
            self.next = self.next.max(view.revision + 1);
        }
        if self.next < compacted {
            if let Some(missed) =
                view.history.just_compacted(self.next).filter(|_| self.has_started)
            {
                events.extend(missed.filter_map(|event| self.select(event)));
            } else if !view.history.was_quiet(self.range(), self.next, self.wants(true), budget) {
                return Some(WatchResponse {
                    canceled: true,
                    compact_revision: compacted,
                    ..progress(view.revision)
                });
            }
            self.next = compacted;
        }
        self.has_started = true;
        if events.is_empty() && self.next <= view.revision {
            events = self.read(view, batch_bytes, budget);
        }
        if !events.is_empty() {
            self.progress = Progress::HadEvents;
            return Some(WatchResponse { events, ..progress(self.next - 1) });
        }
        if self.progress == Progress::Due && self.is_at(view.revision) {
            self.progress = Progress::Quiet;
            return Some(progress(view.revision));
        }
        None
    }

    /// Reads whole revisions, and moves the cursor past them.
    fn read(&mut self, view: View<'_>, batch_bytes: usize, budget: &mut usize) -> Vec<Event> {
        let mut events = Vec::new();
        let mut bytes = 0;
        let mut last = None;
        let mut end = view.revision + 1;
        for (revision, change) in view.history.changes_from(self.range(), self.next) {
            let is_full = bytes >= batch_bytes || *budget == 0;
            if revision >= end || is_full && last != Some(revision) {
                end = end.min(revision);
                break;
            }
            last = Some(revision);
            *budget = budget.saturating_sub(1);
            if let Some((key, version)) =
                change.filter(|(_, version)| self.wants(version.is_live()))
            {
                let event = view.history.event(key, version, self.request.prev_kv);
                bytes += event.encoded_len();
                events.push(event);
            }
        }
        self.next = end;
        events
    }

    fn wants(&self, is_put: bool) -> bool {
        !self
            .request
            .filters
            .contains(&if is_put { FilterType::Noput } else { FilterType::Nodelete }.into())
    }

    fn select(&self, event: &Event) -> Option<Event> {
        let kv = event
            .kv
            .as_ref()
            .filter(|kv| self.range().contains(&kv.key) && self.wants(kv.version > 0))?;
        Some(Event {
            r#type: event.r#type,
            kv: Some(kv.clone()),
            prev_kv: event.prev_kv.as_ref().filter(|_| self.request.prev_kv).cloned(),
        })
    }
}

fn progress(revision: i64) -> WatchResponse {
    WatchResponse { header: header_at(revision), ..WatchResponse::default() }
}

fn size_of(request: &WatchCreateRequest) -> usize {
    request.key.len() + request.range_end.len() + WATCH_BYTES
}
