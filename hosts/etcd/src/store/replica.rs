//! One member's key space, shared between its store and its readers.

use std::collections::VecDeque;
use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, RwLock, RwLockWriteGuard, TryLockError};

use lessor::{LeaseId, LogIndex};
use tokio::sync::Notify;

use crate::claims::Claims;
use crate::key_space::{Key, KeyRange, KeySpace, READ_INDEX, View};
use crate::subscriptions::{Subscriber, Subscriptions};
use crate::{Error, knobs};

/// A member's copy of the key space. One [`KeyStore`](super::KeyStore) writes it, and [`Node`](crate::Node)s read it.
/// They see a revision only after its commit.
#[derive(Clone)]
pub struct Replica(Arc<Shared>);

struct Shared {
    space: RwLock<KeySpace>,
    applied: AtomicU64,
    revision: AtomicI64,
    cluster_id: AtomicU64,
    is_closed: AtomicBool,
    /// Set while the engine restarts. The replica then stays open without a store, and the next store takes it over
    /// instead of loading a copy.
    is_retained: AtomicBool,
    /// The most recently ended leases, each with the revision right after its end. A lease change has no log index of
    /// its own.
    ended: Mutex<VecDeque<(i64, i64)>>,
    /// Notified when the write lock is released, or `applied` rises.
    changed: Notify,
    /// Notified when `revision` rises. It is only for tasks that know that the next revision concerns them.
    revised: Notify,
    subscriptions: Subscriptions,
    claims: Claims,
    /// How many grants of clients' leases this replica has applied.
    granted: AtomicU64,
}

impl Replica {
    /// An empty replica, for one store.
    #[must_use]
    pub fn new() -> Self {
        Self(Arc::new(Shared {
            space: RwLock::new(KeySpace::new()),
            applied: AtomicU64::new(0),
            revision: AtomicI64::new(1),
            cluster_id: AtomicU64::new(0),
            is_closed: AtomicBool::new(false),
            is_retained: AtomicBool::new(false),
            ended: Mutex::default(),
            changed: Notify::new(),
            revised: Notify::new(),
            subscriptions: Subscriptions::new(1),
            claims: Claims::default(),
            granted: AtomicU64::new(0),
        }))
    }

    /// The last committed revision.
    #[must_use]
    pub fn revision(&self) -> i64 {
        self.0.revision.load(Ordering::Acquire)
    }

    /// The log index of the last commit.
    #[must_use]
    pub fn applied(&self) -> LogIndex {
        LogIndex(self.0.applied.load(Ordering::Acquire))
    }

    /// How many streams and calls wait for changes of keys. Not a stable API.
    #[doc(hidden)]
    #[must_use]
    pub fn subscribers(&self) -> usize {
        self.0.subscriptions.len()
    }

    pub(crate) fn cluster_id(&self) -> u64 {
        self.0.cluster_id.load(Ordering::Relaxed)
    }

    pub(crate) fn granted(&self) -> u64 {
        self.0.granted.load(Ordering::Relaxed)
    }

    pub(crate) fn claims(&self) -> &Claims {
        &self.0.claims
    }

    pub(crate) fn subscriber(&self) -> Subscriber {
        self.0.subscriptions.subscriber()
    }

    /// The revision at which a lease ended, if that was recent.
    pub(crate) fn ended_at(&self, lease: i64) -> Option<i64> {
        let ended = self.0.ended.lock().unwrap_or_else(PoisonError::into_inner);
        ended.iter().rfind(|(id, _)| *id == lease).map(|(_, revision)| *revision)
    }

