//! The membership of a group, and how it changes while the group runs.

use std::fmt;
use std::sync::Arc;

use lessor::{LogIndex, MemberId, Term};
use serde::{Deserialize, Serialize};
use tokio::sync::{Notify, mpsc, oneshot};

use crate::Roster;
use crate::peer::Stats;

/// The membership of a running group, seen from one of its members. Only the leader can change it.
///
/// Every call is idempotent.
#[derive(Clone, Debug)]
pub struct Group {
    pub(crate) asks: mpsc::UnboundedSender<Ask>,
    pub(crate) role_changed: Arc<Notify>,
}

/// A request from a [`Group`] to its member's log.
#[derive(Debug)]
pub(crate) enum Ask {
    Change(Change),
    Flushed(oneshot::Sender<Result<Flush, GroupError>>),
    Inspect(oneshot::Sender<Result<(Stats, Status), GroupError>>),
    Members(oneshot::Sender<Result<Vec<GroupMember>, GroupError>>),
    Roster(oneshot::Sender<Result<Roster, GroupError>>),
    Stats(oneshot::Sender<Result<Stats, GroupError>>),
    Status(oneshot::Sender<Result<Status, GroupError>>),
}

/// The result of a flush: whether the lease store has every entry that may have been acknowledged.
#[derive(Debug)]
pub(crate) enum Flush {
    Done,
    /// This many entries are not known to be committed, and there is no leader to say which of them were acknowledged.
    UndecidedTail(u64),
}

/// A membership change. The reply comes when its goal is reached.
#[derive(Debug)]
pub(crate) struct Change {
    pub(crate) member: MemberId,
    pub(crate) goal: Goal,
    pub(crate) reply: oneshot::Sender<Result<(), GroupError>>,
}

#[derive(Debug)]
pub(crate) enum Goal {
    Votes,
    /// The member is at least a learner, with this address.
    Registered(String),
    Removed,
}

/// The Raft status of a member.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Status {
    /// The member's ID.
    pub member: MemberId,
    /// The leader, as far as the member knows.
    pub leader: Option<MemberId>,
    /// The latest term that the member has seen.
    pub term: Term,
    /// The last log entry that the member knows to be committed.
    pub committed: LogIndex,
    /// The last entry that the member has applied.
    pub applied: LogIndex,
    /// All members if this member leads, and otherwise empty.
    pub members: Vec<GroupMember>,
    /// The member's own state, as far as it knows.
    pub state: MemberState,
    /// The term of the last entry in the member's log, committed or not.
    pub last_term: Term,
    /// The index of that entry. The log with the highest term, and then index, is the most complete.
    pub last_index: LogIndex,
    /// Why the member has no leader, if it waits for something other than an election.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub wait: Option<Wait>,
}

/// What a member without a leader waits for. It displays as a sentence for the operator.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Wait {
    /// Its store may lack locks, so it [waits](lessor::Config::lock_ttl) until their holders have given up.
    Holders {
        /// The time that is left.
        seconds: u64,
    },
    /// The group's first election needs every founder.
    Founders {
        /// Those that the member does not hear, as `ID=ADDRESS`.
        absent: Vec<String>,
    },
    /// A cluster that was recovered from this member's, or the one from before its recovery, runs too.
    Conflict,
}

impl fmt::Display for Wait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Holders { seconds } => write!(
                f,
                "waiting until the holders of lost locks have given up: {seconds} s left; this needs no action"
            ),
            Self::Founders { absent } => write!(
                f,
                "waiting for the founders {}, because the first election needs all; start them",
                absent.join(" ")
            ),
            Self::Conflict => f.write_str(
                "waiting, because a recovered cluster and its old one both run; see docs/operate/recovery.md#choose-between-two-clusters",
            ),
        }
    }
}

/// The stages in the life of a member, in order. Members that bootstrap a group start as voters.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum MemberState {
    /// The member waits for [`Group::add`] and its first snapshot.
    Joining,
    /// The member receives the log, and does not count for a quorum.
    Learner,
    /// The member counts for a quorum, and can lead.
    Voter,
    /// The member was removed, and its ID cannot be added again. It refuses requests; stop it and delete its store.
    Removed,
}

/// A member, as the leader sees it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub struct GroupMember {
    /// The member's ID.
    pub member: MemberId,
    /// Whether the member counts for a quorum. A joining member does once it has caught up.
    pub votes: bool,
    /// Whether the member has responded to the leader within the shortest election timeout.
    pub is_heard: bool,
    /// The number of log entries that the member lacks, as far as the leader knows.
    pub behind: u64,
}

