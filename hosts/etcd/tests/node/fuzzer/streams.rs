//! Watch and Observe streams, which advance only when their client reads.

use std::collections::{BTreeMap, VecDeque};
use std::task::Poll;

use futures_util::stream::{self, BoxStream};
use futures_util::{FutureExt as _, StreamExt as _};
use lessor_etcd::proto::etcdserverpb::watch_request::RequestUnion;
use lessor_etcd::proto::etcdserverpb::{WatchCreateRequest, WatchRequest, WatchResponse};
use lessor_etcd::proto::mvccpb::{Event, KeyValue};
use lessor_etcd::proto::v3electionpb::{LeaderRequest, LeaderResponse};
use lessor_etcd::{Error, Node};
use tokio::sync::mpsc;

use super::locks::NAME;
use super::spec::{KeySpace, contains, kv};

/// How often one read polls a stream. A busy one yields between its polls of the history.
const POLLS: usize = 3;

/// Each watch gets exactly its events, in whole revisions, unless it is told of a compaction.
pub(super) struct WatchStream {
    /// `None` once the client has half-closed the stream.
    pub(super) requests: Option<mpsc::UnboundedSender<WatchRequest>>,
    has_ended: bool,
    responses: BoxStream<'static, Result<WatchResponse, Error>>,
    creating: VecDeque<WatchCreateRequest>,
    /// Each watch's request, with the first revision that it has not seen.
    pub(super) watches: BTreeMap<i64, WatchCreateRequest>,
    fragments: Vec<Event>,
}

/// An observer sees leaders in order, and in the end the current one.
pub(super) struct Observer {
    responses: BoxStream<'static, Result<LeaderResponse, Error>>,
    last: Option<KeyValue>,
    revision: i64,
}

impl WatchStream {
    pub(super) fn open(node: &Node) -> Self {
        let (requests, mut sent) = mpsc::unbounded_channel();
        let responses = node.watch(stream::poll_fn(move |cx| sent.poll_recv(cx))).fuse().boxed();
        Self {
            requests: Some(requests),
            has_ended: false,
            responses,
            creating: VecDeque::new(),
            watches: BTreeMap::new(),
            fragments: Vec::new(),
        }
    }

    pub(super) fn send(&mut self, request: RequestUnion) {
        if let RequestUnion::CreateRequest(create) = &request {
            self.creating.push_back(create.clone());
        }
        self.requests
            .as_ref()
            .unwrap()
            .send(WatchRequest { request_union: Some(request) })
            .unwrap();
    }

    pub(super) fn read(&mut self, state: &KeySpace) -> Result<Option<WatchResponse>, Error> {
        let Poll::Ready(response) = poll(&mut self.responses) else { return Ok(None) };
        let response = response.transpose()?;
        self.has_ended = response.is_none();
        assert!(!self.has_ended || self.is_done(), "a stream that is in use has ended");
        response.iter().for_each(|response| self.check(state, response));
        Ok(response)
    }

    pub(super) fn is_current(&self, state: &KeySpace) -> bool {
        let is_current = |watch| events(state, watch, i64::MAX).is_empty();
        self.creating.is_empty()
            && self.watches.values().all(is_current)
            && self.has_ended == self.is_done()
    }

    fn is_done(&self) -> bool {
        self.requests.is_none() && self.creating.is_empty() && self.watches.is_empty()
    }

    fn check(&mut self, state: &KeySpace, response: &WatchResponse) {
        let revision = response.header.unwrap().revision;
        let id = response.watch_id;
        if response.created {
            let mut watch = self.creating.pop_front().expect("a watch was requested");
            if watch.start_revision == 0 {
                watch.start_revision = revision + 1;
            }
            assert_eq!(response.canceled, id == -1, "only a refused watch has no ID");
            let is_new = response.canceled || self.watches.insert(id, watch).is_none();
            return assert!(is_new, "two watches have the ID {id}");
        }
        if response.canceled {
            let next = self.watches.remove(&id).expect("a watch ends once").start_revision;
            let compacted = response.compact_revision;
            let is_right = compacted == 0 || next < compacted && compacted <= state.compacted;
            return assert!(is_right, "a watch at {next} is told of a compaction at {compacted}");
        }
        self.fragments.extend_from_slice(&response.events);
        if response.fragment {
            return;
        }
        let mut found = std::mem::take(&mut self.fragments);
        assert!(id == -1 || self.watches.contains_key(&id), "watch {id} does not exist");
        for (_, watch) in self.watches.iter_mut().filter(|(own, _)| id == -1 || id == **own) {
            let expected = events(state, watch, revision);
            // A compaction takes the previous values with it.
            for (found, expected) in found.iter_mut().zip(&expected) {
                if found.prev_kv.is_none() && kv(found).mod_revision <= state.compacted {
                    found.prev_kv.clone_from(&expected.prev_kv);
                }
            }
            assert_eq!(found, expected, "the events up to revision {revision} of {watch:?}");
            assert!(revision + 1 >= watch.start_revision, "{watch:?} goes back to {revision}");
            watch.start_revision = revision + 1;
        }
    }
}

/// The events that a watch has yet to see, up to a revision.
fn events(state: &KeySpace, watch: &WatchCreateRequest, end: i64) -> Vec<Event> {
    let start = if watch.key.is_empty() { &[0][..] } else { &watch.key };
    let is_wanted = |event: &&Event| {
        let KeyValue { key, mod_revision, .. } = kv(event);
        *mod_revision <= end
            && contains(start, &watch.range_end, key)
            && !watch.filters.contains(&event.r#type)
    };
    let shown = |event: &Event| Event {
        prev_kv: event.prev_kv.clone().filter(|_| watch.prev_kv),
        ..event.clone()
    };
    state.events(watch.start_revision).filter(is_wanted).map(shown).collect()
}

impl Observer {
    pub(super) fn open(node: &Node, state: &KeySpace) -> Self {
        let responses = node.observe(&LeaderRequest { name: NAME.to_vec() }).boxed();
        Self { responses, last: None, revision: state.revision() - 1 }
    }

    pub(super) fn read(&mut self, state: &KeySpace) -> Result<Option<LeaderResponse>, Error> {
        let Poll::Ready(response) = poll(&mut self.responses) else { return Ok(None) };
        let response = response.expect("an observer ends only after an error")?;
        let revision = response.header.unwrap().revision;
        assert!(
            revision > self.revision && response.kv != self.last,
            "a stale leader: {response:?}"
        );
        assert_eq!(response.kv.as_ref(), state.leader_at(revision, NAME), "at revision {revision}");
        // An observer that has fallen behind a compaction skips ahead.
        let may_skip = self.last.is_none() || self.revision + 1 < state.compacted;
        let unseen = (self.revision + 1..revision).filter(|_| !may_skip);
        let mut unseen = unseen.filter_map(|revision| state.leader_at(revision, NAME));
        assert_eq!(unseen.find(|it| Some(*it) != self.last.as_ref()), None, "a leader was skipped");
        self.revision = revision;
        self.last.clone_from(&response.kv);
        Ok(Some(response))
    }

    pub(super) fn is_current(&self, state: &KeySpace) -> bool {
        state.leader_at(state.revision(), NAME).is_none_or(|it| Some(it) == self.last.as_ref())
    }
}

fn poll<T>(stream: &mut BoxStream<'static, T>) -> Poll<Option<T>> {
    let polled = (0..POLLS).find_map(|_| tokio::task::unconstrained(stream.next()).now_or_never());
    polled.map_or(Poll::Pending, Poll::Ready)
}
