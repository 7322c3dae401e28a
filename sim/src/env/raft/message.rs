//! What peers say to each other.

use std::fmt;

use lessor::{Entry, LogIndex, MemberId, Term};

/// A message in flight. As text it names its entries by their indexes and terms, which say what is in
/// them: two logs that have an entry of the same term at the same index are equal up to there.
#[expect(missing_docs, reason = "the names of some fields say it all")]
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Envelope {
    /// Who sent it.
    pub from: MemberId,
    pub to: MemberId,
    /// The term of the sender.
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
    /// For the trace hash. By Raft's log matching, the last entry's index and term identify all entries.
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

    /// What it says, for people.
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

/// What a message says.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Message {
    /// Vote for me; my log ends with an entry of this term, at this index.
    Vote(Term, LogIndex),
    /// You have my vote, or not.
    Voted(bool),
    /// These entries follow.
    Append(Append),
    /// My log is yours up to here, and I know of commits up to `committed`.
    Appended {
        /// The last index that is known to be equal; if `agrees` is not set, the last that may be.
        matched: LogIndex,
        /// Whether the entries followed.
        agrees: bool,
        /// The last committed index that it knows.
        committed: LogIndex,
        /// The round that it answers.
        round: u64,
    },
    /// My log no longer has what you need: everything up to this index is committed, and the entry
    /// there is of this term.
    Install(LogIndex, Term, u64),
}

/// Entries, and what goes before them.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Append {
    /// The index before the first entry.
    pub previous: LogIndex,
    /// The term of the entry there.
    pub previous_term: Term,
    /// The entries.
    pub entries: Vec<Entry>,
    /// Up to where the leader knows commits.
    pub committed: LogIndex,
    /// Counts the leader's questions whether it still leads.
    pub round: u64,
}
