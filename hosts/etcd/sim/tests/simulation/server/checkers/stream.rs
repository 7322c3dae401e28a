//! The protocol of one watch stream: creation, cancellation, IDs and fragments.

use std::collections::{BTreeMap, VecDeque};

use lessor_etcd::Settings;
use lessor_etcd::internal::knobs::refusing::STREAM_BYTES;
use lessor_etcd::proto::etcdserverpb::{WatchCreateRequest, WatchResponse};
use test_support::etcd::spec::{self, contains};

use super::watch::WatchChecker;
use crate::server::model::{Model, sample};
use crate::server::property::Property::{Monotonic, Stream};
use crate::server::property::{Violation, violated};

/// The watch ID of a response that is for no single watch.
pub(crate) const ALL: i64 = -1;

pub(crate) struct StreamChecker {
    settings: Settings,
    /// The requests without a response, in order.
    sent: VecDeque<Sent>,
    progress_requests: u32,
    watches: BTreeMap<i64, WatchChecker>,
    /// The fragments received so far, joined into one response.
    partial: Option<WatchResponse>,
}

pub(crate) enum Sent {
    /// A create request, with the highest revision that the node had returned.
    Create(WatchChecker, i64),
    Cancel(i64),
    Progress,
}

impl StreamChecker {
    pub(crate) fn new(settings: Settings) -> Self {
        let (sent, progress_requests, watches, partial) = Default::default();
        Self { settings, sent, progress_requests, watches, partial }
    }

    pub(crate) fn note(&mut self, sent: Sent) {
        match sent {
            Sent::Progress => self.progress_requests += 1,
            Sent::Create(..) | Sent::Cancel(_) => self.sent.push_back(sent),
        }
    }

    pub(crate) fn ids(&self) -> Vec<i64> {
        self.watches.keys().copied().collect()
    }

    /// Whether every request has its response, and every watch its events.
    pub(crate) fn is_current(&self, model: &Model) -> bool {
        self.sent.iter().all(|sent| self.is_ignored(sent))
            && self.watches.values().all(|watch| watch.is_current(model))
    }

    /// The server ends a stream without an error only if it is half-closed, and has no watch left.
    pub(crate) fn check_end(&self, is_half_closed: bool) -> Result<(), Violation> {
        let is_idle = self.watches.is_empty() && self.sent.iter().all(|sent| self.is_ignored(sent));
        Stream.require(is_half_closed && is_idle, || "a stream that is in use ends".to_owned())
    }

    /// The watches that a client resumes on its next stream.
    pub(crate) fn into_watches(self) -> Vec<WatchChecker> {
        let requested = self.sent.into_iter().filter_map(|sent| match sent {
            Sent::Create(watch, _) => Some(watch),
            Sent::Cancel(_) | Sent::Progress => None,
        });
        self.watches.into_values().chain(requested).collect()
    }

    pub(crate) fn check(
        &mut self,
        model: &Model,
        response: &WatchResponse,
    ) -> Result<(), Violation> {
        let Some(response) = self.join(response)? else { return Ok(()) };
        let id = response.watch_id;
        let unexpected = || format!("unexpected {response:?}");
        if response.created {
            return self.check_created(model, &response);
        }
        if id == ALL {
            Stream.require(self.progress_requests > 0 && response.events.is_empty(), unexpected)?;
            self.progress_requests -= 1;
            return self.watches.values_mut().try_for_each(|watch| watch.check(model, &response));
        }
        Stream.require(self.watches.contains_key(&id), unexpected)?;
        let request = self.watches[&id].request();
        if !response.canceled {
            Stream.require(request.progress_notify || !response.events.is_empty(), unexpected)?;
            return self.watches.get_mut(&id).unwrap().check(model, &response);
        }
        if response.compact_revision != 0 {
            return self.watches.remove(&id).unwrap().check(model, &response);
        }
        // A compaction at revision 0 cancels a watch with a negative start revision, which looks like the response to a
        // cancel request.
        if request.start_revision >= 0 {
            Stream.require(
                matches!(self.answered(), Some(Sent::Cancel(it)) if it == id),
                unexpected,
            )?;
        }
        self.watches.remove(&id);
        Ok(())
    }

