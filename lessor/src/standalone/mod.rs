//! The core for a host in one process. `docs/use/bare-core.md` is the guide.

use alloc::vec::Vec;
use core::time::Duration;

use self::header::Header;
use self::pending::{Pending, Store};
pub use self::start::Start;
use crate::rows::Decoded;
use crate::{
    Changes, Command, Config, Effect, Error, Instant, Lessor, LogIndex, OpenError, Snapshot, Ttl,
};

mod calls;
mod header;
mod pending;
mod start;

/// Leases for a service in one process. It does no I/O, and every call returns its answer at once.
///
/// **Its host has one rule: commit [its changes](Self::take_changes) together with your own, and
/// then respond.** If a commit fails, drop this value and [open](Self::open) the store again.
///
/// Call [`handle_timeout`](Self::handle_timeout) in each turn of your loop, after the requests that
/// have arrived, and sleep no longer than until [`poll_timeout`](Self::poll_timeout). `now` comes
/// from a monotonic clock with any origin.
///
/// ```
/// use std::collections::BTreeMap;
/// use lessor::{Config, Instant, Standalone, Start, Ttl};
///
/// // This map stands for a table of your store.
/// let mut table = BTreeMap::<Vec<u8>, Vec<u8>>::new();
/// # let start = Start::new(0, 0);
/// let mut leases = Standalone::open(&Config::default(), &table, start)?;
/// let id = leases.grant(Instant::ZERO, None, Ttl::from_secs(10))?.id;
/// leases.attach(Instant::ZERO, id, ["service/web"])?;
/// for (key, value) in leases.take_changes().rows() {
///     match value {
///         Some(value) => table.insert(key, value),
///         None => table.remove(&key),
///     };
/// }
///
/// // After a restart, the lease has its TTL and one second more.
/// let mut leases = Standalone::open(&Config::default(), &table, start)?;
/// leases.handle_timeout(Instant::ZERO);
/// leases.handle_timeout(Instant::from_secs(11));
/// assert_eq!(leases.take_changes().ended[0].items, ["service/web".into()]);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Clone, Debug)]
pub struct Standalone {
    lessor: Lessor,
    min_ttl: Ttl,
    extend: Duration,
    salt: u64,
    /// The index at the start, which is to lease IDs what the term is in a cluster.
    first_index: LogIndex,
    /// Counts the successful changes. It is the last fencing token.
    index: LogIndex,
    /// False until the first call, which promotes the core.
    is_started: bool,
    pending: Pending,
}

impl Standalone {
    /// Creates the leases of a host that stores nothing. Its changes have only the ended leases.
    #[must_use]
    pub fn new(config: &Config, start: Start) -> Self {
        let config = config.clone().with_checkpoint_interval(Duration::MAX);
        Self::recover(&config, start, Snapshot::default(), Header::default(), None)
            .expect("an empty state is consistent, and behind any clock")
    }

    /// Opens the leases of a durable host from all its stored [rows](Changes::rows), in any order.
    /// A new store has none. Only one process may have a store open, so lock it before you read it.
    ///
    /// The leases restart at the first call, however long this has taken. Each gets the time that
    /// it had left at its last [checkpoint](Config::checkpoint_interval), or else its full TTL, and
    /// [`Config::extend`] on top.
    ///
    /// # Errors
    ///
    /// If a row is missing, foreign or altered, or if a [restore](Start::after_restore) cannot be
    /// safe. Only a store that has lost every row looks like a new one.
    pub fn open(
        config: &Config,
        rows: impl IntoIterator<Item = (impl AsRef<[u8]>, impl AsRef<[u8]>)>,
        start: Start,
    ) -> Result<Self, OpenError> {
        let Decoded { header, snapshot, .. } = Decoded::new(rows)?;
        let header =
            header.map(|it| Header::decode(&it).ok_or(OpenError::OtherOwner)).transpose()?;
        if start.is_restored && header.is_none() {
            return Err(OpenError::Unused);
        }
        let store = Store { is_new: header.is_none(), writes: Vec::new() };
        Self::recover(config, start, snapshot, header.unwrap_or_default(), Some(store))
    }

