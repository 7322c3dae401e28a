//! Why a member cannot start or has ended, and what to do about it.

use std::io;
use std::path::{Path, PathBuf};

use lessor::backend::BackendError;
use lessor::driver::{DriverError, LogError};
use lessor::{LogIndex, MemberId};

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
    #[error("{}: {}", path.display(), naming_store(&error.to_string(), path))]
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
    #[error("cannot access the Raft log: {0}; check the disk and restart this member")]
    Storage(#[source] redb::Error),
    /// The log is corrupt.
    #[error("corrupt Raft log ({0}); {REPLACE}")]
    Corrupt(String),
    /// The member did not stop cleanly, and the journal with its last entries is missing, corrupt or not its own.
    #[error(
        "the store's last writes are in {file}, which {why}; put the right file there. If it is lost, {REPLACE}. Without such a majority, keep what is left: start a lessor-server alone with `--force-new-cluster --salvage`, and for any other program run `lessor-raft leave --salvage STORE`"
    )]
    Journal {
        /// The journal's path.
        file: String,
        /// What is wrong with the journal.
        why: String,
    },
    /// [`RaftLog::open`](crate::RaftLog::open) got the store of a member of [`open`](crate::open) that did not stop cleanly.
    #[error(
        "the store's last writes are in its journal; open it with `lessor_raft::open`, and stop it once"
    )]
    JournalNotRead,
    /// The log lacks entries that this member has applied or acknowledged, as in an old copy of the store.
    #[error(
        "this member has applied or acknowledged index {expected}, but its log ends at {last}; {REPLACE}"
    )]
    Truncated {
        /// An index that the log must have.
        expected: LogIndex,
        /// The log's last index.
        last: LogIndex,
    },
    /// The group knows this member with a different store.
    #[error(
        "store ID mismatch: member {peer} knows another store of member {member} than this one, which is empty, an old copy, or of a different group; {REPLACE}. If this is the original, and a copy or another group is in its way, stop those and {RESUME}"
    )]
    StoreMismatch {
        /// The member that objects.
        peer: MemberId,
        /// This member.
        member: MemberId,
    },
    /// This member was bootstrapped with a different list of members than the named peer.
    #[error(
        "member {0} was bootstrapped with a different list of members, from a different backup or with a different --min-revision; check the addresses, and start this member again. All founders of a group need the same list, and the same backup or none"
    )]
    GroupMismatch(MemberId),
    /// An earlier run barred the store from its group, for this reason. [`resume`](crate::resume) lifts the bar.
    #[error("{0}")]
    Barred(String),
    /// The store is that of a different member.
    #[error("the store belongs to member {stored}, not {configured}; open it as member {stored}")]
    WrongMember {
        /// The member that wrote the store.
        stored: MemberId,
        /// The member that tried to open it.
        configured: MemberId,
    },
    /// A member has the ID 0.
    #[error("no member can have the number 0; count from 1")]
    ZeroId,
    /// [`Settings::election_ticks`](crate::Settings::election_ticks) is too low.
    #[error("election_ticks is {0}; set it to at least 2")]
    ElectionTicks(u32),
    /// A store with leases was asked to join a group, or to bootstrap one with other members.
    #[error(
        "this store has leases that the other members lack; keep it, and bootstrap the group with this member alone, or restore one backup at every member"
    )]
    NotEmpty,
    /// The store or a log entry was written by a newer release.
    #[error("this version cannot read {0}; use a newer lessor-raft")]
    Unsupported(String),
    /// The store of a crashed member is gone, but its journal is there.
    #[error(
        "the store is missing, but its journal {journal} is there; put the store back. If it is lost, move the journal away; then the only member needs `lessor-raft restore BACKUP STORE`, and one of several a replacement"
    )]
    StoreMissing {
        /// The journal's path.
        journal: String,
    },
    /// The named peer has recovered the group without this member.
    #[error(
        "member {0} has replaced this member's group by a recovered one, which lacks any write that only the old group has; keep this member's files, and once `lessor-raft status` shows a leader there, add it with an empty store. If the recovery was a mistake, stop that group and {RESUME}"
    )]
    Superseded(MemberId),
    /// A store was asked to leave its group without the host tables that must apply this many commands at the end of
    /// its log.
    #[error(
        "its log ends with {0} commands that only its own program can apply. For a lessor-server, start it alone with --force-new-cluster, on this directory or a copy, and with --salvage if the journal is damaged; any other program must call this operation with its host tables"
    )]
    HostCommands(usize),
    /// This store was restored or has left its group, and has taken no write since. That group still serves, and the
    /// named peer is in it.
    #[error(
        "this store was recovered, but its old group still serves at member {0}; {REPLACE}. To go on from this store instead, stop all old members and {RESUME}"
    )]
    StillServing(MemberId),
    /// This member has founded a group alone, and has taken no write. The named peer is in a group that has another store
    /// at this member's address, as when a member that the group has grown from loses its disk.
    #[error(
        "this member has lost its store: member {0} is in a group that has another store at this address; once `lessor-raft status` shows a leader there, replace this member, with all members in its list. If that group is unrelated, stop it and {RESUME}"
    )]
    StoreLost(MemberId),
}

