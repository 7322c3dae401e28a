//! What a message shows its sender to be doing, for the simulator's triggers and checkers.

use lessor::{MemberId, Term};
use raft::eraftpb::MessageType;

use crate::codec::{self, Control, Envelope};

/// A step of a protocol that takes several messages.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Activity {
    /// The sender votes, for itself or for the receiver.
    Vote {
        /// The term of the election.
        term: Term,
        /// The member that gets the vote.
        candidate: MemberId,
    },
    /// The sender tells the receiver to take over.
    Handover,
    /// The sender transfers a snapshot.
    SnapshotTransfer,
}

impl Activity {
    /// The first activity in a message of a [`Transport`](super::Transport), or in the whole frames at the start of a
    /// segment.
    #[must_use]
    pub fn of(bytes: &[u8]) -> Option<Self> {
        let mut rest = bytes;
        let frames = std::iter::from_fn(|| {
            let (len, frames) = rest.split_first_chunk()?;
            let frame;
            (frame, rest) = frames.split_at_checked(u32::from_le_bytes(*len) as usize)?;
            Some(frame)
        });
        frames.chain([bytes]).find_map(Self::of_message)
    }

    fn of_message(bytes: &[u8]) -> Option<Self> {
        let Envelope { control, message, .. } = codec::decode(bytes)?;
        if let Some(Control::Chunk(_)) = control {
            return Some(Self::SnapshotTransfer);
        }
        let message = message?;
        let vote = |id| Self::Vote { term: Term(message.term), candidate: MemberId(id) };
        let by_type = [
            (MessageType::MsgRequestVote, vote(message.from)),
            (MessageType::MsgRequestVoteResponse, vote(message.to)),
            (MessageType::MsgTimeoutNow, Self::Handover),
            (MessageType::MsgSnapshot, Self::SnapshotTransfer),
        ];
        let found = by_type.into_iter().find(|(of, _)| *of == message.msg_type && !message.reject);
        found.map(|(_, activity)| activity)
    }
}
