//! The I/O around a [`Peer`], as the log of the lease engine's driver.

use std::collections::VecDeque;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use lessor::driver::{Log, LogError, LogEvent, Runtime};
use lessor::{Confirmation, Instant, LogIndex, MemberId, Proposal, Role, StateAt};
use redb::Database;
use tokio::sync::{mpsc, oneshot};
use tracing::warn;

use crate::group::{Ask, Change, Flush, Goal, Group, GroupError};
use crate::knobs;
use crate::limits::LogLimits;
use crate::lineage::Lineage;
use crate::peer::{Founding, Output, Peer, Tick};
use crate::storage::disk::Saved;
use crate::storage::journal_file::JournalFile;
use crate::storage::origin::Origin;
use crate::storage::ranks::Ranks;
use crate::storage::snapshot::{Job, JobResult, Spools};
use crate::storage::store::Store;
use crate::storage::waited;
use crate::{RaftError, Settings, Transport};

/// A replicated [`Log`], on raft-rs. It has no task of its own: it works while its member awaits its next event.
///
/// It acknowledges a snapshot, and appends more than a few megabytes, only as [`Log::applied`] reports progress.
pub struct RaftLog<R, T> {
    runtime: R,
    transport: T,
    store: Arc<Store>,
    spools: Spools,
    settings: Settings,
    limits: LogLimits,
    tick: Duration,
    next_tick: Instant,
    handover_timeout: Duration,
    /// The log as it was read from disk, until `start` hands it to the peer.
    saved: Option<Saved>,
    pub(crate) founding: Founding,
    /// The Raft state machine, from `start` until the log fails.
    peer: Option<Peer>,
    saving: Option<Saving>,
    /// The write in flight that bars the store, and the error with which the member then stops.
    barring: Option<(Saving, RaftError)>,
    jobs: VecDeque<Job>,
    job: Option<BoxFuture<'static, JobResult>>,
    asks: mpsc::UnboundedReceiver<Ask>,
    /// Membership changes in progress, each with the tick at which it arrived.
    changes: Vec<(Tick, Change)>,
    /// Callers that wait until the store has the log up to an index.
    flushes: Vec<(u64, oneshot::Sender<Result<Flush, GroupError>>)>,
    group: Group,
    #[cfg(feature = "metrics")]
    metrics: crate::metrics::Metrics,
}

type Saving = BoxFuture<'static, Result<(), RaftError>>;

impl<R: Runtime, T: Transport> RaftLog<R, T> {
    /// Reads the log of a member from the redb file with its leases. This blocks. Unlike a member of
    /// [`open`](crate::open) it has no journal, so each batch is a transaction.
    ///
    /// # Errors
    ///
    /// A [`RaftError`]: the log is corrupt or that of a different member, or the settings are invalid.
    pub fn open(
        runtime: R,
        transport: T,
        database: Arc<Database>,
        settings: Settings,
        tick: Duration,
    ) -> Result<Self, LogError> {
        Self::open_with_journal(runtime, transport, database, None, settings, tick)
    }

    pub(crate) fn open_with_journal(
        runtime: R,
        transport: T,
        database: Arc<Database>,
        journal: Option<Box<dyn JournalFile>>,
        settings: Settings,
        tick: Duration,
    ) -> Result<Self, LogError> {
        if settings.member.0 == 0 || settings.founders.contains(&MemberId(0)) {
            return Err(RaftError::ZeroId.into());
        }
        if settings.election_ticks < 2 {
            return Err(RaftError::ElectionTicks(settings.election_ticks).into());
        }
        let mut founding = Founding::default();
        founding.origin = Origin::load(&database)?;
        founding.lineage = Lineage::load(&database)?;
        founding.ranks = Ranks::load(&database)?;
        founding.holders.waited = waited::load(&database)?;
        founding.holders.tick = tick;
        let (store, saved) = Store::open(database, settings.member, journal, settings.seed)?;
        let next_tick = runtime.now() + tick;
        let (sender, asks) = mpsc::unbounded_channel();
        Ok(Self {
            runtime,
            transport,
            store: Arc::new(store),
            spools: Spools::default(),
            settings,
            limits: LogLimits::DEFAULT,
            tick,
            next_tick,
            handover_timeout: Duration::ZERO,
            saved,
            founding,
            peer: None,
            saving: None,
            barring: None,
            jobs: VecDeque::new(),
            job: None,
            asks,
            changes: Vec::new(),
            flushes: Vec::new(),
            group: Group { asks: sender, role_changed: Arc::default() },
            #[cfg(feature = "metrics")]
            metrics: crate::metrics::Metrics::new(),
        })
    }

