//! The log of a member: its end of the modelled Raft, or a custom log.

use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use lessor::driver::{Log, LogError, LogEvent};
use lessor::{Confirmation, LogIndex, MemberId, Proposal, StateAt};
use redb::Database;
use tokio::sync::mpsc;

use super::{Shared, SimRuntime, lock};
use crate::env::disk::Mount;

/// A member's end of the log that the scenario names.
pub struct SimLog {
    pub(super) shared: Shared,
    pub(super) member: MemberId,
    pub(super) source: Source,
}

/// The source of a log's events.
pub(super) enum Source {
    Modelled(mpsc::UnboundedReceiver<LogEvent>),
    Own(Box<dyn AnyLog>),
}

impl SimLog {
    /// The custom log, if there is one. The world drives the modelled log itself.
    fn own(&mut self) -> Option<&mut dyn AnyLog> {
        match &mut self.source {
            Source::Modelled(_) => None,
            Source::Own(log) => Some(&mut **log),
        }
    }
}

impl Log for SimLog {
    fn start(&mut self, applied: LogIndex) -> Result<(), LogError> {
        self.shared.update(|world| world.log_started(self.member, applied));
        self.own().map_or(Ok(()), |log| log.start(applied))
    }

    fn set_recovery_wait(&mut self, applied: LogIndex, wait: Duration) -> bool {
        self.own().is_some_and(|log| log.set_recovery_wait(applied, wait))
    }

    fn propose(&mut self, proposal: Proposal) {
        match &mut self.source {
            Source::Modelled(_) => {
                self.shared.update(|world| world.proposed(self.member, proposal));
            }
            Source::Own(log) => {
                self.shared.update(|world| world.proposed(self.member, proposal.clone()));
                log.propose(proposal);
            }
        }
    }

    fn confirm(&mut self, confirmation: Confirmation) {
        self.shared.update(|world| world.read_index_sent(self.member, confirmation));
        if let Some(log) = self.own() {
            log.confirm(confirmation);
        }
    }

    fn applied(&mut self, applied: LogIndex) {
        // This call gives the world no work, so no task needs waking.
        self.shared.world().log_may_compact(self.member, applied);
        if let Some(log) = self.own() {
            log.applied(applied);
        }
    }

    fn deferred(&mut self, applied: LogIndex) {
        if let Some(log) = self.own() {
            log.deferred(applied);
        }
    }

    fn campaign(&mut self) {
        self.shared.update(|world| world.campaigned(self.member));
        if let Some(log) = self.own() {
            log.campaign();
        }
    }

    fn resign(&mut self) {
        self.shared.update(|world| world.resigned(self.member));
        if let Some(log) = self.own() {
            log.resign();
        }
    }

    fn state(&mut self, state: StateAt) {
        if let Some(log) = self.own() {
            log.state(state);
        }
    }

    async fn next(&mut self) -> Result<LogEvent, LogError> {
        match &mut self.source {
            Source::Modelled(events) => {
                events.recv().await.ok_or_else(|| "the machine is gone".into())
            }
            Source::Own(log) => {
                let event = log.next().await;
                self.shared.update(|world| match &event {
                    Ok(event) => world.log_delivered(self.member, event),
                    Err(_) => world.write_failed(self.member),
                });
                event
            }
        }
    }

    async fn close(&mut self) {
        if let Some(log) = self.own() {
            log.close().await;
        }
    }
}

/// A [`Log`] of any type.
pub(super) trait AnyLog: Send {
    fn start(&mut self, applied: LogIndex) -> Result<(), LogError>;
    fn set_recovery_wait(&mut self, applied: LogIndex, wait: Duration) -> bool;
    fn propose(&mut self, proposal: Proposal);
    fn confirm(&mut self, confirmation: Confirmation);
    fn applied(&mut self, applied: LogIndex);
    fn deferred(&mut self, applied: LogIndex);
    fn campaign(&mut self);
    fn resign(&mut self);
    fn state(&mut self, state: StateAt);
    fn next(&mut self) -> Pin<Box<dyn Future<Output = Result<LogEvent, LogError>> + Send + '_>>;
    fn close(&mut self) -> Pin<Box<dyn Future<Output = ()> + Send + '_>>;
}

impl<L: Log> AnyLog for L {
    fn start(&mut self, applied: LogIndex) -> Result<(), LogError> {
        Log::start(self, applied)
    }