    /// Runs `read` on the key space. It never blocks the thread, and holds the lock only while `read` runs.
    pub(crate) async fn read<T>(
        &self,
        read: impl FnOnce(View<'_>, &KeySpace) -> T,
    ) -> Result<T, Error> {
        loop {
            let unlocked = self.0.changed.notified();
            match self.0.space.try_read() {
                Ok(space) => return self.view(&space).map(|view| read(view, &space)),
                Err(TryLockError::Poisoned(_)) => return Err(Error::Stopped),
                Err(TryLockError::WouldBlock) => {}
            }
            unlocked.await;
        }
    }

    pub(crate) fn read_blocking<T>(
        &self,
        read: impl FnOnce(View<'_>, &KeySpace) -> T,
    ) -> Result<T, Error> {
        let space = self.0.space.read().map_err(|_| Error::Stopped)?;
        self.view(&space).map(|view| read(view, &space))
    }

    pub(crate) async fn wait_for_index(&self, index: LogIndex) -> Result<(), Error> {
        self.wait(&self.0.changed, || self.applied() >= index).await
    }

    pub(crate) async fn wait_for_revision(&self, revision: i64) -> Result<(), Error> {
        self.wait(&self.0.revised, || self.revision() >= revision).await
    }

    /// Waits until one of the ranges may have changed after `seen`. Returns the last revision without such a change.
    pub(crate) async fn wait_for_change(
        &self,
        ranges: &[KeyRange<'_>],
        seen: i64,
    ) -> Result<i64, Error> {
        let mut subscriber = self.subscriber();
        let mut quiet = seen;
        if ranges.iter().zip(0..).all(|(range, token)| subscriber.subscribe(token, *range, seen)) {
            quiet = loop {
                self.check_open()?;
                subscriber.woken().await;
                if let Some(first) = subscriber.take_fired().into_values().min() {
                    break seen.max(first - 1);
                }
            };
        }
        drop(subscriber);
        self.wait_for_revision(quiet + 1).await.map(|()| quiet)
    }

    async fn wait(&self, notify: &Notify, is_reached: impl Fn() -> bool) -> Result<(), Error> {
        loop {
            let notified = notify.notified();
            self.check_open()?;
            if is_reached() {
                return Ok(());
            }
            notified.await;
        }
    }

    fn view<'a>(&self, space: &'a KeySpace) -> Result<View<'a>, Error> {
        self.check_open().map(|()| View { history: space.history(), revision: self.revision() })
    }

    fn check_open(&self) -> Result<(), Error> {
        if self.0.is_closed.load(Ordering::Acquire) { Err(Error::Stopped) } else { Ok(()) }
    }

    pub(crate) fn set_retained(&self, is_retained: bool) {
        self.0.is_retained.store(is_retained, Ordering::Release);
    }

    pub(super) fn is_retained(&self) -> bool {
        self.0.is_retained.load(Ordering::Acquire)
    }

    pub(super) fn lock(&self) -> RwLockWriteGuard<'_, KeySpace> {
        self.0.space.write().expect("a panic in a commit ends the engine")
    }

    /// Takes the write lock, or returns `None` while a reader holds the lock.
    pub(super) fn try_lock(&self) -> Option<RwLockWriteGuard<'_, KeySpace>> {
        self.0.space.try_write().ok()
    }

    pub(super) fn unlock(&self, space: RwLockWriteGuard<'_, KeySpace>) {
        self.0.cluster_id.store(space.cluster_id(), Ordering::Relaxed);
        drop(space);
        self.0.changed.notify_waiters();
    }

    pub(super) fn note_granted(&self, lease: LeaseId) {
        self.0.granted.fetch_add((lease != READ_INDEX.lease()).into(), Ordering::Relaxed);
    }

    pub(super) fn note_ended(&self, lease: i64, revision: i64) {
        let mut ended = self.0.ended.lock().unwrap_or_else(PoisonError::into_inner);
        if ended.len() == knobs::ENDED_LEASES.get() {
            ended.pop_front();
        }
        ended.push_back((lease, revision));
    }

    pub(super) fn forget_ended(&self) {
        self.0.ended.lock().unwrap_or_else(PoisonError::into_inner).clear();
    }

    /// Makes a commit visible to readers. `changed` is `None` if the changes are unknown, as after a snapshot. A reader
    /// that sees the index must see its revision, and one that sees the revision must find its subscriptions fired.
    pub(super) fn publish(&self, applied: LogIndex, revision: i64, changed: Option<&[(i64, Key)]>) {
        match changed {
            Some([]) => {}
            Some(changed) => self.0.subscriptions.handle_changes(revision, changed),
            None => self.0.subscriptions.handle_reset(revision),
        }
        let before = self.0.revision.swap(revision, Ordering::AcqRel);
        self.0.applied.store(applied.0, Ordering::Release);
        if revision != before {
            self.0.revised.notify_waiters();
        }
        self.0.changed.notify_waiters();
    }

    pub(super) fn close(&self) {
        self.0.is_closed.store(true, Ordering::Release);
        self.0.subscriptions.handle_reset(self.revision());
        self.0.revised.notify_waiters();
        self.0.changed.notify_waiters();
    }
}

impl Default for Replica {
    fn default() -> Self {
        Self::new()
    }
}

impl fmt::Debug for Replica {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Replica(revision {} at {})", self.revision(), self.applied())
    }
}
