//! The nine watch properties, for one watch across reconnections.

use std::borrow::Borrow;
use std::collections::BTreeSet;

use lessor_etcd::internal::knobs::{ERASED_KEY_BYTES, ERASED_SPANS};
use lessor_etcd::proto::etcdserverpb::{ResponseHeader, WatchCreateRequest, WatchResponse};
use lessor_etcd::proto::mvccpb::{Event, KeyValue};
use test_support::etcd::spec::{contains, kv};

use crate::server::model::{Model, sample};
use crate::server::property::Property::{
    Atomic, Bookmarkable, Filter, IsCreate, Ordered, PrevKv, Reliable, Resumable, Unique,
};
use crate::server::property::{Violation, violated};

pub(crate) struct WatchChecker {
    /// The request's start revision is where a client resumes: after the last event or progress notification.
    request: WatchCreateRequest,
    delivered: BTreeSet<(i64, Vec<u8>)>,
    bookmark: i64,
    /// Whether no event has arrived on this stream yet.
    is_new: bool,
}

impl WatchChecker {
    pub(crate) fn new(request: WatchCreateRequest) -> Self {
        Self { request, delivered: BTreeSet::new(), bookmark: 0, is_new: true }
    }

    /// The request that creates or resumes the watch.
    pub(crate) fn request(&self) -> &WatchCreateRequest {
        &self.request
    }

    pub(crate) fn is_current(&self, model: &Model) -> bool {
        self.expected(model, i64::MAX).next().is_none()
    }

    pub(crate) fn check(
        &mut self,
        model: &Model,
        response: &WatchResponse,
    ) -> Result<(), Violation> {
        let revision = response.header.unwrap().revision;
        let next = self.request.start_revision;
        if response.created {
            self.request.start_revision = if next == 0 { revision + 1 } else { next };
            self.is_new = true;
        } else if response.canceled {
            let compacted = response.compact_revision;
            let is_right = next < compacted
                && compacted <= model.latest().compacted
                && (self.may_have_missed(model, compacted)
                    || next < model.latest().compacted_on_request);
            Resumable.require(is_right, || {
                format!("a watch from {next} is cancelled by a compaction at {compacted}")
            })?;
        } else {
            if !response.events.is_empty() {
                self.check_events(model, &response.events)?;
            }
            // The header of a response with events is a progress notification too.
            let next = self.request.start_revision;
            Ordered.require(revision + 1 >= next, || {
                format!("a watch at {next} gets progress {revision}")
            })?;
            let missed = self.expected(model, revision).next();
            Bookmarkable.require(missed.is_none(), || {
                format!("progress {revision} overtakes {}", changes(missed.as_slice()))
            })?;
            if response.events.is_empty() {
                self.bookmark = revision;
                self.request.start_revision = revision + 1;
            }
        }
        Ok(())
    }

    /// Whether a change before a compaction concerns this watch, as far as the server's record of erased keys can tell.
    /// That record keeps only a prefix of a long key. Beyond `ERASED_SPANS` keys, any change may have been merged into
    /// the watch's range.
    fn may_have_missed(&self, model: &Model, compacted: i64) -> bool {
        let WatchCreateRequest { key, range_end, start_revision, .. } = &self.request;
        let cut = |key: &[u8]| key[..key.len().min(ERASED_KEY_BYTES.get())].to_vec();
        let erased = |from| {
            let changes = model.latest().events(from).map(kv);
            BTreeSet::from_iter(
                changes.filter(|it| it.mod_revision < compacted).map(|it| cut(&it.key)),
            )
        };
        let are_merged = erased(1).len() > ERASED_SPANS.get();
        let concerns = |it: &Vec<u8>| are_merged || *it == cut(key) || contains(key, range_end, it);
        erased(*start_revision).iter().any(concerns)
    }

