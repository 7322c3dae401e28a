//! Leases for a replicated store that has its own log, apply loop and snapshots. `docs/use/replicated-store.md` is the guide.
//!
//! Safety rests on one property of the log: **all members apply the same entries in the same order.** Proposals may be
//! lost, repeated, reordered or forwarded, and a member may be wrong about who leads.
//!
//! 1. A member that believes that it leads, and is not primary, proposes a *takeover* with its process's random number.
//! 2. At any takeover, every member records the entry's index as the *epoch*, and demotes. Its proposer promotes.
//! 3. The primary proposes its commands in numbered batches, one at a time. Every member skips a batch of another epoch,
//!    or one that it has applied before.
//! 4. The primary answers a renew or a read only after a later batch, or a ReadIndex round, shows that its epoch lasts.

use alloc::boxed::Box;
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use core::mem::take;
use core::time::Duration;

use self::backoff::Backoff;
use self::backup::Wait;
pub use self::backup::for_new_log;
use self::calls::Call;
pub use self::description::{Description, describe};
pub use self::error::FormatError;
use self::format::Entry;
pub use self::format::MAX_ENTRY_BYTES;
use self::primary::Primary;
use self::state::State;
pub use crate::Changes;
use crate::rows::Decoded;
use crate::types::digest::mix;
use crate::types::retirement::recovery_wait;
use crate::{
    Command, Config, Effect, Error, Instant, Item, LeaseId, Lessor, OpenError, RequestError,
    Response, Snapshot, Ttl, Write,
};

mod backlog;
mod backoff;
mod backup;
mod calls;
mod description;
mod error;
mod format;
mod lane;
mod primary;
mod state;

/// How many election timeouts a new log gets to pass a restored epoch.
const TIMEOUTS_TO_PASS_EPOCH: u32 = 10;

/// A [`Lessor`] with the protocol that replicates it, for one member. It does no I/O.
///
/// `C` stands for a caller, such as the sender of a channel. Each comes back exactly once, in an [`Output::Respond`].
/// After each call that takes `now`, drain [`poll_output`](Self::poll_output).
///
/// ```
/// use core::time::Duration;
/// use lessor::epoch::{EpochLessor, Output};
/// use lessor::{Config, Instant, Response, Ttl};
///
/// # let random = 7;
/// let now = Instant::ZERO;
/// let mut leases = EpochLessor::new(&Config::default(), Duration::from_secs(1), random);
/// leases.set_leader(now, true);
/// let Some(Output::Propose(takeover)) = leases.poll_output() else { panic!() };
/// leases.apply(now, 1, &takeover)?;
///
/// leases.grant(now, None, Ttl::from_secs(10), "caller");
/// let Some(Output::Propose(batch)) = leases.poll_output() else { panic!() };
/// leases.apply(now, 2, &batch)?;
/// assert!(matches!(leases.poll_output(), Some(Output::Respond("caller", Ok(Response::Granted { .. })))));
/// # Ok::<(), lessor::epoch::FormatError>(())
/// ```
#[derive(Debug)]
pub struct EpochLessor<C> {
    config: Config,
    settings: Settings,
    now: Instant,
    process: u64,
    state: State,
    /// `Some` from a restore until the next takeover.
    restored: Option<Restored>,
    /// `Some` while the state is a converted backup.
    wait: Option<Wait>,
    /// The changed rows, if the store is durable.
    writes: Option<Vec<Write>>,
    /// Whether a durable store has no rows yet.
    is_new: bool,
    role: Role<C>,
    /// The host's applied index, as far as it has reported it since the last restore.
    applied: u64,
    takeovers: Backoff,
    outputs: VecDeque<Output<C>>,
}

/// What the host must do.
#[derive(Debug)]
pub enum Output<C> {
    /// Append these bytes to the log as one entry. Ignore a failure: the entry comes again if it is still needed. Skip
    /// it if the log has accepted the same bytes, and they are still pending.
    Propose(Vec<u8>),
    /// Answer a caller. After [`RequestError::NotPrimary`], which names no leader, or [`RequestError::Unknown`], the
    /// client should retry at the leader.
    Respond(C, Result<Response, RequestError>),
    /// Start a ReadIndex round, and pass its index to [`EpochLessor::handle_read_index`] with this context, which
    /// is never repeated. Ignore a failure. It occurs only [on request](EpochLessor::with_read_index).
    ReadIndex(u128),
}

