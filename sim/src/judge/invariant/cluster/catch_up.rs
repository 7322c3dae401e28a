//! L17, catch-up: a connected member gets no second snapshot from one leader, unless the writes
//! since the first exceed the log's limit.

use std::collections::BTreeMap;
use std::time::Duration;

use lessor::{LogIndex, MemberId, MemberInput, Role};

use super::{entry_bytes, is_fast_cluster};
use crate::env::raft::Note;
use crate::judge::Topic;
use crate::judge::{Check, Checker, Event, Kind, PropertyDef};
use crate::scenario::Script;

#[derive(Default)]
pub(crate) struct CatchUp {
    applies: bool,
    max_log_bytes: u64,
    connected_since: Option<Duration>,
    /// The size of the log up to each entry.
    offsets: BTreeMap<LogIndex, u64>,
    proposed_bytes: u64,
    /// The current leader and its barrier. A snapshot up to that index may come from an earlier leader, delayed by a slow
    /// disk. A leader is announced only when it commits, which may itself need a snapshot, so there is none in between.
    leader: Option<(MemberId, LogIndex)>,
    /// The offset of each member's last snapshot.
    installed: BTreeMap<MemberId, u64>,
}

impl CatchUp {
    pub(crate) fn new(scenario: &Script) -> Self {
        Self { applies: is_fast_cluster(scenario), ..Self::default() }
    }
}

impl Checker for CatchUp {
    const PROPERTY: PropertyDef =
        PropertyDef::liveness("L17", "catch-up").rare().showing(&[Topic::Snapshot, Topic::Message]);

    fn applies(&self) -> bool {
        self.applies
    }

    fn on_event(&mut self, event: &Event<'_>) -> Check {
        match event.kind {
            Kind::Proposed(proposal) => self.proposed_bytes += entry_bytes(Some(proposal)),
            Kind::Health(health) => {
                self.max_log_bytes = health.max_log_bytes;
                if self.connected_since != health.connected_since {
                    self.connected_since = health.connected_since;
                    self.installed.clear();
                }
            }
            Kind::Committed(entry) => {
                let offset = self.offsets.values().next_back().unwrap_or(&0)
                    + entry_bytes(entry.proposal.as_ref());
                self.offsets.insert(entry.index, offset);
                self.proposed_bytes = self.proposed_bytes.max(offset);
            }
            Kind::Log(Note::Installed { member, index })
                if self.connected_since.is_some()
                    && self.leader.is_some_and(|(_, barrier)| *index > barrier) =>
            {
                let offset = self.offsets.get(index).copied().unwrap_or(0);
                return match self
                    .installed
                    .insert(*member, offset)
                    .map(|first| self.proposed_bytes - first)
                {
                    Some(written) if written < self.max_log_bytes => Check::fail(
                        format_args!("the {written} bytes since its snapshot as entries"),
                        "another snapshot",
                    ),
                    _ => Check::pass(),
                };
            }
            Kind::Log(note) => {
                match *note {
                    Note::Elected { leader, barrier, .. } => self.leader = Some((leader, barrier)),
                    Note::Deposed { leader, .. } => {
                        self.leader.take_if(|(it, _)| *it == leader);
                    }
                    _ => {}
                }
                self.installed.clear();
            }
            // A leader that has been removed does not learn of its successor.
            Kind::Input(MemberInput::Role(Role::Follower { leader: Some(followed) })) => {
                self.leader.take_if(|(it, _)| it != followed);
            }
            _ => {}
        }
        Check::skip()
    }
}