    /// Sets [`Config::max_log_bytes`](crate::Config::max_log_bytes), before the log starts.
    #[must_use]
    pub fn with_max_log_bytes(self, bytes: u64) -> Self {
        Self { limits: LogLimits { log: bytes }, ..self }
    }

    /// Makes `demote` wait for a successor, for up to half of the engine's
    /// [`request_timeout`](lessor::Config::request_timeout), so that it never times out. By default it does not wait.
    #[must_use]
    pub fn with_request_timeout(self, request_timeout: Duration) -> Self {
        Self { handover_timeout: request_timeout / 2, ..self }
    }

    pub(crate) fn with_spools(self, spools: Spools) -> Self {
        Self { spools, ..self }
    }

    /// The group of this member, whose membership can change while the log runs.
    #[must_use]
    pub fn group(&self) -> Group {
        self.group.clone()
    }

    /// Whether the store had a log. Only valid before the log starts.
    pub(crate) fn was_saved(&self) -> bool {
        self.saved.is_some()
    }

    fn with_peer(&mut self, call: impl FnOnce(&mut Peer)) {
        if let Some(peer) = &mut self.peer {
            call(peer);
        }
    }

    async fn next_event(&mut self) -> Result<LogEvent, LogError> {
        loop {
            for _ in 0..knobs::INPUTS_PER_TURN.get() {
                if let Some((writing, _)) = &mut self.barring {
                    // Even if the write fails, the reason for the bar is the more useful error.
                    let _ = writing.await;
                    return Err(self.barring.take().expect("checked above").1.into());
                }
                while let Some(output) =
                    self.peer.as_mut().ok_or("the log is not running")?.poll_output()?
                {
                    if let Some(event) = self.execute(output) {
                        return Ok(event);
                    }
                }
                self.next_input().await?;
            }
            tokio::task::yield_now().await;
        }
    }

    fn execute(&mut self, output: Output) -> Option<LogEvent> {
        #[cfg(feature = "metrics")]
        if let Output::Send(to, message) | Output::SendBulk(to, message) = &output {
            self.metrics.traffic(*to).sent.increment(message.len() as u64);
        }
        match output {
            Output::Event(event) => {
                if let LogEvent::Role(role) = event {
                    self.group.role_changed.notify_waiters();
                    self.transport.set_leader(if let Role::Follower { leader } = role {
                        leader
                    } else {
                        None
                    });
                }
                return Some(event);
            }
            Output::Send(to, message) => self.transport.send(to, message),
            Output::SendBulk(to, message) => self.transport.send_bulk(to, message),
            Output::Reply(to, message) => self.transport.reply_to_last_sender(to, message),
            Output::Accepted(member) => self.transport.accept_last_sender(member),
            Output::Store(member, store) => {
                self.transport.set_store(member, store.id, store.number);
            }
            Output::Address(member, address) => self.transport.set_address(member, address),
            Output::Disconnect(member) => self.transport.disconnect(member),
            Output::Peers(peers) => self.transport.set_peers(&peers),
            Output::Job(job) => self.jobs.push_back(*job),
            Output::Save(batch) => {
                let store = self.store.clone();
                let save = move || store.save(*batch);
                #[cfg(feature = "metrics")]
                let save = self.metrics.timed_save(save);
                self.saving = Some(Box::pin(self.runtime.run_blocking(save)));
            }
        }
        None
    }