    fn check_events(&mut self, model: &Model, events: &[Event]) -> Result<(), Violation> {
        let next = self.request.start_revision;
        let mut last = self.delivered.last().map_or(0, |(revision, _)| *revision);
        for event in events {
            let KeyValue { mod_revision: revision, key, .. } = kv(event).clone();
            let describe =
                || format!("a watch at {next} gets {}", changes(std::slice::from_ref(event)));
            Filter.require(self.wants(event), describe)?;
            Unique.require(!self.delivered.contains(&(revision, key)), describe)?;
            Ordered.require(revision >= std::mem::replace(&mut last, revision), describe)?;
            Bookmarkable.require(revision > self.bookmark, describe)?;
            Resumable.require(revision >= next, describe)?;
        }
        // The events are recorded only after the loop, because a transaction can change a key twice.
        self.delivered.extend(events.iter().map(|it| (kv(it).mod_revision, kv(it).key.clone())));
        let expected = Vec::from_iter(self.expected(model, last));
        let place = |event: &Event| (kv(event).mod_revision, kv(event).key.clone(), event.r#type);
        let describe = || {
            format!("a watch at {next} expected {}, got {}", changes(&expected), changes(events))
        };
        if let Some(missed) =
            expected.iter().find(|it| events.iter().all(|event| place(event) != place(it)))
        {
            let revision = kv(missed).mod_revision;
            let property = match () {
                () if events.iter().any(|event| kv(event).mod_revision == revision) => Atomic,
                () if self.is_new && revision < kv(&events[0]).mod_revision => Resumable,
                () => Reliable,
            };
            return Err(Violation::new(property, describe()).about(&kv(missed).key));
        }
        Reliable.require(expected.len() == events.len(), describe)?;
        for (expected, event) in expected.iter().zip(events) {
            let describe = || format!("a watch at {next} expected {expected:?}, got {event:?}");
            let is_create = |event| kv(event).create_revision == kv(event).mod_revision;
            IsCreate.require(
                place(expected) != place(event) || is_create(expected) == is_create(event),
                describe,
            )?;
            Reliable.require(expected.kv == event.kv, describe)?;
            let is_compacted =
                event.prev_kv.is_none() && model.latest().compacted >= kv(event).mod_revision;
            let previous =
                expected.prev_kv.as_ref().filter(|_| self.request.prev_kv && !is_compacted);
            PrevKv.require(event.prev_kv.as_ref() == previous, describe)?;
        }
        self.request.start_revision = last + 1;
        self.is_new = false;
        Ok(())
    }

    /// The events that the watch has yet to receive, up to a revision.
    fn expected<'a>(&self, model: &'a Model, until: i64) -> impl Iterator<Item = &'a Event> {
        let events = model.latest().events(self.request.start_revision);
        events
            .take_while(move |event| kv(event).mod_revision <= until)
            .filter(|event| self.wants(event))
    }

    /// A filter has the number of the event type that it drops.
    fn wants(&self, event: &Event) -> bool {
        let WatchCreateRequest { key, range_end, filters, .. } = &self.request;
        contains(key, range_end, &kv(event).key) && !filters.contains(&event.r#type)
    }
}

fn changes(events: &[impl Borrow<Event>]) -> String {
    let change = |event: &Event| {
        let verb = event.r#type().as_str_name().to_lowercase();
        let KeyValue { key, mod_revision, .. } = kv(event);
        format!("the {verb} of \"{}\" at revision {mod_revision}", key.escape_ascii())
    };
    if events.is_empty() {
        "no event".into()
    } else {
        Vec::from_iter(events.iter().map(Borrow::borrow).map(change)).join(", ")
    }
}

#[test]
fn canary_each_property() {
    let model = sample();
    let progress = |revision| WatchResponse {
        header: Some(ResponseHeader { revision, ..ResponseHeader::default() }),
        ..WatchResponse::default()
    };
    let all = Vec::from_iter(model.latest().events(1));
    let events = |numbers: &[usize]| WatchResponse {
        events: numbers.iter().map(|number| all[*number].clone()).collect(),
        ..progress(kv(all[numbers[numbers.len() - 1]]).mod_revision)
    };
    let changed = |change: fn(&mut Event)| {
        let mut response = events(&[0, 1, 2]);
        change(&mut response.events[2]);
        response
    };
    let run = |start_revision, responses: &[WatchResponse]| {
        let key = "a".into();
        let range_end = "c".into();
        let request = WatchCreateRequest {
            key,
            range_end,
            start_revision,
            prev_kv: true,
            ..Default::default()
        };
        let mut watch = WatchChecker::new(request);
        watch.check(&model, &WatchResponse { created: true, ..progress(5) }).unwrap();
        violated(responses.iter().try_for_each(|response| watch.check(&model, response)))
    };
    assert_eq!(run(1, &[events(&[0, 1]), progress(2), events(&[2, 3]), progress(5)]), None);
    assert_eq!(run(3, &[events(&[3, 2])]), Some(Ordered));
    assert_eq!(run(9, &[progress(5)]), Some(Ordered));
    assert_eq!(run(3, &[events(&[2]), events(&[2])]), Some(Unique));
    assert_eq!(run(1, &[events(&[0, 1]), events(&[3])]), Some(Reliable));
    assert_eq!(run(1, &[events(&[0])]), Some(Atomic));
    assert_eq!(run(3, &[events(&[3])]), Some(Resumable));
    assert_eq!(run(4, &[events(&[2, 3])]), Some(Resumable));
    assert_eq!(run(1, &[events(&[0, 1]), progress(3)]), Some(Bookmarkable));
    assert_eq!(run(1, &[changed(|event| event.prev_kv = None)]), Some(PrevKv));
    assert_eq!(
        run(1, &[changed(|event| event.kv.as_mut().unwrap().create_revision = 3)]),
        Some(IsCreate)
    );
    assert_eq!(run(4, &[events(&[3, 4])]), Some(Filter));
}
