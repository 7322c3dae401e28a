use super::*;
use crate::key_space::tests::{delete, put, run};
use crate::key_space::{Cause, KeySpace};
use crate::proto::etcdserverpb::CompactionRequest;
use crate::proto::etcdserverpb::request_op::Request;
use crate::proto::store::command::Kind;
use crate::subscriptions::Subscriptions;

struct Stream {
    space: KeySpace,
    subscriptions: Subscriptions,
    watches: Watches,
}

impl Stream {
    fn new(batch_bytes: usize) -> Self {
        let subscriptions = Subscriptions::new(1);
        let watches = Watches::new(batch_bytes, subscriptions.subscriber());
        Self { space: KeySpace::new(), subscriptions, watches }
    }

    fn write(&mut self, requests: impl IntoIterator<Item = Request>) {
        for request in requests {
            run(&mut self.space, [request]);
        }
        let (_, changed) = self.space.take_rows();
        self.subscriptions.handle_changes(self.space.history().revision(), &changed);
    }

    fn compact(&mut self, cause: Cause) {
        let request =
            CompactionRequest { revision: self.space.history().revision(), physical: false };
        self.space.handle_command(Kind::Compact(request), 0, cause);
    }

    fn create(&mut self, key: &str, range_end: &str, start_revision: i64) -> &mut Self {
        let key = key.into();
        let range_end = range_end.into();
        let request = WatchCreateRequest { key, range_end, start_revision, ..Default::default() };
        self.watches
            .handle_request(self.space.history().revision(), RequestUnion::CreateRequest(request));
        self
    }

    /// Polls the watches until they are idle. Returns each response's number of events and its `compact_revision`.
    fn poll(&mut self) -> Vec<(usize, i64)> {
        let history = self.space.history();
        let view = View { history, revision: history.revision() };
        while self.watches.advance(view) != Polled::IdleUntil(None) {}
        let responses =
            std::iter::from_fn(|| self.watches.poll_response()).filter(|it| !it.created);
        responses.map(|it| (it.events.len(), it.compact_revision)).collect()
    }
}

#[test]
fn a_current_watch_gets_the_events_that_are_compacted_before_its_next_poll() {
    let mut stream = Stream::new(1 << 20);
    assert_eq!(stream.create("a", "", 0).poll(), []);
    stream.write(["a", "b", "a", "b"].map(|key| put(key, 1, 0)));
    stream.compact(Cause::Request);
    assert_eq!(stream.poll(), [(2, 0)]);
    assert_eq!(stream.create("a", "", 4).poll(), [(0, 5)], "a new watch is refused");
}

#[test]
fn a_watch_with_a_batch_size_of_zero_gets_a_revision_at_a_time() {
    let mut stream = Stream::new(0);
    stream.create("a", "b", 0).write(["a", "z", "a"].map(|key| put(key, 1, 0)));
    assert_eq!(stream.poll(), [(1, 0), (1, 0)]);
}

#[test]
fn a_write_activates_only_the_matching_one_of_100_000_watches() {
    let mut stream = Stream::new(1 << 20);
    for watch in 0..100_000 {
        assert_eq!(stream.create(&format!("{watch}/"), &format!("{watch}0"), 0).poll(), []);
    }
    assert_eq!((stream.watches.watches.len(), stream.watches.active.len()), (100_000, 0));
    stream.write([put("elsewhere", 1, 0), put("777/a", 1, 0)]);
    let view = View { history: stream.space.history(), revision: 3 };
    assert_eq!(stream.watches.advance(view), Polled::Responded);
    assert_eq!(stream.watches.poll_response().map(|it| it.watch_id), Some(777));
    assert!(stream.watches.active.is_empty());
}

#[test]
fn automatic_compaction_ends_only_resumed_watches_that_have_missed_an_event() {
    let mut stream = Stream::new(1 << 20);
    stream.write([put("old", 1, 0), put("gone", 1, 0)]);
    stream.write([put("new", 1, 0), put("brief", 1, 0), delete("brief", ""), delete("gone", "")]);
    stream.write([put("z", 1, 0)]);
    stream.compact(Cause::Automatic);
    for (key, end) in [("new", ""), ("brief", ""), ("gone", ""), ("b", "c"), ("n", "o")] {
        assert_eq!(stream.create(key, end, 4).poll(), [(0, 8)], "{key}");
    }
    for (key, end, start) in [("old", "", 4), ("never", "", 1), ("o", "p", 3), ("b", "c", 7)] {
        assert_eq!(stream.create(key, end, start).poll(), [], "{key}");
    }
    stream.write([delete("old", "")]);
    assert_eq!(stream.poll(), [(1, 0), (1, 0)]);

    stream.compact(Cause::Request);
    assert_eq!(stream.create("never", "", 8).poll(), [(0, 9)], "as in etcd");
}
