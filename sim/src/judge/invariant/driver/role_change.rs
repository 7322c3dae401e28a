//! S32, role change: `promote` and `demote` succeed only if the member has output a success. Their
//! response carries nothing that could be checked against the log.

use std::collections::BTreeMap;
use std::time::Duration;

use lessor::{MemberId, Output, Response};

use crate::judge::Topic;
use crate::judge::{Check, Checker, Event, Kind, PropertyDef};
use crate::scenario::{PartName, Script};

#[derive(Default)]
pub(crate) struct RoleChange {
    applies: bool,
    /// Successes that members have output and no caller has received.
    undelivered: u64,
    /// When each member last went down. Its outputs in that instant are not observed.
    down: BTreeMap<Option<MemberId>, Duration>,
}

impl RoleChange {
    pub(crate) fn new(scenario: &Script) -> Self {
        Self { applies: scenario.host == PartName::DRIVER, ..Self::default() }
    }
}

impl Checker for RoleChange {
    const PROPERTY: PropertyDef = PropertyDef::safety("S32", "role change").showing(&[Topic::Role]);

    fn applies(&self) -> bool {
        self.applies
    }

    fn on_event(&mut self, event: &Event<'_>) -> Check {
        match event.kind {
            Kind::Output(Output::Answer { answer: Ok(Response::Done), .. }) => {
                self.undelivered += 1;
            }
            Kind::Down { .. } => drop(self.down.insert(event.member, event.now)),
            Kind::Answered { answer: Ok(Response::Done), request, sent, .. }
                if self.down.get(&event.member) < Some(&sent) =>
            {
                let Some(left) = self.undelivered.checked_sub(1) else {
                    return Check::fail(
                        format_args!("the member's response to {request}"),
                        "a success without one",
                    );
                };
                self.undelivered = left;
                return Check::pass();
            }
            _ => {}
        }
        Check::skip()
    }
}

#[cfg(test)]
mod tests {
    use lessor::{Instant, Request, Ticket};

    use super::*;
    use crate::judge::Asker;
    use crate::judge::invariant::harness::fails;

    #[test]
    fn success_needs_member_output() {
        let now = Duration::ZERO;
        let request = &Request::Demote;
        let answer = &Ok(Response::Done);
        let mut checker = RoleChange::default();
        let output = Output::Answer { ticket: Ticket(1), answer: answer.clone() };
        let mut fails = |kind| {
            fails::<RoleChange>(&checker.on_event(&Event {
                now,
                member: None,
                clock: Instant::ZERO,
                kind,
            }))
        };
        let success = || Kind::Answered {
            call: 1,
            by: Asker::Expectation,
            request,
            sent: now,
            elsewhere: false,
            answer,
        };
        assert!(!fails(Kind::Output(&output)) && !fails(success()) && fails(success()));
    }
}
