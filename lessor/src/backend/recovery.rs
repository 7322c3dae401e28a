//! Announces a recovery in a store, and carries out its wait there, before any member has the state.

use std::time::{Duration, SystemTime};

use super::{Backend, BackendError, Stored};
use crate::types::first_index::index_after_recovery;
use crate::types::retirement::{default_lock_ttl, longest_session};
use crate::{Change, Config, Effect, Instant, Lessor, LogIndex, ReplicaError, Transaction, Write};

/// Announces that a store is an older copy, which may lack a lock that a client still holds. Call
/// it once after you have put the copy back, while no engine runs on it. It blocks.
///
/// The store's log index skips to the microseconds since 1970, so that fencing tokens keep rising.
/// The next engine first [waits](Config::lock_ttl) until such a client has given up. It then
/// retires the leases: they keep their items for one more TTL, but cannot be renewed. The
/// announcement is durable, so a restart during the wait goes on with it.
///
/// All that happens outside the log, so **the store no longer fits its old log**, and an engine
/// that leads that log ends with an error. `LocalLog` follows the store. With a replicated log,
/// recover one store, and start a new log from it (`docs/use/databases.md#restore-a-backup`).
///
/// ```
/// # #[tokio::main(flavor = "current_thread", start_paused = true)]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # let directory = tempfile::tempdir()?;
/// # let path = directory.path().join("leases.redb");
/// # lessor::open(&path, lessor::Config::default()).await?.stop().await?;
/// use lessor::backend::{RedbBackend, announce_recovery};
///
/// announce_recovery(&mut RedbBackend::open(&path)?)?;
/// let leases = lessor::open(&path, lessor::Config::default()).await?; // returns after 62 s
/// # leases.stop().await?;
/// # Ok(()) }
/// ```
///
/// # Errors
///
/// - [`BackendError::Unused`]: the store is new, as at a misspelt path.
/// - [`BackendError::AheadOfClock`]: the store's index is over a minute ahead of the clock.
/// - Those of [`Backend::load`] and [`Backend::commit`].
pub fn announce_recovery(store: &mut (impl Backend + ?Sized)) -> Result<(), BackendError> {
    let stored = store.load()?;
    if stored.applied == LogIndex(0) {
        return Err(BackendError::Unused);
    }
    let micros = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_micros();
    // An index of 0 would skip the check.
    announce(store, stored, LogIndex(micros.try_into().unwrap_or(0).max(1)))
}

/// Does the same as [`announce_recovery`] with `min_index` in place of the clock, and also accepts
/// a new store. Choose an index that no earlier engine has reached.
///
/// The index 0 keeps the store's index, and so its log. Fencing tokens can then repeat. Never use
/// it on a replicated log, whose members would retire different leases.
///
/// # Errors
///
/// Those of [`announce_recovery`], except [`BackendError::Unused`].
pub fn announce_recovery_at(
    store: &mut (impl Backend + ?Sized),
    min_index: LogIndex,
) -> Result<(), BackendError> {
    let stored = store.load()?;
    announce(store, stored, min_index)
}

fn announce(
    store: &mut (impl Backend + ?Sized),
    Stored { applied: after, digest, mut snapshot, .. }: Stored,
    min_index: LogIndex,
) -> Result<(), BackendError> {
    let applied = index_after_recovery(after, min_index)
        .ok_or(BackendError::AheadOfClock { stored: after, min_index })?;
    store.commit(Transaction { after, applied, digest, reset: false, changes: Vec::new() })?;
    // A store expects an announcement only in a transaction that keeps its index.
    let changes = vec![Change::Write(Write::PutLease(snapshot.announce(Duration::ZERO)))];
    store.commit(Transaction { after: applied, applied, digest, reset: false, changes })
}

/// Blocks during the wait of an [announced recovery](announce_recovery), and then retires the leases. It returns at once
/// for any other store. A host of a [`Replica`](crate::Replica) calls it at each start; the driver does this itself.
///
/// # Errors
///
/// Those of [`Backend::load`] and [`Backend::commit`], or the stored state is inconsistent.
#[expect(clippy::disallowed_methods, reason = "the host has no runtime to sleep on")]
pub fn await_recovery(
    store: &mut (impl Backend + ?Sized),
    config: &Config,
) -> Result<(), BackendError> {
    let stored = store.load()?;
    let session = longest_session(&stored.snapshot, &store.lock_holders());
    let config = config.clone().with_lock_ttl(config.lock_ttl.unwrap_or(default_lock_ttl(session)));
    let Some(mut wait) = RecoveryWait::new(&config, &stored).map_err(BackendError::other)? else {
        return Ok(());
    };
    wait.try_for_each(|(pause, transaction)| {
        std::thread::sleep(pause);
        store.commit(transaction)
    })
}

/// The commits of the wait, each with the pause before it. They keep the store's index.
pub(crate) struct RecoveryWait {
    lessor: Lessor,
    /// The sum of the pauses so far.
    now: Instant,
    applied: LogIndex,
}

impl RecoveryWait {
    /// Returns `None` if the store announces no recovery.
    pub(crate) fn new(config: &Config, stored: &Stored) -> Result<Option<Self>, ReplicaError> {
        if !stored.snapshot.is_announced() {
            return Ok(None);
        }
        let mut lessor = Lessor::new(config);
        lessor.recover(Instant::ZERO, &stored.snapshot)?;
        // The commits store a new digest, which would hide a corruption.
        if lessor.digest() != stored.digest {
            return Err(ReplicaError::Digest { stored: stored.digest, found: lessor.digest() });
        }
        lessor.promote(Instant::ZERO, Duration::ZERO);
        Ok(Some(Self { lessor, now: Instant::ZERO, applied: stored.applied }))
    }

    #[cfg(feature = "tokio")]
    pub(crate) fn left(&self) -> Duration {
        self.lessor.recovery_wait().unwrap_or_default()
    }

    /// What the store has after the commits so far.
    #[cfg(feature = "tokio")]
    pub(crate) fn into_stored(self, id_salt: u64) -> Stored {
        let Self { lessor, applied, .. } = self;
        Stored { applied, digest: lessor.digest(), id_salt, snapshot: lessor.snapshot() }
    }
}

impl Iterator for RecoveryWait {
    type Item = (Duration, Transaction);

    fn next(&mut self) -> Option<Self::Item> {
        let before = self.now;
        if !self.lessor.is_primary() {
            self.now = self.lessor.poll_timeout()?;
            self.lessor.handle_timeout(self.now);
        }
        let change = |effect| {
            let Effect::Write(write) = effect else { unreachable!("a wait only writes") };
            Change::Write(write)
        };
        let changes = Vec::from_iter(std::iter::from_fn(|| self.lessor.poll_effect()).map(change));
        let applied = self.applied;
        let digest = self.lessor.digest();
        let transaction = Transaction { after: applied, applied, digest, reset: false, changes };
        (!transaction.changes.is_empty()).then(|| (self.now.saturating_since(before), transaction))
    }
}
