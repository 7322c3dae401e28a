//! Messages between Raft peers.

use std::fmt;

use lessor::{Entry, LogIndex, MemberId, Term};

/// A message in flight. Its `Display` identifies entries by index and term, which suffices by
/// Raft's log matching property.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Envelope {
    pub from: MemberId,
    pub to: MemberId,
    /// The sender's term.
    pub term: Term,
    pub message: Message,
}

impl fmt::Display for Envelope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { from, to, term, message } = self;
        write!(f, "{from} to {to} in {term}: ")?;
        match message {
            Message::Append(Append { previous, previous_term, entries, committed, round }) => {
                write!(f, "append behind {previous} of {previous_term}, ")?;
                for of_a_term in entries.chunk_by(|one, next| one.term == next.term) {
                    write!(f, "{} of {}, ", of_a_term.len(), of_a_term[0].term)?;
                }
                write!(f, "committed {committed}, round {round}")
            }
            Message::Appended { matched, agrees, committed, round } => {
                write!(f, "Appended {{ matched: {matched}, agrees: {agrees}, ")?;
                write!(f, "committed: {committed}, round: {round} }}")
            }
            Message::Vote(..) | Message::Voted(_) | Message::Install(..) => {
                write!(f, "{message:?}")
            }
        }
    }
}

impl Envelope {
    /// Summarises the message for the trace hash. By Raft's log matching property, the last entry's index and term
    /// identify all entries.
    pub(crate) fn summary(&self) -> (MemberId, Term, [u64; 7]) {
        let fields = match &self.message {
            Message::Vote(term, index) => [0, term.0, index.0, 0, 0, 0, 0],
            Message::Voted(granted) => [1, (*granted).into(), 0, 0, 0, 0, 0],
            Message::Append(Append { previous, previous_term, entries, committed, round }) => {
                let (index, term) =
                    entries.last().map_or((0, 0), |last| (last.index.0, last.term.0));
                [2, previous.0, previous_term.0, index, term, committed.0, *round]
            }
            Message::Appended { matched, agrees, committed, round } => {
                [3, matched.0, (*agrees).into(), committed.0, *round, 0, 0]
            }
            Message::Install(index, term, round) => [4, index.0, term.0, *round, 0, 0, 0],
        };
        (self.from, self.term, fields)
    }

    /// A human-readable description.
    #[must_use]
    pub fn in_words(&self) -> String {
        let Self { from, to: _, term, message } = self;
        let said = match message {
            Message::Vote(of, index) => format!("RequestVote, last entry {index} of term {of}"),
            Message::Voted(true) => "vote granted".to_owned(),
            Message::Voted(false) => "vote rejected".to_owned(),
            Message::Append(Append { previous, entries, committed, round, .. }) => {
                let count = entries.len();
                format!("{count} entries after {previous}, committed {committed}, round {round}")
            }
            Message::Appended { matched, agrees: true, round, .. } => {
                format!("append accepted, match index {matched}, round {round}")
            }
            Message::Appended { matched, agrees: false, round, .. } => {
                format!("append rejected, hint {matched}, round {round}")
            }
            Message::Install(index, of, round) => {
                format!("InstallSnapshot at {index} of term {of}, round {round}")
            }
        };
        format!("from member {from} in term {term}: {said}")
    }
}

/// A Raft message.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Message {
    /// `RequestVote`, with the term and index of the candidate's last entry.
    Vote(Term, LogIndex),
    /// The response to `RequestVote`: whether the vote is granted.
    Voted(bool),
    /// `AppendEntries`.
    Append(Append),
    /// The response to `AppendEntries` or `InstallSnapshot`.
    Appended {
        /// The match index; after a rejection, a hint at the last index that may match.
        matched: LogIndex,
        /// Whether the follower accepted the entries.
        agrees: bool,
        /// The follower's commit index.
        committed: LogIndex,
        /// The `ReadIndex` round that this acknowledges.
        round: u64,
    },
    /// `InstallSnapshot`, with the snapshot's last index and term, and the `ReadIndex` round.
    Install(LogIndex, Term, u64),
}

/// The arguments of `AppendEntries`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Append {
    /// The index before the first entry.
    pub previous: LogIndex,
    /// The term of the entry at `previous`.
    pub previous_term: Term,
    /// The entries to append.
    pub entries: Vec<Entry>,
    /// The leader's commit index.
    pub committed: LogIndex,
    /// The leader's latest `ReadIndex` round.
    pub round: u64,
}
