//! Why a member cannot start or has ended, and what to do about it.

use std::path::{Path, PathBuf};
use std::{fmt, io};

use lessor::backend::BackendError;
use lessor::driver::{DriverError, LogError};
use lessor::{LogIndex, MemberId};

use crate::advice::{Advice, Diagnosis, Reader};
use crate::bar::{Bar, BarCause};

/// Why a member cannot be opened.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum OpenError {
    /// The member is not in the list.
    #[error("member {0} has no address in the list of members; add it")]
    NotAMember(MemberId),
    /// Two members have the same number.
    #[error("member {0} is twice in the list of members; give each its own number")]
    Twice(MemberId),
    /// Two members have the same address.
    #[error("members {} and {} have the same address {address}; give each its own", members.0, members.1)]
    SameAddress {
        /// The IDs of the two members.
        members: (MemberId, MemberId),
        /// The address.
        address: String,
    },
    /// The store cannot be used.
    #[error(transparent)]
    Backend(#[from] BackendError),
    /// The log in the store cannot be used.
    #[error("{}: {}", path.display(), naming_store(error, path))]
    Log {
        /// The store.
        path: PathBuf,
        /// What is wrong, and what to do.
        error: LogError,
    },
    /// The address cannot be bound.
    #[error("cannot listen on {address}: {error}; is another member or program using it?")]
    Listen {
        /// The address.
        address: String,
        /// The operating system's error.
        #[source]
        error: io::Error,
    },
    /// The peer port is neither on loopback nor secured.
    #[error(
        "any host that reaches {0} could act as a member and download the store; give `Config::security` TLS, or set `Config::allow_insecure`"
    )]
    InsecurePeerPort(String),
    /// The listener for clients is neither on loopback nor secured.
    #[error(
        "any host that reaches {0} could revoke every lease; give the listener for clients TLS, or set `allow_insecure`"
    )]
    InsecureListener(String),
    /// A certificate authority for clients is also an authority of the group.
    #[error(
        "clients and members have the same authority, so a client could act as a member; give the clients their own"
    )]
    SharedAuthority,
    /// The engine cannot start.
    #[error(transparent)]
    Engine(#[from] DriverError),
}

/// A fatal condition of the Raft log. It is the error inside [`DriverError::Log`] and [`OpenError::Log`].
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RaftError {
    /// The log could not be read or written.
    Storage(#[source] redb::Error),
    /// The log is corrupt.
    Corrupt(String),
    /// The member did not stop cleanly, and the journal with its last entries is missing, corrupt or not its own.
    Journal {
        /// The journal's path.
        file: String,
        /// What is wrong with the journal.
        why: String,
    },
    /// [`RaftLog::open`](crate::RaftLog::open) got the store of a member of [`open`](crate::open) that did not stop cleanly.
    JournalNotRead,
    /// The log lacks entries that this member has applied or acknowledged, as in an old copy of the store.
    Truncated {
        /// An index that the log must have.
        expected: LogIndex,
        /// The log's last index.
        last: LogIndex,
    },
    /// The group knows this member with a different store.
    StoreMismatch {
        /// The member that objects.
        peer: MemberId,
        /// This member.
        member: MemberId,
    },
    /// This member was bootstrapped with a different list of members than the named peer.
    GroupMismatch(MemberId),
    /// An earlier run barred the store from its group, for this reason. [`resume`](crate::resume) lifts most bars.
    Barred(Bar),
    /// The store is that of a different member.
    WrongMember {
        /// The member that wrote the store.
        stored: MemberId,
        /// The member that tried to open it.
        configured: MemberId,
    },
    /// A member has the ID 0.
    ZeroId,
    /// [`Settings::election_ticks`](crate::Settings::election_ticks) is too low.
    ElectionTicks(u32),
    /// A store with leases was asked to join a group, or to bootstrap one with other members.
    NotEmpty,
    /// The store or a log entry was written by a newer release.
    Unsupported(String),
    /// The store of a crashed member is gone, but its journal is there.
    StoreMissing {
        /// The journal's path.
        journal: String,
    },
    /// The named peer has recovered the group without this member.
    Superseded(MemberId),
    /// A store was asked to leave its group without the host tables that must apply this many commands at the end of
    /// its log.
    HostCommands(usize),
    /// This store was restored or has left its group. That group still serves, and the named peer is in it. The store
    /// keeps any write that it has taken since, which that group lacks.
    StillServing(MemberId),
    /// This member has founded a group alone, and has taken no write. The named peer is in a group that has another store
    /// at this member's address, as when a member that the group has grown from loses its disk.
    StoreLost(MemberId),
    /// A recovery cannot keep fencing tokens rising, because the store's index is far above the
    /// clock, or above the index that was given in its place.
    AheadOfClock {
        /// The last index of the store and its log.
        stored: LogIndex,
        /// The microseconds since 1970, or the index that was given.
        min_index: LogIndex,
    },
}

impl fmt::Display for RaftError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&Diagnosis::from(self).render(Reader::Any(None)))
    }
}

