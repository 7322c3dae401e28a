//! Leases for a replicated store that has its own log, apply loop and snapshots. `docs/use/bare-core.md` is the guide.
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
use core::time::Duration;

use self::format::Entry;
pub use self::format::FormatError;
use self::primary::{Call, Primary};
use self::state::State;
use crate::types::digest::mix;
use crate::{
    Command, Config, Effect, Error, Instant, Item, LeaseId, Lessor, RequestError, Response, Ttl,
};

mod format;
mod lane;
mod primary;
mod state;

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
    settings: Settings,
    process: u64,
    state: State,
    role: Role<C>,
    /// The host's applied index, as far as it has reported it.
    applied: u64,
    /// The earliest time of the next takeover.
    takeover_at: Instant,
    outputs: VecDeque<Output<C>>,
}

/// What the host must do.
#[derive(Debug)]
pub enum Output<C> {
    /// Append these bytes to the log as one entry. Ignore a failure: the entry comes again if it is still needed.
    Propose(Vec<u8>),
    /// Answer a caller. After [`RequestError::NotPrimary`], which names no leader, or [`RequestError::Unknown`], the
    /// client should retry at the leader.
    Respond(C, Result<Response, RequestError>),
    /// Start a ReadIndex round, and pass its index to [`EpochLessor::handle_read_index`] with this ID. Ignore a failure.
    /// It occurs only [on request](EpochLessor::with_read_index).
    ReadIndex(u128),
}

#[derive(Clone, Copy, Debug)]
struct Settings {
    min_ttl: Ttl,
    extend: Duration,
    request_timeout: Duration,
    election_timeout: Duration,
    has_read_index: bool,
}

#[derive(Debug)]
enum Role<C> {
    Follower,
    /// The member believes that it leads, and waits for its takeover.
    Leader,
    Primary(Box<Primary<C>>),
}

impl<C> EpochLessor<C> {
    /// Creates a follower without leases. A proposal that is not applied is repeated after each `election_timeout`.
    ///
    /// **Draw `random` anew at each start of the process.** It tells this process's takeovers from all others, so two
    /// processes with the same number could both be primary.
    #[must_use]
    pub fn new(config: &Config, election_timeout: Duration, random: u64) -> Self {
        let settings = Settings {
            min_ttl: config.min_ttl,
            extend: config.extend,
            request_timeout: config.request_timeout,
            election_timeout: election_timeout.max(Duration::from_millis(1)),
            has_read_index: false,
        };
        Self {
            settings,
            process: random,
            state: State::new(config),
            role: Role::Follower,
            applied: 0,
            takeover_at: Instant::ZERO,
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
        if !leads {
            self.demote(now);
            self.role = Role::Follower;
        } else if matches!(self.role, Role::Follower) {
            self.role = Role::Leader;
        }
        self.handle_timeout(now);
    }

    /// Grants a lease, with its TTL raised to [`Config::min_ttl`]. Without an `id`, it gets one that was never issued
    /// before; those count up from 2<sup>52</sup>. The response is [`Response::Granted`], whose index others may share.
    pub fn grant(&mut self, now: Instant, id: Option<LeaseId>, ttl: Ttl, caller: C) {
        let write = format::Write::Grant { id, ttl: ttl.max(self.settings.min_ttl) };
        self.call(now, Call::Write(write), caller);
    }

    /// Revokes a lease. The response is [`Response::Applied`].
    pub fn revoke(&mut self, now: Instant, id: LeaseId, caller: C) {
        self.call(now, Call::Write(format::Write::Revoke { id }), caller);
    }

    /// Renews a lease. The response is [`Response::Renewed`], whose TTL counts from when the client sent its request.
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
    /// # Errors
    ///
    /// If the bytes are no entry that this version knows. Nothing has changed, and the member must stop, because others
    /// may have applied it.
    pub fn apply(
        &mut self,
        now: Instant,
        index: u64,
        entry: &[u8],
    ) -> Result<Vec<Item>, FormatError> {
        match format::decode(entry)? {
            Entry::Takeover { process } => {
                if self.state.begin_epoch(index) {
                    if matches!(self.role, Role::Primary(_)) {
                        // The hint is probably stale, and a forwarded takeover would depose the real leader.
                        self.takeover_at = now + self.settings.election_timeout;
                    }
                    self.demote(now);
                    if process == self.process && matches!(self.role, Role::Leader) {
                        self.state.lessor.promote(now, self.settings.extend);
                        self.role = Role::Primary(Primary::new(index, self.settings).into());
                    }
                }
            }
            Entry::Batch(batch) => {
                if let Some(results) = self.state.apply(now, index, batch)
                    && let Role::Primary(primary) = &mut self.role
                {
                    primary.handle_batch(results, &self.state.lessor, &mut self.outputs);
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
        match &mut self.role {
            Role::Leader if now >= self.takeover_at => {
                self.takeover_at = now + self.settings.election_timeout;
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
            Role::Leader => Some(self.takeover_at),
            Role::Primary(primary) => primary.poll_timeout(&self.state.lessor),
        }
    }

    /// Returns the next output. The host may carry them out in any order, and concurrently.
    pub fn poll_output(&mut self) -> Option<Output<C>> {
        self.outputs.pop_front()
    }

    /// The value to save with the host's keys, at the same applied index. It is `None` as long as the log has had no
    /// entry of this type, so that the host can keep its old format of snapshots until then.
    #[must_use]
    pub fn snapshot(&self) -> Option<Vec<u8>> {
        self.state.snapshot().as_ref().map(format::encode)
    }

    /// Replaces the state by a [`snapshot`](Self::snapshot), at a restart or from the leader. A primary is demoted.
    ///
    /// # Errors
    ///
    /// If the bytes are no snapshot that this version knows. Nothing has changed, and the member must stop.
    pub fn restore(&mut self, now: Instant, snapshot: Option<&[u8]>) -> Result<(), FormatError> {
        self.state.restore(now, snapshot.map(format::decode).transpose()?)?;
        self.demote(now);
        // After an older snapshot the log repeats this process's takeovers, whose epochs it must not resume.
        self.process = mix(self.process, 1);
        self.handle_timeout(now);
        Ok(())
    }

    /// The leases, for lookups and for the digest. They may be stale without a [`read`](Self::read).
    #[must_use]
    pub fn lessor(&self) -> &Lessor {
        &self.state.lessor
    }

    fn call(&mut self, now: Instant, call: Call, caller: C) {
        let Role::Primary(primary) = &mut self.role else {
            return self.outputs.push_back(Output::Respond(caller, Err(Error::NotPrimary.into())));
        };
        primary.handle_call(now, call, caller, &mut self.state.lessor);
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
            if let Effect::RangeDelete(delete) = effect {
                deleted.extend(delete.items);
            } else if let Role::Primary(primary) = &mut self.role {
                primary.handle_effect(effect);
            }
        }
        deleted
    }
}
