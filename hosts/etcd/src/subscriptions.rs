//! An index of the tasks that wait for changes of keys, so that a commit wakes only the tasks that it concerns.
//!
//! A subscription fires once, and is then gone. So a revision with many changes costs each subscriber one wake-up.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use rb_interval_map::{Interval, IntervalMap};
use tokio::sync::Notify;

use crate::key_space::{Key, KeyRange};

#[derive(Clone)]
pub(crate) struct Subscriptions(Arc<Mutex<Index>>);

struct Index {
    /// The last revision whose changes have fired.
    revision: i64,
    /// The subscribers and tokens of each range.
    ranges: IntervalMap<Edge, BTreeSet<(u64, i64)>>,
    mailboxes: BTreeMap<u64, Mailbox>,
    next_id: u64,
}

#[derive(Default)]
struct Mailbox {
    waiting: BTreeMap<i64, Interval<Edge>>,
    /// For each token, the first revision that may concern it.
    fired: BTreeMap<i64, i64>,
    notify: Arc<Notify>,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Edge {
    /// The point at a key, or right after it if the flag is set.
    Key(Key, bool),
    End,
}

/// The subscriptions of one task, which identifies each by a token. Dropping the subscriber ends them.
pub(crate) struct Subscriber {
    subscriptions: Subscriptions,
    id: u64,
    notify: Arc<Notify>,
}

impl Subscriptions {
    pub(crate) fn new(revision: i64) -> Self {
        Self(Arc::new(Mutex::new(Index {
            revision,
            ranges: IntervalMap::new(),
            mailboxes: BTreeMap::new(),
            next_id: 0,
        })))
    }

    pub(crate) fn subscriber(&self) -> Subscriber {
        let mut index = self.lock();
        let mailbox = Mailbox::default();
        let id = index.next_id;
        let notify = mailbox.notify.clone();
        index.next_id += 1;
        index.mailboxes.insert(id, mailbox);
        Subscriber { subscriptions: self.clone(), id, notify }
    }

    /// Returns the number of subscribers, or the number of indexed ranges if that is larger.
    pub(crate) fn len(&self) -> usize {
        let index = self.lock();
        index.mailboxes.len().max(index.ranges.len())
    }

    /// Fires the subscriptions that `changes` concern. The caller passes all changes up to `revision`, in order, before
    /// readers can see that revision.
    pub(crate) fn handle_changes(&self, revision: i64, changes: &[(i64, Key)]) {
        let index = &mut *self.lock();
        index.revision = revision;
        for (revision, key) in changes {
            if index.ranges.is_empty() {
                break;
            }
            let point = Interval::new(Edge::Key(key.clone(), false), Edge::Key(key.clone(), true));
            let hit = index.ranges.find_all_overlap(&point).into_iter();
            let hit = Vec::from_iter(hit.map(|(range, _)| range.clone()));
            for (id, token) in hit.iter().filter_map(|range| index.ranges.remove(range)).flatten() {
                let mailbox = index.mailboxes.get_mut(&id).expect("a drop unsubscribes");
                mailbox.waiting.remove(&token);
                mailbox.fired.insert(token, *revision);
                mailbox.notify.notify_one();
            }
        }
    }

    /// Fires all subscriptions, because the changes up to `revision` are unknown or the replica has closed.
    pub(crate) fn handle_reset(&self, revision: i64) {
        let index = &mut *self.lock();
        let next = std::mem::replace(&mut index.revision, revision) + 1;
        index.ranges = IntervalMap::new();
        for Mailbox { waiting, fired, notify } in index.mailboxes.values_mut() {
            fired.extend(std::mem::take(waiting).into_keys().map(|token| (token, next)));
            notify.notify_one();
        }
    }

    fn lock(&self) -> MutexGuard<'_, Index> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Subscriber {
    /// Subscribes to the next change after `seen` in a range that is not empty. Returns false if there is a later
    /// revision already, which the caller must read first.
    pub(crate) fn subscribe(&mut self, token: i64, range: KeyRange<'_>, seen: i64) -> bool {
        let end = match range.bounds().1 {
            Bound::Included(key) => Edge::Key(key.into(), true),
            Bound::Excluded(end) => Edge::Key(end.into(), false),
            Bound::Unbounded => Edge::End,
        };
        let range = Interval::new(Edge::Key(range.key.into(), false), end);
        let mut index = self.subscriptions.lock();
        if index.revision != seen {
            return false;
        }
        index.ranges.entry(range.clone()).or_insert(BTreeSet::new()).insert((self.id, token));
        let earlier = index.mailbox(self.id).waiting.insert(token, range);
        assert!(earlier.is_none(), "token {token} is subscribed twice");
        true
    }