impl From<&RaftError> for Diagnosis {
    fn from(error: &RaftError) -> Self {
        let diagnosis = Self::new(error.condition());
        let reconfigure = |how: &str| diagnosis.clone().advise(Advice::Reconfigure(how.into()));
        match error {
            RaftError::Storage(_) => diagnosis.advise_after("check the disk and", Advice::Restart),
            RaftError::Corrupt(_) | RaftError::Truncated { .. } => diagnosis.advise_replacement(),
            RaftError::Journal { .. } => diagnosis
                .advise(Advice::PutJournalBack)
                .advise_after("If it is lost,", Advice::Replace)
                .advise_after("Without such a majority, keep what is left:", Advice::Salvage),
            RaftError::StoreMissing { .. } => diagnosis
                .advise(Advice::PutStoreBack)
                .advise_after("If it is lost,", Advice::Replace)
                .advise_after("If it is the only member,", Advice::Restore),
            // An emptied member founds a group of all listed members, which differs from one that was restored or has grown.
            RaftError::GroupMismatch(_) => diagnosis
                .advise_after(
                    "all founders of a group need the same list, and the same backup or none. Check the addresses, and",
                    Advice::Restart,
                )
                .advise_after(
                    "If the group has served before and this member has lost its store,",
                    Advice::ReplaceEmpty,
                ),
            RaftError::StoreMismatch { .. }
            | RaftError::Superseded(_)
            | RaftError::StillServing(_)
            | RaftError::StoreLost(_) => error.to_bar().diagnosis(),
            RaftError::Barred(bar) => bar.diagnosis(),
            RaftError::JournalNotRead => {
                reconfigure("open it with `lessor_raft::open`, and stop it once")
            }
            RaftError::WrongMember { stored, .. } => {
                reconfigure(&format!("open it as member {stored}"))
            }
            RaftError::ZeroId => reconfigure("count from 1"),
            RaftError::ElectionTicks(_) => reconfigure("set it to at least 2"),
            RaftError::NotEmpty => reconfigure(
                "keep it, and bootstrap the group with this member alone, or restore one backup at every member",
            ),
            RaftError::AheadOfClock { stored, .. } => reconfigure(&format!(
                "correct this host's clock, or set --min-index or `min_index` to {}",
                BackendError::unreached_index(*stored)
            )),
            RaftError::Unsupported(_) => diagnosis.advise(Advice::Upgrade),
            RaftError::HostCommands(_) => diagnosis.advise(Advice::ForceWithHost),
        }
    }
}

/// Returns the message of a log's error, with commands that name the store.
fn naming_store(error: &LogError, store: &Path) -> String {
    let render = |error: &RaftError| Diagnosis::from(error).render(Reader::Any(Some(store)));
    error.downcast_ref().map_or_else(|| error.to_string(), render)
}

/// What brings a failed member back.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Remedy {
    /// Open the member again, once the disk or the port is available.
    Restart,
    /// The member's store must not rejoin the group. Add a member with a new ID and remove this one.
    Replace,
    /// Correct the member's settings.
    Reconfigure,
    /// Run a newer release.
    Upgrade,
}

impl Remedy {
    /// The remedy for the error with which a member has ended, as in `CallError::Failed`.
    #[must_use]
    #[expect(clippy::wildcard_enum_match_arm, reason = "the enum is non-exhaustive")]
    pub fn of(error: &DriverError) -> Self {
        match error {
            DriverError::Config(_) => Self::Reconfigure,
            DriverError::Backend(error) => Self::of_backend(error),
            DriverError::State(_) | DriverError::Digest { .. } => Self::Replace,
            DriverError::Log(error) => Self::of_log(error),
            _ => Self::Restart,
        }
    }

    fn of_log(error: &LogError) -> Self {
        error.downcast_ref().map_or(Self::Restart, RaftError::remedy)
    }

    #[expect(clippy::wildcard_enum_match_arm, reason = "the enum is non-exhaustive")]
    fn of_backend(error: &BackendError) -> Self {
        match error {
            BackendError::Damaged { .. } | BackendError::Replaced { .. } => Self::Replace,
            BackendError::Foreign { .. } | BackendError::OfGroup { .. } => Self::Reconfigure,
            BackendError::Newer { .. } => Self::Upgrade,
            _ => Self::Restart,
        }
    }
}