#[derive(Clone, Copy, Debug)]
struct Settings {
    request_timeout: Duration,
    election_timeout: Duration,
    has_read_index: bool,
}

#[derive(Debug)]
struct Restored {
    epoch: u64,
    /// When a takeover of this process first had an index that is not above the epoch.
    behind_since: Option<Instant>,
}

#[derive(Debug)]
enum Role<C> {
    Follower,
    /// The member believes that it leads, and waits for its takeover.
    Leader,
    Primary(Box<Primary<C>>),
}

impl<C> EpochLessor<C> {
    /// Creates a follower without leases. A proposal that is not applied is repeated after `election_timeout`, and
    /// then after pauses that double, up to 2 s or that timeout, whichever is longer.
    ///
    /// **Draw `random` anew at each start of the process.** It tells this process's takeovers from all others, and
    /// lease IDs derive from it. Two processes with the same number could both be primary, or repeat an ID.
    #[must_use]
    pub fn new(config: &Config, election_timeout: Duration, random: u64) -> Self {
        let settings = Settings {
            request_timeout: config.request_timeout,
            election_timeout: election_timeout.max(Duration::from_millis(1)),
            has_read_index: false,
        };
        Self {
            config: config.clone(),
            settings,
            now: Instant::ZERO,
            process: random,
            state: State::new(config),
            restored: None,
            wait: None,
            writes: None,
            is_new: false,
            role: Role::Follower,
            applied: 0,
            takeovers: Backoff::default(),
            outputs: VecDeque::new(),
        }
    }

    /// Confirms renews and reads by [`Output::ReadIndex`] in place of an entry, which saves an fsync.
    #[must_use]
    pub fn with_read_index(mut self) -> Self {
        self.settings.has_read_index = true;
        self
    }

    /// Says whether this member believes that it leads. A wrong hint only delays clients and expiries. Until the first
    /// `true`, the member proposes nothing.
    pub fn set_leader(&mut self, now: Instant, leads: bool) {
        let now = self.set_clock(now);
        if !leads {
            self.demote(now);
            self.role = Role::Follower;
            self.takeovers.reset(now, self.settings.election_timeout);
        } else if matches!(self.role, Role::Follower) {
            self.role = Role::Leader;
        }
        self.handle_timeout(now);
    }

    /// Grants a lease, with its TTL raised to [`Config::min_ttl`]. Without an `id`, it gets a new one between
    /// 2<sup>52</sup> and 2<sup>53</sup>, even after a wipe or a backup. The response is [`Response::Granted`], whose index others may share.
    pub fn grant(&mut self, now: Instant, id: Option<LeaseId>, ttl: Ttl, caller: C) {
        let write = format::Write::Grant { id, ttl: ttl.max(self.config.min_ttl) };
        self.call(now, Call::Write(write), caller);
    }

    /// Revokes a lease. The response is [`Response::Applied`].
    pub fn revoke(&mut self, now: Instant, id: LeaseId, caller: C) {
        self.call(now, Call::Write(format::Write::Revoke { id }), caller);
    }

    /// Renews a lease. The response is [`Response::Renewed`], whose TTL counts from when the client sent its request.
    /// A renew that arrives in time keeps its lease from expiring until it is answered.
    pub fn renew(&mut self, now: Instant, id: LeaseId, caller: C) {
        self.call(now, Call::Renew(id), caller);
    }

    /// Prepares a linearizable read. After the response [`Response::Done`], the host's keys and
    /// [`lessor`](Self::lessor) have every entry that was committed before this call.
    pub fn read(&mut self, now: Instant, caller: C) {
        self.call(now, Call::Read, caller);
    }