    fn recover(
        config: &Config,
        start: Start,
        mut snapshot: Snapshot,
        header: Header,
        store: Option<Store>,
    ) -> Result<Self, OpenError> {
        let config = start.with_keys(config);
        let waited = if start.is_restored { Some(Duration::ZERO) } else { header.waited() };
        let announcement = waited.map(|waited| snapshot.announce(waited));
        let mut lessor = Lessor::new(&config);
        if lessor.recover(Instant::ZERO, &snapshot).is_err() || lessor.digest() != header.digest {
            return Err(OpenError::Mismatch);
        }
        let index = start.index(header.index)?;
        Ok(Self {
            lessor,
            min_ttl: config.min_ttl,
            extend: config.extend,
            salt: config.id_salt.unwrap_or_default(),
            first_index: index,
            index,
            is_started: false,
            pending: Pending::new(store, announcement),
        })
    }

    /// Revokes the leases that have expired, at up to [`Config::revoke_rate`], and takes
    /// checkpoints. An early call does nothing.
    pub fn handle_timeout(&mut self, now: Instant) {
        self.start(now);
        self.lessor.handle_timeout(now);
        self.drain(now);
    }

    /// When to call [`handle_timeout`](Self::handle_timeout); `None` if there is nothing to wait
    /// for. Before the first call it is due.
    #[must_use]
    pub fn poll_timeout(&self) -> Option<Instant> {
        if self.is_started { self.lessor.poll_timeout() } else { Some(Instant::ZERO) }
    }

    /// Returns what has changed since the last call, or since the store was opened. A read or a
    /// refusal can depend on these changes, so its response waits for their commit too.
    #[inline]
    pub fn take_changes(&mut self) -> Changes {
        self.pending.take(self.index, self.lessor.digest())
    }

    /// All rows of the present state, with which a journal can replace its older records.
    #[must_use]
    pub fn rows(&self) -> Vec<(Vec<u8>, Vec<u8>)> {
        let mut snapshot = self.lessor.snapshot();
        snapshot.leases.retain(|row| !row.is_announcement());
        let header = self.pending.header(self.index, self.lessor.digest()).encode();
        let writes = snapshot.into_writes().collect();
        let all = Changes { ended: Vec::new(), header, writes, is_first: true };
        all.rows().filter_map(|(key, value)| Some((key, value?))).collect()
    }

    /// The core, for listings, for counts, and for the rest of [the wait after a
    /// restore](Lessor::recovery_wait).
    #[must_use]
    pub fn lessor(&self) -> &Lessor {
        &self.lessor
    }

    #[inline]
    fn start(&mut self, now: Instant) {
        if !self.is_started {
            self.promote(now);
        }
    }

    #[cold]
    fn promote(&mut self, now: Instant) {
        self.is_started = true;
        self.lessor.promote(now, self.extend);
        self.drain(now);
    }

    /// Carries out the core's effects. Returns the response to a renew, if one is among them.
    fn drain(&mut self, now: Instant) -> Option<Result<Ttl, Error>> {
        let mut renewed = None;
        while let Some(effect) = self.lessor.poll_effect() {
            match effect {
                Effect::Write(write) => self.pending.handle_write(write),
                Effect::RangeDelete(delete) => self.pending.handle_range_delete(delete),
                Effect::Host(command) => {
                    command.items.iter().for_each(|item| self.pending.handle_reused(item));
                }
                Effect::Expired(batch) => {
                    for id in batch.leases {
                        self.lessor
                            .apply(now, Command::Revoke { id })
                            .expect("it has just expired");
                    }
                }
                Effect::Checkpoint(checkpoints) => {
                    let command = Command::Checkpoint { checkpoints };
                    self.lessor.apply(now, command).expect("a primary takes any checkpoint");
                }
                Effect::Renewed { result, .. } => renewed = Some(result),
            }
        }
        renewed
    }
}
