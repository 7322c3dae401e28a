//! S27, backup: a restored store has the log's state at the backup's index, which covers all that its
//! source had acknowledged. Its index exceeds every fencing token issued before. A store that
//! leaves its group keeps all that it had acknowledged.

use std::time::Duration;

use lessor::LogIndex;

use crate::judge::{Check, Checker, ClusterEvent, Event, Kind, PropertyDef};
use crate::scenario::Scenario;

#[derive(Default)]
pub(crate) struct Backup {
    applies: bool,
    committed: LogIndex,
}

impl Backup {
    pub(crate) fn new(scenario: &Scenario) -> Self {
        Self { applies: scenario.runs_raft_host(), ..Self::default() }
    }
}

impl Checker for Backup {
    const PROPERTY: PropertyDef = PropertyDef::safety("S27", "backup");

    fn applies(&self) -> bool {
        self.applies
    }

    fn on_event(&mut self, event: &Event<'_>) -> Check {
        if let Kind::Committed(entry) = event.kind {
            self.committed = entry.index;
        }
        Check::skip()
    }

    fn on_cluster_event(&mut self, _: Duration, event: &ClusterEvent<'_>) -> Check {
        match *event {
            ClusterEvent::RestoreFailed(error) => Check::fail("a restored store", error),
            ClusterEvent::LeftGroup { applied, persisted } if applied < persisted => {
                Check::fail(format_args!("the entries up to {persisted} in the store"), applied)
            }
            ClusterEvent::LeftGroup { .. } => Check::pass(),
            ClusterEvent::Restored { expected, persisted, .. } if expected.applied < persisted => {
                Check::fail(format_args!("a backup up to {persisted}"), expected.applied)
            }
            ClusterEvent::Restored { stored, .. } if stored.applied <= self.committed => {
                Check::fail(
                    format_args!("a restored index above {}", self.committed),
                    stored.applied,
                )
            }
            ClusterEvent::Restored { stored, expected, .. } => {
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