    /// Applies a committed entry that any member has [proposed](Output::Propose). Returns the keys of the leases that
    /// have ended, which the host must delete before it applies the next entry or sends a response.
    ///
    /// `index` is the entry's position in the log. It must be the same at every member, and may start again only in a
    /// store that is empty or has a backup from [`for_new_log`].
    ///
    /// # Errors
    ///
    /// If the bytes are no entry that this version knows, or do not fit this member's state. Nothing has changed, and
    /// the member must stop, because others may have applied it.
    pub fn apply(
        &mut self,
        now: Instant,
        index: u64,
        entry: &[u8],
    ) -> Result<Vec<Item>, FormatError> {
        let now = self.set_clock(now);
        match format::decode(entry)? {
            Entry::Takeover { process } => self.handle_takeover(now, index, process)?,
            Entry::Batch(batch) => {
                if let Some(results) = self.state.apply(now, index, batch)?
                    && let Role::Primary(primary) = &mut self.role
                {
                    primary.handle_batch(now, results, &mut self.state.lessor, &mut self.outputs);
                }
            }
        }
        let deleted = self.drain();
        self.handle_applied(now, index);
        Ok(deleted)
    }

    /// Makes a key end with this lease, and with no other. Call it while applying a write, before changing the key.
    ///
    /// # Errors
    ///
    /// [`Error::LeaseNotFound`], at every member alike. The write must then fail.
    pub fn attach(&mut self, key: impl Into<Item>, id: LeaseId) -> Result<(), Error> {
        if !self.state.takes_keys(id) {
            return Err(Error::LeaseNotFound);
        }
        self.state
            .lessor
            .apply(Instant::ZERO, Command::Attach { id, items: [key.into()].into() })?;
        self.drain();
        Ok(())
    }

    /// Frees a key from its lease, if it has one. Call it while applying a delete, or a put without a lease.
    pub fn detach(&mut self, key: impl Into<Item>) {
        let key = key.into();
        let Some(id) = self.state.lessor.lease_of(&key) else { return };
        let detach = Command::Detach { id, items: [key].into() };
        self.state.lessor.apply(Instant::ZERO, detach).expect("the key's lease exists");
        self.drain();
    }

    /// Handles the index of an [`Output::ReadIndex`]. The round ends once that index is [applied](Self::handle_applied).
    /// The index may come from another leader, but must be at least what was committed when the round began.
    pub fn handle_read_index(&mut self, now: Instant, round: u128, index: u64) {
        if let Role::Primary(primary) = &mut self.role {
            primary.handle_read_index(round, index);
        }
        self.handle_timeout(now);
    }

    /// Notes that the host has applied all entries up to `index`, of any kind. Only ReadIndex rounds need this.
    pub fn handle_applied(&mut self, now: Instant, index: u64) {
        self.applied = self.applied.max(index);
        self.handle_timeout(now);
    }

    /// Does what is due. Call it at [`poll_timeout`](Self::poll_timeout), or simply every 100 ms.
    pub fn handle_timeout(&mut self, now: Instant) {
        let now = self.set_clock(now);
        if let (Role::Leader, Some(wait)) = (&self.role, &mut self.wait) {
            wait.handle_leading(now);
        }
        let timeout = self.settings.election_timeout;
        let has_waited = self.wait_end() <= now;
        match &mut self.role {
            Role::Leader if has_waited && self.takeovers.poll_transmit(now, timeout) => {
                let takeover = Entry::Takeover { process: self.process };
                self.outputs.push_back(Output::Propose(format::encode(&takeover)));
            }
            Role::Follower | Role::Leader => {}
            Role::Primary(primary) => {
                primary.advance(now, self.applied, &mut self.state.lessor, &mut self.outputs);
            }
        }
    }

    /// When to call [`handle_timeout`](Self::handle_timeout); `None` if there is nothing to wait for.
    #[must_use]
    pub fn poll_timeout(&self) -> Option<Instant> {
        match &self.role {
            Role::Follower => None,
            Role::Leader => Some(self.takeovers.due().max(self.wait_end())),
            Role::Primary(primary) => primary.poll_timeout(&self.state.lessor),
        }
    }

    /// Returns the next output. The host may carry them out in any order, and concurrently.
    pub fn poll_output(&mut self) -> Option<Output<C>> {
        self.outputs.pop_front()
    }

