//! Watch and Observe streams, which advance only when their client reads.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::task::Poll;

use futures_util::stream::{self, BoxStream};
use futures_util::{FutureExt as _, StreamExt as _};
use lessor_etcd::internal::knobs::refusing::STREAM_BYTES;
use lessor_etcd::proto::etcdserverpb::watch_request::RequestUnion;
use lessor_etcd::proto::etcdserverpb::{WatchCreateRequest, WatchRequest, WatchResponse};
use lessor_etcd::proto::mvccpb::{Event, KeyValue};
use lessor_etcd::proto::v3electionpb::{LeaderRequest, LeaderResponse};
use lessor_etcd::{Error, Node};
use test_support::etcd::spec::{KeySpace, contains, kv};
use tokio::sync::mpsc;

use super::faults::Faults;
use super::locks::NAME;
use super::words::{difference, fields};

/// How often one read polls a stream. A busy one yields between its polls of the history.
const POLLS: usize = 3;
/// What a watch counts towards the limit of its stream, besides its keys.
const WATCH_BYTES: usize = 256;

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
    /// The IDs of the cancel requests without a response, and the watches that they must still end.
    cancels: Vec<i64>,
    ending: BTreeSet<i64>,
    awaits_progress: bool,
    /// The member's faults before the stream.
    faults: Faults,
}

/// An observer sees leaders in order, and in the end the current one.
pub(super) struct Observer {
    responses: BoxStream<'static, Result<LeaderResponse, Error>>,
    last: Option<KeyValue>,
    revision: i64,
    faults: Faults,
}

/// What a stream owes its client.
pub(super) enum Pending {
    Response(&'static str),
    Event(i64, Box<Event>),
    Leader(KeyValue),
}

impl WatchStream {
    pub(super) fn open(node: &Node, faults: Faults) -> Self {
        let (requests, mut sent) = mpsc::unbounded_channel();
        let responses = node.watch(stream::poll_fn(move |cx| sent.poll_recv(cx))).fuse().boxed();
        Self {
            requests: Some(requests),
            has_ended: false,
            responses,
            creating: VecDeque::new(),
            watches: BTreeMap::new(),
            fragments: Vec::new(),
            cancels: Vec::new(),
            ending: BTreeSet::new(),
            awaits_progress: false,
            faults,
        }
    }

    pub(super) fn send(&mut self, request: RequestUnion) {
        match &request {
            RequestUnion::CreateRequest(create) => self.creating.push_back(create.clone()),
            RequestUnion::CancelRequest(cancel) => {
                self.cancels.push(cancel.watch_id);
                self.ending.insert(cancel.watch_id);
            }
            RequestUnion::ProgressRequest(_) => self.awaits_progress = true,
        }
        self.requests
            .as_ref()
            .unwrap()
            .send(WatchRequest { request_union: Some(request) })
            .unwrap();
    }

    pub(super) fn read(
        &mut self,
        state: &KeySpace,
        faults: Faults,
    ) -> Result<Option<WatchResponse>, Error> {
        let Poll::Ready(response) = poll(&mut self.responses) else { return Ok(None) };
        let response = response.transpose().inspect_err(|&error| {
            let faults = faults.since(self.faults);
            // etcd's Go client gives up its watches after `NoLeader`, so the stream must say `Lagging` instead.
            let is_excused = error != Error::NoLeader && faults.explain(error, false)
                || error == Error::Lagging && faults.explain(Error::NoLeader, false);
            assert!(
                is_excused,
                "a watch stream fails with {error:?}; expected a response, as {faults}"
            );
        })?;
        self.has_ended = response.is_none();
        assert!(
            !self.has_ended || self.is_done(),
            "a watch stream ends while in use; expected it to stay open"
        );
        response.iter().for_each(|response| self.check(state, response));
        Ok(response)
    }

    /// What the stream has yet to send.
    pub(super) fn pending(&self, state: &KeySpace) -> Option<Pending> {
        let missing = |(id, watch): (&i64, _)| {
            Some(Pending::Event(*id, events(state, watch, i64::MAX).into_iter().next()?.into()))
        };
        // A progress response would make the client of a watch from a future revision resume too early.
        let has_begun = self.watches.values().all(|it| it.start_revision <= state.revision() + 1);
        let response = if !self.creating.is_empty() {
            "a response to a create request"
        } else if !self.ending.is_empty() {
            "a response to a cancel request"
        } else if self.awaits_progress && has_begun {
            "a response to a progress request"
        } else if self.has_ended != self.is_done() {
            "the end of its half-closed stream"
        } else {
            return self.watches.iter().find_map(missing);
        };
        Some(Pending::Response(response))
    }

    pub(super) fn is_in_use(&self) -> bool {
        !self.creating.is_empty() || !self.watches.is_empty()
    }

    fn is_done(&self) -> bool {
        self.requests.is_none() && !self.is_in_use()
    }

    /// A part of the reason for which the stream must refuse a new watch.
    fn refusal(&self, watch: &WatchCreateRequest) -> Option<&'static str> {
        let all = self.watches.values().chain([watch]);
        let bytes: usize =
            all.map(|it| it.key.len().max(1) + it.range_end.len() + WATCH_BYTES).sum();
        if !contains(&watch.key, &watch.range_end, &watch.key) {
            Some("range is empty")
        } else if bytes > STREAM_BYTES.get() {
            Some("watches of this stream")
        } else {
            (watch.watch_id != 0 && self.watches.contains_key(&watch.watch_id))
                .then_some("duplicate")
        }
    }