    /// Returns the whole response after its last fragment.
    fn join(&mut self, response: &WatchResponse) -> Result<Option<WatchResponse>, Violation> {
        let may_split =
            self.watches.get(&response.watch_id).is_some_and(|it| it.request().fragment);
        let bytes: usize = response.events.iter().map(prost::Message::encoded_len).sum();
        let fits = response.events.len() <= 1 || bytes <= self.settings.watch_batch_bytes;
        let continues = self.partial.as_ref().is_none_or(|it| {
            (it.watch_id, it.header.unwrap().revision)
                == (response.watch_id, response.header.unwrap().revision)
        });
        let is_right = continues && if may_split { fits } else { !response.fragment };
        Stream.require(is_right, || format!("a wrong fragment: {response:?}"))?;
        let mut events = self.partial.take().map(|it| it.events).unwrap_or_default();
        events.extend_from_slice(&response.events);
        self.partial = Some(WatchResponse { events, ..response.clone() });
        Ok(self.partial.take_if(|it| !it.fragment))
    }

    fn check_created(&mut self, model: &Model, response: &WatchResponse) -> Result<(), Violation> {
        let Some(Sent::Create(mut watch, revealed)) = self.answered() else {
            return Err(Violation::new(Stream, format!("unexpected {response:?}")));
        };
        let id = response.watch_id;
        let request = watch.request();
        let is_right = match self.refusal(request) {
            Some(reason) => {
                response.canceled && id == ALL && response.cancel_reason.contains(reason)
            }
            None => {
                !response.canceled
                    && [0, id].contains(&request.watch_id)
                    && !self.watches.contains_key(&id)
            }
        };
        Stream
            .require(is_right, || format!("with {:?}, {request:?} got {response:?}", self.ids()))?;
        let revision = response.header.unwrap().revision;
        Monotonic.require(revision >= revealed, || {
            format!(
                "a watch is created at revision {revision} after its node had returned {revealed}"
            )
        })?;
        if !response.canceled {
            watch.check(model, response)?;
            self.watches.insert(id, watch);
        }
        Ok(())
    }

    fn refusal(&self, request: &WatchCreateRequest) -> Option<&'static str> {
        let all = self.watches.values().map(WatchChecker::request).chain([request]);
        let bytes: usize = all.map(|it| it.key.len().max(1) + it.range_end.len() + 256).sum();
        if !contains(&request.key, &request.range_end, &request.key) {
            Some("range is empty")
        } else if bytes > STREAM_BYTES.get() {
            Some("watches of this stream")
        } else {
            (request.watch_id != 0 && self.watches.contains_key(&request.watch_id))
                .then_some("duplicate")
        }
    }

    /// Removes and returns the request that the next response is for.
    fn answered(&mut self) -> Option<Sent> {
        while self.sent.front().is_some_and(|sent| self.is_ignored(sent)) {
            self.sent.pop_front();
        }
        self.sent.pop_front()
    }

    fn is_ignored(&self, sent: &Sent) -> bool {
        matches!(sent, Sent::Cancel(id) if !self.watches.contains_key(id))
    }
}

#[test]
fn canary_responses_without_a_request() {
    let empty = WatchResponse { header: spec::header(5), ..WatchResponse::default() };
    let check = |response: WatchResponse| {
        let model = sample();
        let mut stream = StreamChecker::new(Settings::default());
        let request = WatchCreateRequest { key: "a".into(), ..WatchCreateRequest::default() };
        stream.note(Sent::Create(WatchChecker::new(request), 5));
        stream.check(&model, &WatchResponse { created: true, ..empty.clone() }).unwrap();
        violated(stream.check(&model, &response))
    };
    let responses = [
        WatchResponse { created: true, ..empty.clone() },
        WatchResponse { canceled: true, ..empty.clone() },
        WatchResponse { fragment: true, ..empty.clone() },
        WatchResponse { watch_id: ALL, ..empty.clone() },
        empty.clone(),
    ];
    assert_eq!(responses.map(check), [Some(Stream); 5]);
}
