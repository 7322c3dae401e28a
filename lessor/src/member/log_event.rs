//! What a replicated log reports, as data.

use alloc::vec::Vec;

use crate::{Confirmation, Entry, LogIndex, MemberInput, Role, StateAt};

/// An event that a log reports to its member.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum LogEvent {
    /// Entries were committed. They follow the previous ones in order, without a gap.
    Committed(Vec<Entry>),
    /// This member's role changed.
    Role(Role),
    /// The response to a ReadIndex request: the commit index when a quorum confirmed that this member leads, or `None`
    /// if it does not lead.
    Confirmed {
        /// The ReadIndex request.
        confirmation: Confirmation,
        /// The read index.
        committed: Option<LogIndex>,
    },
    /// This member lags too far to catch up from entries, so it receives a snapshot.
    Installed(StateAt),
    /// Another member lags too far to catch up from entries. The host gives the log a snapshot of this member's store,
    /// `Backend::whole_state`. The driver passes it to `Log::state`.
    StateWanted,
}

impl LogEvent {
    /// Converts the event to the member's input, or returns `None` if the event is for the host.
    #[must_use]
    pub fn into_input(self) -> Option<MemberInput> {
        Some(match self {
            Self::Committed(entries) => MemberInput::Committed(entries),
            Self::Role(role) => MemberInput::Role(role),
            Self::Confirmed { confirmation, committed } => {
                MemberInput::Confirmed { confirmation, committed }
            }
            Self::Installed(state) => MemberInput::Installed(state),
            Self::StateWanted => return None,
        })
    }
}
