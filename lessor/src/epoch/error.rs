//! Why a member must stop.

use core::fmt;

/// Why an entry, a snapshot or stored rows cannot be used.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum FormatError {
    /// A later release has written them, in this version of the format.
    Newer(u8),
    /// They are truncated, inconsistent, or something else.
    Corrupt,
    /// The stored rows are not those that were saved with the header.
    RowsDiffer,
    /// This member lacks a takeover that the others have applied, so it has lost state, or gets other indexes.
    #[non_exhaustive]
    MissedTakeover {
        /// The index of that takeover.
        epoch: u64,
    },
    /// The state was restored into a log whose indexes have started again, so no takeover takes effect.
    #[non_exhaustive]
    IndexesRestarted {
        /// The index of this member's new takeover.
        index: u64,
        /// The index of the last takeover in the restored state.
        epoch: u64,
    },
}

impl fmt::Display for FormatError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Newer(version) => write!(
                f,
                "the lease entry or snapshot has format {version}, which this release cannot read; upgrade this member"
            ),
            Self::Corrupt => f.write_str(
                "the lease entry or snapshot is corrupt; check that only members propose such entries, and that the store keeps their bytes. If its peers run, rebuild this member from one",
            ),
            Self::RowsDiffer => f.write_str(
                "the stored leases do not match their header; commit the header and all writes of `take_changes` in one transaction. If its peers run, rebuild this member from one",
            ),
            Self::MissedTakeover { epoch } => write!(
                f,
                "a lease entry follows the takeover at index {epoch}, which this member's state lacks; check that it saves the leases even if their digest is unchanged, and passes the same indexes as its peers. Then rebuild it from a peer's snapshot"
            ),
            Self::IndexesRestarted { index, epoch } => write!(
                f,
                "a new lease entry has index {index}, but the restored leases have a takeover at index {epoch}, so the log's indexes have started again; restore the backup again, converted by `lessor::epoch::for_new_log` (docs/use/replicated-store.md#back-up-and-restore)"
            ),
        }
    }
}

impl core::error::Error for FormatError {}
