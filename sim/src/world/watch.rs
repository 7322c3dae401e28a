//! Those who are told what happens: the oracle judges it, marks are counted from it, and trace and events
//! are written.

use crate::judge::oracle::Oracle;
use crate::judge::{Event, Kind};
use crate::model::clock::Clock;
use crate::record::coverage::Coverage;
use crate::record::events::{EventLog, Seen};
use crate::record::recorder::{Recorder, WithRole};
use crate::scenario::{PartName, Script};

/// Those who are told what happens.
pub(super) struct Watch {
    pub(super) oracle: Oracle,
    pub(super) coverage: Coverage,
    pub(super) recorder: Recorder,
    /// Writes events as data, if that is wanted.
    pub(super) events: Option<Box<EventLog>>,
    /// Counts the events, except those that a member in a busy loop causes too.
    pub(super) progress: u64,
}

impl Watch {
    pub(super) fn new(scenario: &Script) -> Self {
        let mut oracle = Oracle::new(&scenario.config, &scenario.clocks, scenario.twins);
        if scenario.log_name == PartName::LOCAL {
            oracle.log_is_local();
        }
        if scenario.host != PartName::DRIVER {
            oracle.tap_is_optional();
        }
        if scenario.log_is_in_store() {
            oracle.log_makes_durable();
        }
        Self {
            oracle,
            coverage: Coverage::new(&scenario.config),
            recorder: Recorder::new(&scenario.herds),
            events: None,
            progress: 0,
        }
    }

    /// Something happens.
    pub(super) fn judge(&mut self, event: &Event<'_>) {
        self.progress += u64::from(!matches!(event.kind, Kind::Input(_) | Kind::Handled { .. }));
        self.coverage.observe(event, &self.oracle);
        self.oracle.observe(event);
    }

    /// Writes the violations that no event has caused.
    pub(super) fn write_violations(&mut self, now: std::time::Duration) {
        if let Some(events) = &mut self.events {
            events.violations(now, &self.oracle);
        }
    }

    /// The same event, once it is judged: on this member, with its role and its clock.
    pub(super) fn write(
        &mut self,
        event: &Event<'_>,
        member: Option<WithRole>,
        clock: Option<Clock>,
    ) {
        let shown = self.recorder.trace().lines().len();
        self.recorder.observe(event, member, &self.oracle);
        if let Some(events) = &mut self.events {
            let lines = &self.recorder.trace().lines()[shown..];
            events.observe(event, &Seen { clock, lines, oracle: &self.oracle });
        }
    }
}
