//! Leader election: a lock whose holder announces a value.

use std::ops::Deref;

use super::attempt::Mode;
use super::queue::Queue;
use super::{Error, MutexGuard, Session};
use crate::driver::{Scope, Watch, WatchEvent};
use crate::limits::MAX_VALUE_BYTES;
use crate::{Item, LeaseId, LogIndex};

/// An election by name. Candidates lead in the order of their arrival.
#[derive(Clone, Debug)]
pub struct Election {
    session: Session,
    queue: Queue,
}

/// Held by the leader, with the methods of a [`MutexGuard`]. Dropping it resigns in the background.
#[derive(Debug)]
#[must_use = "dropping the leadership resigns"]
pub struct Leadership(MutexGuard);

/// The leader of an election.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Leader {
    /// The value that the leader campaigned with.
    pub value: Vec<u8>,
    /// Its [fencing token](MutexGuard::token).
    pub token: LogIndex,
    /// The lease of its session.
    pub lease: LeaseId,
}

/// Follows the leader of an election. It outlives the session.
#[derive(Debug)]
pub struct Observation {
    watch: Watch,
    queue: Queue,
    /// What `recv` returned last.
    reported: Option<Option<Leader>>,
    /// The highest token so far. A delayed request can briefly bring back an announcement with this or a lower token.
    newest: LogIndex,
}

impl Election {
    /// Names an election, with 1 to 1,024 arbitrary bytes.
    ///
    /// # Errors
    ///
    /// [`Error::EmptyName`] or [`Error::NameTooLong`].
    pub fn new(session: &Session, name: impl AsRef<[u8]>) -> Result<Self, Error> {
        Ok(Self { queue: Queue::new("election", name.as_ref())?, session: session.clone() })
    }

    /// Waits to be elected, and announces a value of up to 16 KiB, such as an address. Dropping the future withdraws
    /// the candidate.
    ///
    /// # Errors
    ///
    /// [`Error::ValueTooLong`], or as [`Mutex::lock`](super::Mutex::lock).
    pub async fn campaign(&self, value: impl AsRef<[u8]>) -> Result<Leadership, Error> {
        let value = value.as_ref();
        if value.len() > MAX_VALUE_BYTES {
            return Err(Error::ValueTooLong { length: value.len(), limit: MAX_VALUE_BYTES });
        }
        MutexGuard::acquire(&self.session, &self.queue, Mode::Campaign(value.to_vec()))
            .await
            .map(Leadership)
    }

    /// Returns the current leader. To be up to date at any member, each call writes an empty log entry, so prefer
    /// [`observe`](Self::observe) to polling.
    ///
    /// # Errors
    ///
    /// If the session or the engine ends.
    pub async fn leader(&self) -> Result<Option<Leader>, Error> {
        let mut observation = self.observe().await?;
        let Some(leader) = observation.recv().await? else { return Ok(None) };
        // A leader without a ticket has resigned.
        let lease = &self.session.lease;
        let ticket = Scope::Item(self.queue.ticket(leader.token));
        let watch = lease.handle.watch_from(ticket, observation.watch.index());
        let mut watch = lease.ended.or(async { Ok(watch.await?) }).await?;
        Ok(watch.take_holders().pop().map(|_| leader))
    }

    /// Starts to follow the leader, from the current one on.
    ///
    /// # Errors
    ///
    /// If the session or the engine ends.
    pub async fn observe(&self) -> Result<Observation, Error> {
        let lease = &self.session.lease;
        let scope = Scope::Prefix(self.queue.announcements());
        let index = lease.detach(&[]).await?;
        let watch =
            lease.ended.or(async { Ok(lease.handle.watch_from(scope, index).await?) }).await?;
        Ok(Observation { watch, queue: self.queue.clone(), reported: None, newest: LogIndex(0) })
    }
}

impl Leadership {
    /// Gives up the leadership, and waits until that is committed.
    ///
    /// # Errors
    ///
    /// If the session ended first. The leadership then ends with its lease.
    pub async fn resign(self) -> Result<(), Error> {
        self.0.unlock().await
    }
}

impl Deref for Leadership {
    type Target = MutexGuard;

    fn deref(&self) -> &MutexGuard {
        &self.0
    }
}

impl Observation {
    /// Returns the current leader, and on later calls each change; `None` means that there is no leader. Tokens only
    /// rise, unless a recovery lowers the log index. An observer that lags skips to the latest. Cancel-safe.
    ///
    /// # Errors
    ///
    /// If the engine has ended.
    pub async fn recv(&mut self) -> Result<Option<Leader>, Error> {
        loop {
            let current = self.reported.clone().flatten();
            let leader = match self.watch.recv().await? {
                WatchEvent::Holders(holders) => {
                    holders.last().and_then(|(item, lease)| self.parse(item, *lease)).filter(
                        |leader| leader.token > self.newest || Some(leader) == current.as_ref(),
                    )
                }
                WatchEvent::Attached(item, lease) => {
                    self.parse(&item, lease).filter(|leader| leader.token > self.newest).or(current)
                }
                WatchEvent::Detached(item) | WatchEvent::Revoked(item, _) => current
                    .filter(|leader| item != self.queue.announcement(leader.token, &leader.value)),
                WatchEvent::Lagged => {
                    // A recovery has lost that token's entry, so the next leaders have lower ones.
                    if self.watch.index() < self.newest {
                        self.newest = LogIndex(0);
                    }
                    continue;
                }
            };
            if self.reported.as_ref() != Some(&leader) {
                self.newest = leader.as_ref().map_or(self.newest, |leader| leader.token);
                self.reported = Some(leader.clone());
                return Ok(leader);
            }
        }
    }

    fn parse(&self, item: &Item, lease: LeaseId) -> Option<Leader> {
        let (token, value) = self.queue.parse_announcement(item)?;
        Some(Leader { value: value.to_vec(), token, lease })
    }
}