    fn set_recovery_wait(&mut self, applied: LogIndex, wait: Duration) -> bool {
        Log::set_recovery_wait(self, applied, wait)
    }

    fn propose(&mut self, proposal: Proposal) {
        Log::propose(self, proposal);
    }

    fn confirm(&mut self, confirmation: Confirmation) {
        Log::confirm(self, confirmation);
    }

    fn applied(&mut self, applied: LogIndex) {
        Log::applied(self, applied);
    }

    fn deferred(&mut self, applied: LogIndex) {
        Log::deferred(self, applied);
    }

    fn campaign(&mut self) {
        Log::campaign(self);
    }

    fn resign(&mut self) {
        Log::resign(self);
    }

    fn state(&mut self, state: StateAt) {
        Log::state(self, state);
    }

    fn next(&mut self) -> Pin<Box<dyn Future<Output = Result<LogEvent, LogError>> + Send + '_>> {
        Box::pin(Log::next(self))
    }

    fn close(&mut self) -> Pin<Box<dyn Future<Output = ()> + Send + '_>> {
        Box::pin(Log::close(self))
    }
}

/// The resources of a custom log on one member's machine.
///
/// The log runs only when its member calls it or awaits its next event, unless the testbed is
/// [on tokio](super::Testbed::on_tokio).
pub struct LogSeat {
    pub(super) shared: Shared,
    pub(super) member: MemberId,
    pub(super) inbox: Option<Inbox>,
}

impl LogSeat {
    /// The member's ID.
    #[must_use]
    pub fn member(&self) -> MemberId {
        self.member
    }

    /// The IDs of the members that bootstrap the group.
    pub fn members(&self) -> impl Iterator<Item = MemberId> + use<> {
        self.shared.world().founders().into_iter()
    }

    /// A runtime on this machine's clock.
    #[must_use]
    pub fn runtime(&self) -> SimRuntime {
        SimRuntime { shared: self.shared.clone(), member: self.member }
    }

    /// The log's own disk. A power cut loses its unsynced writes. It is never full, replaced or corrupted.
    #[must_use]
    pub fn disk(&self) -> Mount {
        self.shared.world().log_disk(self.member).mount()
    }

    /// The file of this name on the member's machine, which is empty at first. A power cut loses or tears the unsynced
    /// writes of each file independently. It is never full, replaced or corrupted.
    #[must_use]
    pub fn file(&self, name: &str) -> Mount {
        self.shared.world().file(self.member, name).mount()
    }

    /// The member's [real directory](super::Seat::directory).
    #[must_use]
    pub fn directory(&self) -> std::path::PathBuf {
        self.shared.directory(self.member, crate::world::Sharing::Own).path()
    }

    /// The member's lease database, if the log is stored in it.
    pub(super) fn store(&self) -> Option<Arc<Database>> {
        lock(&self.shared.files).get(&self.member)?.upgrade()
    }

    /// The network between the logs of all members.
    ///
    /// # Panics
    ///
    /// If it was taken before.
    #[must_use]
    pub fn network(&mut self) -> Network {
        let inbox = self.inbox.take().expect("a log has one end of the network");
        Network::new(self.shared.clone(), self.member, inbox)
    }

    /// A random number, determined by the scenario's seed.
    #[must_use]
    pub fn random(&self) -> u64 {
        self.shared.world().draw_for_log()
    }
}

/// A member's endpoint on a network that drops, delays, duplicates and reorders messages.
pub struct Network {
    shared: Shared,
    member: MemberId,
    inbox: Inbox,
}

pub(super) type Inbox = mpsc::UnboundedReceiver<(MemberId, Vec<u8>)>;

impl Network {
    pub(super) fn new(shared: Shared, member: MemberId, inbox: Inbox) -> Self {
        Self { shared, member, inbox }
    }

    /// Sends a message to another member. It may be lost.
    pub fn send(&self, to: MemberId, bytes: Vec<u8>) {
        self.shared.update(|world| world.log_sends(self.member, to, bytes));
    }

    /// Receives the next message, with its sender. It is cancel-safe.
    pub async fn recv(&mut self) -> (MemberId, Vec<u8>) {
        match self.inbox.recv().await {
            Some(received) => received,
            // The machine is gone.
            None => std::future::pending().await,
        }
    }
}