impl RaftError {
    /// What brings the member back.
    #[must_use]
    pub fn remedy(&self) -> Remedy {
        match self {
            Self::Storage(_) => Remedy::Restart,
            Self::Corrupt(_)
            | Self::Journal { .. }
            | Self::StoreMissing { .. }
            | Self::Truncated { .. }
            | Self::StoreMismatch { .. }
            | Self::GroupMismatch(_)
            | Self::Superseded(_)
            | Self::StillServing(_)
            | Self::StoreLost(_)
            | Self::Barred(_) => Remedy::Replace,
            Self::JournalNotRead
            | Self::WrongMember { .. }
            | Self::HostCommands(_)
            | Self::AheadOfClock { .. }
            | Self::ZeroId
            | Self::ElectionTicks(_)
            | Self::NotEmpty => Remedy::Reconfigure,
            Self::Unsupported(_) => Remedy::Upgrade,
        }
    }

    fn condition(&self) -> String {
        match self {
            Self::Storage(error) => format!("cannot access the Raft log: {error}"),
            Self::Corrupt(what) => format!("corrupt Raft log ({what})"),
            Self::Journal { file, why } => {
                format!("the store's last writes are in {file}, which {why}")
            }
            Self::JournalNotRead => "the store's last writes are in its journal".into(),
            Self::Truncated { expected, last } => format!(
                "this member has applied or acknowledged index {expected}, but its log ends at {last}"
            ),
            Self::StoreMismatch { peer, member } => format!(
                "store ID mismatch: member {peer} knows another store of member {member} than this one, which is empty, an old copy, or of a different group"
            ),
            Self::GroupMismatch(peer) => format!(
                "member {peer} was bootstrapped with a different list of members, from a different backup or with a different --min-revision"
            ),
            Self::Barred(bar) => bar.condition.clone(),
            Self::WrongMember { stored, configured } => {
                format!("the store belongs to member {stored}, not {configured}")
            }
            Self::ZeroId => "no member can have the number 0".into(),
            Self::ElectionTicks(ticks) => format!("election_ticks is {ticks}"),
            Self::NotEmpty => "this store has leases that the other members lack".into(),
            Self::Unsupported(what) => format!("this version cannot read {what}"),
            Self::StoreMissing { journal } => {
                format!("the store is missing, but its journal {journal} is there")
            }
            Self::Superseded(peer) => format!(
                "member {peer} has replaced this member's group by a recovered one, which lacks any write that only the old group has"
            ),
            Self::HostCommands(count) => {
                format!("its log ends with {count} commands that only its own program can apply")
            }
            &Self::AheadOfClock { stored, min_index } => {
                BackendError::AheadOfClock { stored, min_index }.condition()
            }
            Self::StillServing(peer) => {
                format!("this store was recovered, but its old group still serves at member {peer}")
            }
            Self::StoreLost(peer) => format!(
                "this member has lost its store: member {peer} is in a group that has another store at this address"
            ),
        }
    }

    /// The bar of a member that a peer's message has stopped with this error.
    #[expect(clippy::wildcard_enum_match_arm, reason = "no other error has advice for a bar")]
    pub(crate) fn to_bar(&self) -> Bar {
        let cause = match self {
            Self::Truncated { .. } => BarCause::Truncated,
            Self::StoreMismatch { .. } => BarCause::StoreMismatch,
            Self::StoreLost(_) => BarCause::StoreLost,
            Self::Superseded(_) => BarCause::Superseded,
            Self::StillServing(_) => BarCause::StillServing,
            _ => BarCause::Other,
        };
        Bar { cause, condition: self.condition() }
    }

    pub(crate) fn storage(error: redb::Error) -> Self {
        if let redb::Error::Corrupted(what) = error {
            Self::Corrupt(what)
        } else {
            Self::Storage(error)
        }
    }
}

impl OpenError {
    /// Returns the remedy that lets the member start.
    #[must_use]
    pub fn remedy(&self) -> Remedy {
        match self {
            Self::NotAMember(_)
            | Self::Twice(_)
            | Self::SameAddress { .. }
            | Self::InsecurePeerPort(_)
            | Self::InsecureListener(_)
            | Self::SharedAuthority => Remedy::Reconfigure,
            Self::Backend(error) => Remedy::of_backend(error),
            Self::Log { error, .. } => Remedy::of_log(error),
            Self::Listen { .. } => Remedy::Restart,
            Self::Engine(error) => Remedy::of(error),
        }
    }
}