/// With an empty store under its old ID, a member could vote twice in a term.
const REPLACE: &str = "keep this member's files, and once `lessor-raft status` shows a leader among the others, replace it under a new member ID";
const RESUME: &str = "run `lessor-raft resume` on this store";
/// The one bar that cannot be lifted. Stores have this text, so it must not change.
pub(crate) const HALF_LEFT: &str = "the store has half left its group; repeat that operation";

/// Puts the store's path into the commands of a message, so that they can be pasted into a shell.
#[must_use]
pub fn naming_store(message: &str, store: &Path) -> String {
    let path = std::path::absolute(store).unwrap_or_else(|_| store.to_owned());
    let quoted = path.display().to_string().replace('\'', r"'\''");
    let message = message.replace("resume` on this store", "resume STORE`");
    message.replace(" STORE`", &format!(" '{quoted}'`"))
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
    pub fn of(error: &DriverError) -> Self {
        match error {
            DriverError::Config(_) => Self::Reconfigure,
            DriverError::Backend(error) => Self::of_backend(error),
            DriverError::State(_) | DriverError::Digest { .. } => Self::Replace,
            DriverError::Log(error) => Self::of_log(error),
            DriverError::Aborted => Self::Restart,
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
            | Self::ZeroId
            | Self::ElectionTicks(_)
            | Self::NotEmpty => Remedy::Reconfigure,
            Self::Unsupported(_) => Remedy::Upgrade,
        }
    }

    /// Returns the error for a store that is barred with this text. Advice that an earlier release stored is replaced,
    /// because it may say to discard the only full copy.
    pub(crate) fn barred(why: String) -> Self {
        if why == HALF_LEFT || why.contains(RESUME) {
            return Self::Barred(why);
        }
        let cause = why.split_once("; ").map_or(&*why, |(cause, _)| cause);
        if cause.starts_with("this store was recovered") {
            return Self::Barred(format!(
                "{cause}, and each may have writes that the other lacks; to keep this store's, stop all old members and {RESUME}. Replacing this member loses them"
            ));
        }
        let cause = cause.trim_start_matches("this member was removed: ");
        Self::Barred(format!(
            "{cause}; {REPLACE}. If this is its newest store, and a copy or another group was in its way, stop those and {RESUME}"
        ))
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
            | Self::InsecureListener(_)
            | Self::SharedAuthority => Remedy::Reconfigure,
            Self::Backend(error) => Remedy::of_backend(error),
            Self::Log { error, .. } => Remedy::of_log(error),
            Self::Listen { .. } => Remedy::Restart,
            Self::Engine(error) => Remedy::of(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recovered_store_that_release_0_1_4_has_barred_may_have_writes() {
        let barred = |why: String| RaftError::barred(why).to_string();
        let today = RaftError::StillServing(MemberId(2)).to_string();
        assert_eq!(barred(today.clone()), today);
        let released = today.replace(RESUME, "run `lessor-raft resume STORE`");
        let advice = naming_store(&barred(released), Path::new("/it's"));
        assert!(
            advice.ends_with(r"resume '/it'\''s'`. Replacing this member loses them"),
            "{advice}"
        );
    }
}
