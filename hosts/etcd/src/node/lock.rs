//! The Lock service, and the queue that elections share. It has the key layout of etcd's Go client, so both can contend
//! for one name: `<name>/<lease in hex>`, served in the order of creation.

use std::sync::atomic::Ordering;

use tokio::sync::oneshot;

use super::Node;
use super::waiter::Waiter;
use crate::Error;
use crate::key_space::{Key, KeyRange, Version, View};
use crate::proto::etcdserverpb::compare::{CompareTarget, TargetUnion};
use crate::proto::etcdserverpb::{Compare, DeleteRangeRequest, LeaseGrantRequest, PutRequest};
use crate::proto::v3lockpb::{LockRequest, LockResponse, UnlockRequest, UnlockResponse};

impl Node {
    /// Waits for a lock. Dropping the future removes the caller from the queue.
    ///
    /// Calls with one lease share a key, and a repeated call keeps its value. A cancelled call leaves the key if another
    /// call has returned it or has written it since, or if it was written again while it was first in the queue.
    pub async fn lock(&self, request: LockRequest) -> Result<LockResponse, Error> {
        let held = self.acquire(&request.name, request.lease, None).await?;
        Ok(LockResponse { header: self.header_at(held.confirmed_at), key: held.key })
    }

    /// Releases a lock.
    pub async fn unlock(&self, request: UnlockRequest) -> Result<UnlockResponse, Error> {
        let delete = DeleteRangeRequest { key: request.key, ..DeleteRangeRequest::default() };
        Ok(UnlockResponse { header: self.delete_range(delete).await?.header })
    }

    /// Without a `value`, an existing key keeps its own.
    pub(super) async fn acquire(
        &self,
        name: &[u8],
        mut lease: i64,
        value: Option<Vec<u8>>,
    ) -> Result<Held, Error> {
        if lease == 0 {
            lease = self.grant(LeaseGrantRequest { ttl: self.limits().lock_ttl, id: 0 }).await?.id;
        }
        let queue = Queue::new(name);
        let sign = if lease < 0 { "-" } else { "" };
        let key = [&queue.start, format!("{sign}{:x}", lease.unsigned_abs()).as_bytes()].concat();
        let keeps_value = value.is_none();
        let value = value.unwrap_or_default();
        let put = PutRequest { key, value, lease, prev_kv: true, ..PutRequest::default() };
        let own = Key::from(&put.key[..]);
        // This read may be stale. It spares a call that is not a repeat the quorum round.
        let exists = self.read(|view, _| view.get(&own).is_some()).await?;
        if exists {
            self.sync().await?;
            if let Some(held) = self.find_held(&queue, &put, keeps_value).await? {
                return Ok(held);
            }
        }
        let mut waiter = self.join_queue(&queue, put, keeps_value, exists).await?;
        let confirmed_at = if waiter.is_first {
            waiter.written
        } else {
            self.wait_for_turn(&queue, &(own.clone(), waiter.created), &mut waiter).await?
        };
        waiter.settle();
        self.0.returned_locks.insert(waiter.written);
        Ok(Held { key: own.to_vec(), lease, created: waiter.created, confirmed_at })
    }

    /// Claims the caller's key. The write runs in a task, so that the key is cleaned up even if the call is cancelled
    /// while the write is in flight. A call that is cancelled earlier, such as during an election, writes nothing.
    async fn join_queue(
        &self,
        queue: &Queue,
        put: PutRequest,
        keeps_value: bool,
        exists: bool,
    ) -> Result<Waiter, Error> {
        let (sender, enqueued) = oneshot::channel();
        let waiter = Waiter::new(self, queue, &put.key);
        self.0.executor.spawn(async move {
            let result = waiter.enqueue(put, keeps_value, exists, || sender.is_closed()).await;
            drop(sender.send(result));
        });
        enqueued.await.map_err(|_| Error::Stopped)?
    }

    /// Reads the local replica, and returns the lock if it is known to be [held](super::waiter), so that a repeated call
    /// need not claim it.
    async fn find_held(
        &self,
        queue: &Queue,
        put: &PutRequest,
        keeps_value: bool,
    ) -> Result<Option<Held>, Error> {
        let own = Key::from(&put.key[..]);
        let found = self.read(|view, _| Some((view.revision, view.get(&own)?.to_proto(&own))));
        let found = found
            .await?
            .filter(|(_, kv)| (keeps_value || kv.value == put.value) && kv.lease == put.lease);
        let Some((confirmed_at, kv)) = found else { return Ok(None) };
        let first_at = if self.0.returned_locks.contains(kv.mod_revision) {
            confirmed_at
        } else if kv.version > 1 {
            kv.mod_revision
        } else {
            return Ok(None);
        };
        let copy = queue.clone();
        let was_first = self.read_range(queue.range(), move |view| {
            copy.was_first(view, &own, first_at) == WasFirst::Yes
        });
        let held = Held { key: kv.key, lease: kv.lease, created: kv.create_revision, confirmed_at };
        Ok(was_first.await?.then_some(held))
    }