    /// The value to save with the host's keys, at the same applied index. It is `None` as long as the log has had no
    /// entry of this type, so that the host can keep its old format of snapshots until then.
    ///
    /// It copies every lease. A store that commits each entry uses [`take_changes`](Self::take_changes) for that.
    #[must_use]
    pub fn snapshot(&self) -> Option<Vec<u8>> {
        self.state.snapshot()
    }

    /// Replaces the state by a [`snapshot`](Self::snapshot), at a restart or from the leader. A primary is demoted.
    /// A durable store finds the replacement of its rows in [`take_changes`](Self::take_changes).
    ///
    /// # Errors
    ///
    /// If the bytes are no snapshot that this version knows. Nothing has changed, and the member must stop.
    pub fn restore(&mut self, now: Instant, snapshot: Option<&[u8]>) -> Result<(), FormatError> {
        let state = State::from_snapshot(&self.config, snapshot)?;
        if let Some(writes) = &mut self.writes {
            let old = self.state.lessor.snapshot();
            writes.extend(old.items.into_iter().map(|(item, _)| Write::DeleteItem(item)));
            writes.extend(old.leases.into_iter().map(|lease| Write::DeleteLease(lease.id)));
            writes.extend(state.lessor.snapshot().into_writes());
        }
        self.install(now, state);
        Ok(())
    }

    /// Loads a durable store from all its stored [rows](Changes::rows), in any order. From now on,
    /// changed rows queue for [`take_changes`](Self::take_changes). Call it at each start; a new store
    /// has no rows.
    ///
    /// # Errors
    ///
    /// If a row is missing, foreign or altered. Nothing has changed, and the member must stop.
    pub fn load(
        &mut self,
        now: Instant,
        rows: impl IntoIterator<Item = (impl AsRef<[u8]>, impl AsRef<[u8]>)>,
    ) -> Result<(), OpenError> {
        let Decoded { header, snapshot, .. } = Decoded::new(rows)?;
        self.recover(now, header.as_deref(), &snapshot).map_err(|error| match error {
            FormatError::Newer(version) => OpenError::Newer(version),
            // The header has passed its checksum.
            FormatError::Corrupt => OpenError::OtherOwner,
            FormatError::RowsDiffer
            | FormatError::MissedTakeover { .. }
            | FormatError::IndexesRestarted { .. } => OpenError::Mismatch,
        })
    }

    /// Does the same as [`load`](Self::load) for a store that keeps [`Changes::header`] and
    /// [`Changes::writes`] in a form of its own, such as columns that it can query.
    ///
    /// # Errors
    ///
    /// If the header is none that this version knows, or the rows do not match it. Nothing has changed, and the member
    /// must stop.
    pub fn recover(
        &mut self,
        now: Instant,
        header: Option<&[u8]>,
        rows: &Snapshot,
    ) -> Result<(), FormatError> {
        let state = State::from_rows(&self.config, header, rows)?;
        self.writes = Some(Vec::new());
        self.is_new = header.is_none();
        self.install(now, state);
        Ok(())
    }

    /// Returns what [`apply`](Self::apply), [`attach`](Self::attach), [`detach`](Self::detach) and
    /// [`restore`](Self::restore) have changed since the last call. Its cost does not depend on the number of leases.
    ///
    /// # Panics
    ///
    /// If the store was not [loaded](Self::load), because the rows would be incomplete.
    pub fn take_changes(&mut self) -> Changes {
        let writes = take(self.writes.as_mut().expect("a durable store calls `load` at its start"));
        let is_first = take(&mut self.is_new);
        Changes { ended: Vec::new(), header: self.state.header(), writes, is_first }
    }

    /// The leases, for lookups and for the digest. They may be stale without a [`read`](Self::read).
    #[must_use]
    pub fn lessor(&self) -> &Lessor {
        &self.state.lessor
    }

