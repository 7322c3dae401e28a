//! S27, backup: a restored store has the log's state at the backup's index, which covers all that its source had
//! acknowledged. The restored store's index exceeds every fencing token issued before. A store that leaves its cluster
//! keeps all that it had acknowledged: its index, and the state at that index.

use std::collections::BTreeSet;

use lessor::{LogIndex, Term};

use crate::judge::Topic;
use crate::judge::{Check, Checker, Event, Kind, PropertyDef};
use crate::scenario::Script;

#[derive(Default)]
pub(crate) struct Backup {
    applies: bool,
    committed: LogIndex,
    /// The proposals that were never committed. A store that leaves its cluster may apply them.
    uncommitted: BTreeSet<(Term, u64)>,
}

impl Backup {
    pub(crate) fn new(scenario: &Script) -> Self {
        Self { applies: scenario.runs_raft_host(), ..Self::default() }
    }
}

impl Checker for Backup {
    const PROPERTY: PropertyDef =
        PropertyDef::safety("S27", "backup").rare().showing(&[Topic::Snapshot]);

    fn applies(&self) -> bool {
        self.applies
    }

    fn on_event(&mut self, event: &Event<'_>) -> Check {
        match event.kind {
            Kind::Proposed(proposal) => {
                self.uncommitted.insert((proposal.term, proposal.sequence));
                Check::skip()
            }
            Kind::Committed(entry) => {
                self.committed = entry.index;
                if let Some(proposal) = &entry.proposal {
                    self.uncommitted.remove(&(proposal.term, proposal.sequence));
                }
                Check::skip()
            }
            Kind::RestoreFailed(error) => Check::fail("a restored store", error),
            Kind::LeftGroup { applied, persisted, .. } if applied < persisted => {
                Check::fail(format_args!("the entries up to {persisted} in the store"), applied)
            }
            Kind::LeftGroup { difference: Some(difference), .. } if self.uncommitted.is_empty() => {
                Check::fail("the log's state in the store that left", difference)
            }
            Kind::LeftGroup { .. } => Check::pass(),
            Kind::Restored { expected, persisted, .. } if expected.applied < persisted => {
                Check::fail(format_args!("a backup up to {persisted}"), expected.applied)
            }
            Kind::Restored { stored, .. } if stored.applied <= self.committed => Check::fail(
                format_args!("a restored index above {}", self.committed),
                stored.applied,
            ),
            Kind::Restored { stored, expected, .. } => {
                match expected.difference(&stored.snapshot) {
                    Some(difference) => {
                        Check::fail("the log's state in the restored store", difference)
                    }
                    None => Check::pass(),
                }
            }
            _ => Check::skip(),
        }
    }
}
