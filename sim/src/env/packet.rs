//! Messages between members.

use std::fmt;

use lessor::MemberId;
use lessor_raft::internal::Activity;

use super::raft::Envelope;

/// A message between two members.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Packet {
    /// The message's sequence number. A duplicate has the same number.
    pub number: u64,
    /// The payload.
    pub content: Content,
}

/// The payload of a message.
#[expect(missing_docs, reason = "some fields are self-explanatory")]
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Content {
    /// A message of the modelled Raft.
    Raft(Envelope),
    /// A message of a custom log.
    Bytes { from: MemberId, to: MemberId, bytes: Vec<u8> },
}

impl Packet {
    /// The sender's activity that the message reveals, if it is from `lessor-raft`.
    pub(crate) fn activity(&self) -> Option<Activity> {
        match &self.content {
            Content::Raft(_) => None,
            Content::Bytes { bytes, .. } => Activity::of(bytes),
        }
    }

    /// The sender.
    #[must_use]
    pub fn from(&self) -> MemberId {
        match &self.content {
            Content::Raft(envelope) => envelope.from,
            Content::Bytes { from, .. } => *from,
        }
    }

    /// The recipient.
    #[must_use]
    pub fn to(&self) -> MemberId {
        match &self.content {
            Content::Raft(envelope) => envelope.to,
            Content::Bytes { to, .. } => *to,
        }
    }

    /// A human-readable description.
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