/// Why the membership cannot be read or changed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum GroupError {
    /// This member does not lead. A change that has begun may still be made.
    #[error("this member does not lead the group; ask {}", name(.leader))]
    NotLeader {
        /// The leader, if this member knows it.
        leader: Option<MemberId>,
    },
    /// The leader cannot remove itself.
    #[error("the leader cannot be removed; let another member lead first, with `Handle::demote`")]
    Leads,
    /// Too few of the remaining voters respond to form a quorum, so the removal would stall the group.
    #[error(
        "without member {0} the group would have no majority that answers; add or start others first"
    )]
    NoMajority(MemberId),
    /// No member can have the ID 0.
    #[error("no member can have the number 0; count from 1")]
    Zero,
    /// The member has stopped.
    #[error("this member has stopped")]
    Stopped,
    /// The member to add was removed, before or during the call.
    #[error(
        "member {0} was removed and its ID cannot be reused; join with a new ID and an empty store"
    )]
    Removed(MemberId),
}

fn name(leader: &Option<MemberId>) -> String {
    leader.map_or("the others".to_owned(), |leader| format!("member {leader}"))
}

impl Group {
    /// Adds a member, and returns when it has caught up and votes. Start it first, with
    /// [`Config::joins`](crate::Config::joins), and with an ID that no member of this group ever had.
    ///
    /// This waits for as long as the member cannot be reached. If the call is dropped, the member may remain a
    /// learner, which is promoted when it catches up; [`remove`](Self::remove) it to undo that.
    ///
    /// # Errors
    ///
    /// [`GroupError::NotLeader`], [`GroupError::Removed`], [`GroupError::Zero`] or [`GroupError::Stopped`].
    pub async fn add(&self, member: MemberId) -> Result<(), GroupError> {
        self.change(member, Goal::Votes).await
    }

    /// Adds a member that need not run yet, and returns when it is a learner with this peer address. It becomes a voter
    /// when it has caught up. When it starts, it can find its ID in a [`Roster`].
    ///
    /// # Errors
    ///
    /// As for [`add`](Self::add).
    pub async fn register(&self, member: MemberId, address: &str) -> Result<(), GroupError> {
        self.change(member, Goal::Registered(address.to_owned())).await
    }

    /// Removes a member for good, whether it runs or not. A voter is removed only if a quorum of the others saves
    /// an entry after this call.
    ///
    /// # Errors
    ///
    /// See [`GroupError`].
    pub async fn remove(&self, member: MemberId) -> Result<(), GroupError> {
        self.change(member, Goal::Removed).await
    }

    /// Returns all members, in the order of their IDs.
    ///
    /// # Errors
    ///
    /// [`GroupError::NotLeader`] or [`GroupError::Stopped`].
    pub async fn members(&self) -> Result<Vec<GroupMember>, GroupError> {
        self.ask(Ask::Members).await
    }

    /// The members and their addresses, whether this one leads or not.
    ///
    /// # Errors
    ///
    /// [`GroupError::Stopped`].
    pub async fn roster(&self) -> Result<Roster, GroupError> {
        self.ask(Ask::Roster).await
    }

    /// Returns this member's status, whether it leads or not. [`status`](crate::status()) asks another member.
    ///
    /// # Errors
    ///
    /// [`GroupError::Stopped`].
    pub async fn status(&self) -> Result<Status, GroupError> {
        self.ask(Ask::Status).await
    }

    /// Returns the member's counters and status, for the simulator. The member panics if one of its invariants is
    /// broken.
    #[doc(hidden)]
    pub async fn inspect(&self) -> Result<(Stats, Status), GroupError> {
        self.ask(Ask::Inspect).await
    }

    /// Returns the member's counters. Not a stable API.
    #[doc(hidden)]
    pub async fn stats(&self) -> Result<Stats, GroupError> {
        self.ask(Ask::Stats).await
    }

    /// Completes when this member's role or leader next changes, counted from this call, or when it has stopped.
    #[doc(hidden)]
    pub fn role_changed(&self) -> impl Future<Output = ()> + Send {
        let changed = self.role_changed.notified();
        async {
            tokio::select! {
                biased;
                () = changed => {}
                () = self.stopped() => {}
            }
        }
    }

    /// Returns when the store has every entry that the log had at the call, unless a leader has dropped it.
    pub(crate) async fn flushed(&self) -> Result<Flush, GroupError> {
        self.ask(Ask::Flushed).await
    }

    pub(crate) async fn stopped(&self) {
        self.asks.closed().await;
    }

    async fn change(&self, member: MemberId, goal: Goal) -> Result<(), GroupError> {
        self.ask(|reply| Ask::Change(Change { member, goal, reply })).await
    }

    async fn ask<T>(
        &self,
        ask: impl FnOnce(oneshot::Sender<Result<T, GroupError>>) -> Ask,
    ) -> Result<T, GroupError> {
        let (reply, answer) = oneshot::channel();
        self.asks.send(ask(reply)).map_err(|_| GroupError::Stopped)?;
        answer.await.map_err(|_| GroupError::Stopped)?
    }
}