    /// Waits for one input and hands it to the peer. Messages come last, so that they starve nothing.
    async fn next_input(&mut self) -> Result<(), RaftError> {
        if self.job.is_none()
            && let Some(job) = self.jobs.pop_front()
        {
            let spools = self.spools.clone();
            self.job = Some(Box::pin(self.runtime.run_blocking(move || spools.run(job))));
        }
        // Ticks are checked against the clock, because a busy task never gets to wait for its timer.
        if self.runtime.now() >= self.next_tick {
            self.handle_tick();
            return Ok(());
        }
        let peer = self.peer.as_mut().expect("the log is running");
        tokio::select! {
            biased;
            result = completion(&mut self.saving) => result.map(|()| peer.handle_saved())?,
            result = completion(&mut self.job) => peer.handle_job(result),
            // A caller may have stopped waiting for its reply.
            Some(ask) = self.asks.recv() => match ask {
                Ask::Change(change) => {
                    let since = peer.now();
                    self.changes.extend(poll_change(peer, since, change));
                }
                Ask::Flushed(reply) => {
                    self.flushes.push((peer.last_index(), reply));
                    self.poll_flushes();
                }
                Ask::Members(reply) => drop(reply.send(peer.members())),
                Ask::Stats(reply) => drop(reply.send(Ok(peer.stats()))),
                Ask::Roster(reply) => drop(reply.send(Ok(peer.roster()))),
                Ask::Inspect(reply) => {
                    peer.check();
                    drop(reply.send(Ok((peer.stats(), peer.status()))));
                }
                Ask::Status(reply) => drop(reply.send(Ok(peer.status()))),
            },
            (from, message) = self.transport.recv() => {
                #[cfg(feature = "metrics")]
                self.metrics.traffic(from).received.increment(message.len() as u64);
                if let Err(error) = peer.handle_message(from, &message) {
                    // An unrelated group has no say in whether this store may serve.
                    if let RaftError::GroupMismatch(_) = error {
                        return Err(error);
                    }
                    let store = self.store.clone();
                    let bar = error.to_bar();
                    self.barring = Some((Box::pin(self.runtime.run_blocking(move || store.bar(&bar))), error));
                }
            }
            () = self.runtime.sleep_until(self.next_tick) => {}
        }
        Ok(())
    }

    fn handle_tick(&mut self) {
        self.next_tick = self.runtime.now() + self.tick;
        let peer = self.peer.as_mut().expect("the log is running");
        while let Some(member) = self.transport.poll_unreachable() {
            #[cfg(feature = "metrics")]
            self.metrics.traffic(member).failures.increment(1);
            peer.handle_unreachable(member);
        }
        peer.handle_tick(&|to| self.transport.is_sending(to));
        let changes = std::mem::take(&mut self.changes).into_iter();
        self.changes =
            changes.filter_map(|(since, change)| poll_change(peer, since, change)).collect();
        #[cfg(feature = "metrics")]
        self.metrics.show(&peer.status(), peer.stats());
        self.poll_flushes();
    }

    fn poll_flushes(&mut self) {
        let Some(peer) = &self.peer else { return };
        for (index, reply) in std::mem::take(&mut self.flushes) {
            match peer.poll_flush(index) {
                Some(flush) => drop(reply.send(Ok(flush))),
                None if reply.is_closed() => {}
                None => self.flushes.push((index, reply)),
            }
        }
    }

