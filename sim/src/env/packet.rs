//! What members send each other.

use std::fmt;

use lessor::MemberId;
use lessor_raft::simulation::Activity;

use super::raft::Envelope;

/// A message between two members.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Packet {
    /// The number of messages up to this one. If it comes twice, both have the same.
    pub number: u64,
    /// What it says.
    pub content: Content,
}

/// What a message says.
#[expect(missing_docs, reason = "the names of some fields say it all")]
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Content {
    /// Of the modelled Raft.
    Raft(Envelope),
    /// Of a custom log.
    Bytes {
        /// Who sent it.
        from: MemberId,
        to: MemberId,
        bytes: Vec<u8>,
    },
}

impl Packet {
    /// What it shows its sender to be doing, if it is a message of `lessor-raft`.
    pub(crate) fn activity(&self) -> Option<Activity> {
        match &self.content {
            Content::Raft(_) => None,
            Content::Bytes { bytes, .. } => Activity::of(bytes),
        }
    }

    /// Who sent it.
    #[must_use]
    pub fn from(&self) -> MemberId {
        match &self.content {
            Content::Raft(envelope) => envelope.from,
            Content::Bytes { from, .. } => *from,
        }
    }

    /// To whom it goes.
    #[must_use]
    pub fn to(&self) -> MemberId {
        match &self.content {
            Content::Raft(envelope) => envelope.to,
            Content::Bytes { to, .. } => *to,
        }
    }

    /// What it says, for people.
    #[must_use]
    pub fn in_words(&self) -> String {
        match &self.content {
            Content::Raft(envelope) => envelope.in_words(),
            Content::Bytes { from, bytes, .. } => {
                format!("from member {from}: {} bytes", bytes.len())
            }
        }
    }
}

impl fmt::Display for Packet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.content {
            Content::Raft(envelope) => envelope.fmt(f),
            Content::Bytes { from, to, bytes } => {
                write!(f, "{from} to {to}: ")?;
                bytes.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
            }
        }
    }
}