    /// Whether a lock or campaign is waiting, or is still leaving its queue.
    #[must_use]
    pub fn has_waiters(&self) -> bool {
        self.0.waiters.load(Ordering::Relaxed) > 0
    }

    /// Returns a revision at which the waiter's key is the first.
    async fn wait_for_turn(
        &self,
        queue: &Queue,
        own: &(Key, i64),
        waiter: &mut Waiter,
    ) -> Result<i64, Error> {
        loop {
            self.wait_for_previous(queue, own).await?;
            // Without this quorum round, a lagging member could return a lock whose lease has long expired.
            self.sync().await?;
            let Place { revision, written, previous } = self.find_place(queue, own).await?;
            match (written.ok_or(Error::SessionExpired)?, previous) {
                (_, Some(_)) => {}
                (written, None) if written == waiter.written => return Ok(revision),
                (_, None) => return waiter.take_back().await,
            }
        }
    }

    /// Waits while this member has both the caller's key and the key before it. A stale read only prolongs the wait
    /// until the member catches up, so this needs no quorum round.
    async fn wait_for_previous(&self, queue: &Queue, own: &(Key, i64)) -> Result<(), Error> {
        let Place { mut revision, written, previous } = self.find_place(queue, own).await?;
        let Some(previous) = written.and(previous) else { return Ok(()) };
        let keys = [own, &previous].map(|(key, _)| KeyRange::new(key, &[]));
        let mut waits = true;
        while waits {
            self.0.replica.wait_for_change(&keys, revision).await?;
            let both_exist =
                |view: View<'_>| written_at(view, own).and(written_at(view, &previous)).is_some();
            (revision, waits) = self.read(|view, _| (view.revision, both_exist(view))).await?;
        }
        Ok(())
    }

    async fn find_place(&self, queue: &Queue, own: &(Key, i64)) -> Result<Place, Error> {
        let copy = queue.clone();
        let own = own.clone();
        let place = self.read_range(queue.range(), move |view| Place {
            revision: view.revision,
            written: written_at(view, &own),
            previous: copy.before(view, own.1),
        });
        place.await
    }
}

/// Where a key stands in its queue at one revision.
struct Place {
    revision: i64,
    /// The revision of the key's last write, if the key exists.
    written: Option<i64>,
    /// The key before it, with its create revision.
    previous: Option<(Key, i64)>,
}

/// The first key of a queue.
pub(super) struct Held {
    pub(super) key: Vec<u8>,
    pub(super) lease: i64,
    pub(super) created: i64,
    pub(super) confirmed_at: i64,
}

/// Whether a key was the first of its queue at a past revision.
#[derive(PartialEq, Eq)]
pub(super) enum WasFirst {
    Yes,
    No,
    /// A compaction has taken that revision, and the key is first at the oldest one that is left.
    Unknown,
}

/// The keys under one name.
#[derive(Clone)]
pub(super) struct Queue {
    pub(super) start: Vec<u8>,
    pub(super) end: Vec<u8>,
}

impl Queue {
    pub(super) fn new(name: &[u8]) -> Self {
        Self { start: [name, b"/"].concat(), end: [name, b"0"].concat() }
    }

    pub(super) fn range(&self) -> KeyRange<'_> {
        KeyRange::new(&self.start, &self.end)
    }

    pub(super) fn first<'a>(&self, view: View<'a>) -> Option<(&'a Key, &'a Version)> {
        view.keys(self.range()).min_by_key(|(_, version)| version.created)
    }

    /// Tells whether `key` was first at `revision`. A key stays first for as long as it exists, so after a compaction
    /// a later revision can still rule that out.
    pub(super) fn was_first(&self, view: View<'_>, key: &Key, revision: i64) -> WasFirst {
        let then = View { revision: revision.max(view.history.compacted()), ..view };
        if self.first(then).is_none_or(|(first, _)| first != key) {
            WasFirst::No
        } else if then.revision == revision {
            WasFirst::Yes
        } else {
            WasFirst::Unknown
        }
    }

    /// Returns the newest key that was created before the revision `created`, with its own create revision.
    fn before(&self, view: View<'_>, created: i64) -> Option<(Key, i64)> {
        let earlier = view.keys(self.range()).filter(|(_, version)| version.created < created);
        earlier
            .max_by_key(|(_, version)| version.created)
            .map(|(key, version)| (key.clone(), version.created))
    }
}

/// Returns the revision of a key's last write, or `None` if the key was deleted or recreated after `created`.
fn written_at(view: View<'_>, (key, created): &(Key, i64)) -> Option<i64> {
    view.get(key).filter(|version| version.created == *created).map(|version| version.at.revision)
}

pub(super) fn equals(key: &[u8], target: CompareTarget, operand: TargetUnion) -> Compare {
    Compare {
        key: key.to_vec(),
        target: target.into(),
        target_union: Some(operand),
        ..Compare::default()
    }
}