    /// How long a leader [waits](Config::lock_ttl) before its takeover, if the state is a [converted](for_new_log) backup
    /// that has had none. Calls get [`RequestError::NotPrimary`] meanwhile, so log it.
    #[must_use]
    pub fn recovery_wait(&self) -> Option<Duration> {
        self.wait.as_ref().map(|wait| wait.length)
    }

    fn wait_end(&self) -> Instant {
        self.wait.as_ref().map_or(Instant::ZERO, Wait::end)
    }

    fn set_clock(&mut self, now: Instant) -> Instant {
        self.now = self.now.max(now.min(Instant::LAST));
        self.now
    }

    fn call(&mut self, now: Instant, call: Call, caller: C) {
        let now = self.set_clock(now);
        let Role::Primary(primary) = &mut self.role else {
            return self.outputs.push_back(Output::Respond(caller, Err(Error::NotPrimary.into())));
        };
        primary.handle_call(now, call, caller, &mut self.state.lessor);
        self.handle_timeout(now);
    }

    fn handle_takeover(
        &mut self,
        now: Instant,
        index: u64,
        process: u64,
    ) -> Result<(), FormatError> {
        let timeout = self.settings.election_timeout;
        let is_own = process == self.process;
        if is_own {
            self.check_index(now, index)?;
            self.takeovers.reset(now, timeout);
        }
        if !self.state.begin_epoch(index) {
            return Ok(());
        }
        self.restored = None;
        self.wait = None;
        if matches!(self.role, Role::Primary(_)) {
            // The hint is probably stale, and a forwarded takeover would depose the real leader.
            self.takeovers = Backoff::starting_at(now + timeout);
        }
        self.demote(now);
        if is_own && matches!(self.role, Role::Leader) {
            self.state.lessor.promote(now, self.config.extend);
            self.role = Role::Primary(Primary::new(index, process, self.settings).into());
        }
        Ok(())
    }

    /// Checks the index of this process's own takeover. That was proposed after the restore, so in the same log its
    /// index is above the restored epoch. A new log that passes the epoch soon is spared, because it then serves.
    fn check_index(&mut self, now: Instant, index: u64) -> Result<(), FormatError> {
        let Some(Restored { epoch, behind_since }) = &mut self.restored else { return Ok(()) };
        let grace = self.settings.election_timeout.saturating_mul(TIMEOUTS_TO_PASS_EPOCH);
        if index <= *epoch && now >= *behind_since.get_or_insert(now) + grace {
            return Err(FormatError::IndexesRestarted { index, epoch: *epoch });
        }
        Ok(())
    }

    fn install(&mut self, now: Instant, state: State) {
        self.demote(now);
        // A converted backup has the epoch 0, which any log passes with its second entry.
        let epoch = state.epoch().filter(|epoch| *epoch > 0);
        self.restored = epoch.map(|epoch| Restored { epoch, behind_since: None });
        let wait = || Wait::new(recovery_wait(self.config.lock_ttl, &state.lessor.snapshot()));
        self.wait = state.is_converted().then(wait);
        self.state = state;
        self.applied = 0;
        // After an older snapshot the log repeats this process's takeovers, whose epochs it must not resume.
        self.process = mix(self.process, 1);
        self.handle_timeout(now);
    }

    fn demote(&mut self, now: Instant) {
        if let Role::Primary(primary) = &mut self.role {
            primary.fail_all(&mut self.outputs);
            self.role = Role::Leader;
            self.state.lessor.demote(now);
            self.drain();
        }
    }

    /// Takes the core's effects, and returns the keys to delete.
    fn drain(&mut self) -> Vec<Item> {
        let mut deleted = Vec::new();
        while let Some(effect) = self.state.lessor.poll_effect() {
            match (&effect, &mut self.writes) {
                (Effect::Write(write), Some(writes)) => writes.push(write.clone()),
                (Effect::RangeDelete(delete), Some(writes)) => {
                    writes.extend(delete.items.iter().cloned().map(Write::DeleteItem));
                }
                _ => {}
            }
            if let Effect::RangeDelete(delete) = effect {
                deleted.extend(delete.items);
            } else if let Role::Primary(primary) = &mut self.role {
                primary.handle_effect(effect, &mut self.outputs);
            }
        }
        deleted
    }
}