    fn handle_created(&mut self, revision: i64, response: &WatchResponse) {
        let id = response.watch_id;
        let mut watch = self.creating.pop_front().expect("a watch is created without a request");
        if let Some(reason) = self.refusal(&watch) {
            let is_refused =
                response.canceled && id == -1 && response.cancel_reason.contains(reason);
            return assert!(
                is_refused,
                "{} gets {}; expected the refusal \"{reason}\"",
                fields(&watch),
                fields(response)
            );
        }
        let is_free = id != -1 && !self.watches.contains_key(&id);
        assert!(
            !response.canceled && is_free && [0, id].contains(&watch.watch_id),
            "{} gets {}; expected a watch with its own ID, or else an unused one",
            fields(&watch),
            fields(response)
        );
        if watch.start_revision == 0 {
            watch.start_revision = revision + 1;
        }
        self.watches.insert(id, watch);
    }

    fn handle_cancelled(&mut self, state: &KeySpace, id: i64, compacted: i64) {
        let next = self
            .watches
            .remove(&id)
            .expect("a watch that does not exist is cancelled")
            .start_revision;
        self.ending.remove(&id);
        self.awaits_progress &= !self.watches.is_empty();
        let is_compacted = next < compacted && compacted <= state.compacted;
        let request = self.cancels.iter().position(|it| *it == id && compacted == 0);
        assert!(
            is_compacted || request.is_some(),
            "watch {id} ends with compaction revision {compacted}; \
             expected its events from revision {next}, as the history starts at {}",
            state.compacted
        );
        if let Some(position) = request.filter(|_| !is_compacted) {
            self.cancels.remove(position);
        }
    }

    fn check(&mut self, state: &KeySpace, response: &WatchResponse) {
        let revision = response.header.expect("a response has no header").revision;
        let id = response.watch_id;
        if response.created {
            return self.handle_created(revision, response);
        }
        if response.canceled {
            return self.handle_cancelled(state, id, response.compact_revision);
        }
        self.awaits_progress &= id != -1;
        self.fragments.extend_from_slice(&response.events);
        if response.fragment {
            return;
        }
        let mut found = std::mem::take(&mut self.fragments);
        assert!(
            id == -1 || self.watches.contains_key(&id),
            "the unknown watch {id} gets a response; expected none"
        );
        for (own, watch) in self.watches.iter_mut().filter(|(own, _)| id == -1 || id == **own) {
            let expected = events(state, watch, revision);
            // A compaction takes the previous values with it.
            for (found, expected) in found.iter_mut().zip(&expected) {
                if found.prev_kv.is_none() && kv(found).mod_revision <= state.compacted {
                    found.prev_kv.clone_from(&expected.prev_kv);
                }
            }
            let next = watch.start_revision;
            assert!(
                found == expected,
                "for revisions {next} to {revision}, watch {own} gets the events {}",
                difference(&found, &expected)
            );
            assert!(
                revision + 1 >= next,
                "watch {own} goes back to revision {revision}; expected at least {}",
                next - 1
            );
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
    pub(super) fn open(node: &Node, state: &KeySpace, faults: Faults) -> Self {
        let responses = node.observe(&LeaderRequest { name: NAME.to_vec() }).boxed();
        Self { responses, last: None, revision: state.revision() - 1, faults }
    }

    pub(super) fn read(
        &mut self,
        state: &KeySpace,
        faults: Faults,
    ) -> Result<Option<LeaderResponse>, Error> {
        let Poll::Ready(response) = poll(&mut self.responses) else { return Ok(None) };
        let response =
            response.expect("an observer ends without an error").inspect_err(|&error| {
                let faults = faults.since(self.faults);
                assert!(
                    faults.explain(error, false),
                    "an observer fails with {error:?}; expected a response, as {faults}"
                );
            })?;
        let revision = response.header.expect("a response has no header").revision;
        assert!(
            revision > self.revision && response.kv != self.last,
            "an observer gets {}; expected a change after revision {}",
            fields(&response),
            self.revision
        );
        let leader = state.leader_at(revision, NAME);
        assert!(
            response.kv.as_ref() == leader,
            "for revision {revision}, an observer gets the leader {}",
            difference(&response.kv.as_ref(), &leader)
        );
        // An observer that has fallen behind a compaction skips ahead.
        let may_skip = self.last.is_none() || self.revision + 1 < state.compacted;
        let unseen = (self.revision + 1..revision).filter(|_| !may_skip);
        let mut unseen = unseen.filter_map(|revision| state.leader_at(revision, NAME));
        let skipped = unseen.find(|it| Some(*it) != self.last.as_ref());
        assert!(
            skipped.is_none(),
            "an observer skips to the leader {}",
            difference(&leader, &skipped)
        );
        self.revision = revision;
        self.last.clone_from(&response.kv);
        Ok(Some(response))
    }

    pub(super) fn pending(&self, state: &KeySpace) -> Option<Pending> {
        let leader = state.leader_at(state.revision(), NAME);
        leader.filter(|it| Some(*it) != self.last.as_ref()).cloned().map(Pending::Leader)
    }
}

impl fmt::Display for Pending {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Response(response) => f.write_str(response),
            Self::Event(id, event) => write!(f, "{} for watch {id}", fields(event)),
            Self::Leader(kv) => write!(f, "the leader {}", fields(kv)),
        }
    }
}

fn poll<T>(stream: &mut BoxStream<'static, T>) -> Poll<Option<T>> {
    let polled = (0..POLLS).find_map(|_| tokio::task::unconstrained(stream.next()).now_or_never());
    polled.map_or(Poll::Pending, Poll::Ready)
}