    pub(crate) fn unsubscribe(&mut self, token: i64) {
        let mut index = self.subscriptions.lock();
        index.mailbox(self.id).fired.remove(&token);
        if let Some(range) = index.mailbox(self.id).waiting.remove(&token) {
            index.remove(&range, (self.id, token));
        }
    }

    /// The tokens that have fired, each with the first revision that may concern it. The others have missed nothing
    /// up to any revision that the caller has read before.
    pub(crate) fn take_fired(&mut self) -> BTreeMap<i64, i64> {
        std::mem::take(&mut self.subscriptions.lock().mailbox(self.id).fired)
    }

    /// Waits until a token has fired. Spurious wake-ups are possible.
    pub(crate) async fn woken(&self) {
        self.notify.notified().await;
    }
}

impl Drop for Subscriber {
    fn drop(&mut self) {
        let mut index = self.subscriptions.lock();
        for (token, range) in index.mailboxes.remove(&self.id).unwrap_or_default().waiting {
            index.remove(&range, (self.id, token));
        }
    }
}

impl Index {
    fn mailbox(&mut self, id: u64) -> &mut Mailbox {
        self.mailboxes.get_mut(&id).expect("a subscriber has a mailbox")
    }

    fn remove(&mut self, range: &Interval<Edge>, subscription: (u64, i64)) {
        let all = self.ranges.get_mut(range).expect("a waiting token is indexed");
        all.remove(&subscription);
        if all.is_empty() {
            self.ranges.remove(range);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn a_change_fires_exactly_the_ranges_that_contain_it() {
        let keys: [&[u8]; 6] = [b"\0", b"a", b"a\0", b"ab", b"b", b"\xff"];
        let ends = keys.into_iter().chain([&b""[..]]);
        let ranges = ends.flat_map(|end| keys.map(|key| KeyRange::new(key, end)));
        for range in ranges.filter(|range| !range.is_empty()) {
            for key in keys {
                let subscriptions = Subscriptions::new(1);
                let mut subscriber = subscriptions.subscriber();
                assert!(subscriber.subscribe(7, range, 1));
                subscriptions.handle_changes(3, &[(2, key.into()), (3, key.into())]);
                assert_eq!(subscriber.woken().now_or_never().is_some(), range.contains(key));
                let expected = BTreeMap::from_iter(range.contains(key).then_some((7, 2)));
                assert_eq!(subscriber.take_fired(), expected);
                drop(subscriber);
                assert!(subscriptions.lock().ranges.is_empty());
            }
        }
    }

    #[test]
    fn many_ranges_come_and_go() {
        let subscriptions = Subscriptions::new(1);
        let mut subscriber = subscriptions.subscriber();
        let mut waiting = BTreeMap::new();
        let mut random = 1_u32;
        let mut draw = || {
            random = random.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
            u16::try_from(random >> 17).unwrap()
        };
        for revision in 2..5_000 {
            for _ in 0..8 {
                let token = i64::from(draw() % 600);
                let start = draw();
                let range = [start, start + 1 + draw() % 400].map(u16::to_be_bytes);
                subscriber.unsubscribe(token);
                assert!(subscriber.subscribe(
                    token,
                    KeyRange::new(&range[0], &range[1]),
                    revision - 1
                ));
                waiting.insert(token, range[0]..range[1]);
            }
            let key = draw().to_be_bytes();
            subscriptions.handle_changes(revision, &[(revision, key.into())]);
            let expected = waiting.extract_if(.., |_, range| range.contains(&key));
            assert_eq!(
                subscriber.take_fired(),
                expected.map(|(token, _)| (token, revision)).collect()
            );
        }
    }

    #[test]
    fn a_reused_token_inherits_nothing() {
        let subscriptions = Subscriptions::new(1);
        let mut subscriber = subscriptions.subscriber();
        let range = KeyRange::new(b"a", b"");
        assert!(subscriber.subscribe(7, range, 1));
        subscriptions.handle_changes(2, &[(2, b"a"[..].into())]);
        subscriber.unsubscribe(7);
        assert!(!subscriber.subscribe(7, range, 1), "it has not seen revision 2");
        assert!(subscriber.subscribe(7, range, 2) && subscriber.take_fired().is_empty());
        subscriptions.handle_reset(9);
        assert_eq!(subscriber.take_fired(), [(7, 3)].into());
    }
}