    /// Hands the leadership over, within an election timeout. Nothing is saved, since the store may have failed. So
    /// this member casts no vote, but a group that can survive without it does not need that vote.
    async fn hand_over(&mut self) -> Result<(), RaftError> {
        self.resign();
        while let Some(peer) =
            self.peer.as_mut().filter(|peer| peer.is_handing_over() && self.barring.is_none())
        {
            match peer.poll_output()? {
                Some(Output::Save(_) | Output::Job(_)) => {}
                Some(output) => drop(self.execute(output)),
                None => self.next_input().await?,
            }
        }
        Ok(())
    }
}

impl<R: Runtime, T: Transport> Log for RaftLog<R, T> {
    fn start(&mut self, applied: LogIndex) -> Result<(), LogError> {
        let settings = self.settings.clone();
        let spools = self.spools.clone();
        let founding = std::mem::take(&mut self.founding);
        let saved = self.saved.take();
        let mut peer = Peer::new(settings, founding, self.limits, spools, saved, applied)?;
        peer.set_address(self.transport.advertised_address());
        self.peer = Some(peer);
        Ok(())
    }

    /// A recovered member must run during its wait, so that it meets its old group and can be asked for its status.
    fn set_recovery_wait(&mut self, applied: LogIndex, wait: Duration) -> bool {
        self.founding.holders.length = wait;
        let last = self.saved.as_ref().map(|saved| saved.base.0 + saved.entries.len() as u64);
        self.founding.origin.is_some_and(|it| last.unwrap_or(applied.0) == it.index)
    }

    fn propose(&mut self, proposal: Proposal) {
        self.with_peer(|peer| peer.propose(&proposal));
    }

    fn confirm(&mut self, confirmation: Confirmation) {
        self.with_peer(|peer| peer.confirm(confirmation));
    }

    fn applied(&mut self, applied: LogIndex) {
        self.with_peer(|peer| peer.handle_applied(applied));
        self.poll_flushes();
    }

    fn deferred(&mut self, applied: LogIndex) {
        self.with_peer(|peer| peer.handle_deferred(applied));
    }

    fn campaign(&mut self) {
        self.with_peer(Peer::campaign);
    }

    fn resign(&mut self) {
        let ticks = self.handover_timeout.as_nanos() / self.tick.as_nanos().max(1);
        self.with_peer(|peer| peer.resign(ticks.try_into().unwrap_or(Tick::MAX)));
    }

    fn state(&mut self, state: StateAt) {
        self.with_peer(|peer| peer.handle_state(state));
    }

    async fn next(&mut self) -> Result<LogEvent, LogError> {
        self.next_event().await.inspect_err(|_| self.peer = None)
    }

    async fn close(&mut self) {
        // If the handover fails, the other members hold an election.
        let _ = self.hand_over().await;
        let barring = self.barring.take().map(|(writing, _)| writing);
        for writing in self.saving.take().into_iter().chain(barring) {
            // A failure is harmless: the write was not acknowledged to any peer.
            let _ = writing.await;
        }
        if let Some(job) = self.job.take() {
            job.await;
        }
        let store = self.store.clone();
        if let Err(error) = self.runtime.run_blocking(move || store.close()).await {
            warn!(%error, "cannot close the journal; keep it with the store");
        }
    }
}

/// Awaits the future in `slot`, and then empties the slot. Stays pending while the slot is empty.
async fn completion<T>(slot: &mut Option<BoxFuture<'static, T>>) -> T {
    let Some(work) = slot else { return pending().await };
    let result = work.await;
    *slot = None;
    result
}

/// Takes the next step of a membership change. Returns the change if it is still in progress.
fn poll_change(peer: &mut Peer, since: Tick, change: Change) -> Option<(Tick, Change)> {
    if change.reply.is_closed() {
        return None;
    }
    let outcome = match &change.goal {
        Goal::Votes => peer.poll_add(change.member),
        Goal::Registered(address) => peer.poll_register(change.member, address),
        Goal::Removed => peer.poll_remove(change.member, since),
    };
    if outcome == Ok(false) {
        return Some((since, change));
    }
    let _ = change.reply.send(outcome.map(drop));
    None
}
