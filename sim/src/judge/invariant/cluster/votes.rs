//! S37, durable vote: a member votes for one candidate in a term, and no restart takes it back to an
//! earlier term than it has voted in.

use std::collections::BTreeMap;

use lessor::{MemberId, Term};

use crate::judge::Topic;
use crate::judge::{Check, Checker, Event, Kind, PropertyDef};
use crate::scenario::{PartName, Script};

#[derive(Default)]
pub(crate) struct Votes {
    applies: bool,
    /// The last vote that each member has sent.
    votes: BTreeMap<MemberId, (Term, MemberId)>,
}

impl Votes {
    pub(crate) fn new(scenario: &Script) -> Self {
        Self { applies: scenario.log_name == PartName::RAFT, ..Self::default() }
    }
}

impl Checker for Votes {
    const PROPERTY: PropertyDef =
        PropertyDef::safety("S37", "durable vote").rare().showing(&[Topic::Vote, Topic::Disk]);

    fn applies(&self) -> bool {
        self.applies
    }

    fn on_event(&mut self, event: &Event<'_>) -> Check {
        if let (Kind::Exchanged(_), Some(member)) = (&event.kind, event.member) {
            self.votes.remove(&member);
        }
        match event.kind {
            Kind::Voted { member, term, candidate } => {
                let last = self.votes.entry(member).or_insert((term, candidate));
                if last.0 == term && last.1 != candidate {
                    return Check::fail(
                        format_args!("one vote in term {term}"),
                        format_args!("votes for members {} and {candidate}", last.1),
                    );
                }
                *last = (term, candidate).max(*last);
                Check::pass()
            }
            Kind::Sample { member, status, .. } => match self.votes.get(&member) {
                Some((term, _)) if status.term < *term => Check::fail(
                    format_args!("the term {term} of its last vote"),
                    format_args!("term {}", status.term),
                ),
                _ => Check::skip(),
            },
            _ => Check::skip(),
        }
    }
}
