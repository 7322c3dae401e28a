//! S9, single response: no request gets two responses, and a graceful stop responds to all.
//!
//! L6, eventual response: under a stable primary, every request gets a response. A member's time
//! never runs backwards, so a backward clock step delays its timeouts by as much.

use std::collections::BTreeMap;
use std::time::Duration;

use lessor::MemberId;

use crate::judge::invariant::liveness::revocation::slack;
use crate::judge::invariant::{Broken, Fact, Invariant, Judgements, Property, Scene, Unanswered};
use crate::judge::{Event, Kind};
use crate::model::text;
use crate::scenario::Fault;

#[derive(Debug, Default)]
pub(crate) struct SingleResponse {
    peak_leases: usize,
    /// The sum of the backward steps that each process has seen.
    stepped_back: BTreeMap<MemberId, Duration>,
}

impl Invariant for SingleResponse {
    wants!(Agreed Ended Gone Stopped Told);

    fn observe_fault(&mut self, event: &Event<'_>) {
        if let Kind::Struck { fault: Fault::Jump { member, by }, .. } = event.kind
            && by.back
        {
            *self.stepped_back.entry(*member).or_default() += by.span.0;
        }
    }

    fn observe(
        &mut self,
        scene: &Scene<'_>,
        fact: &Fact<'_>,
        checks: &mut Judgements,
    ) -> Result<(), Broken> {
        match fact {
            Fact::Told { ticket, asked: false, .. } => Err(Broken::new(
                Property::S9,
                format!("expected one response to request {}, got two", ticket.0),
            )),
            Fact::Stopped { unanswered: Some((ticket, request)) } => {
                let what = format!(
                    "expected a response to request {} ({request}) before the stop, got \
                         none",
                    ticket.0
                );
                Err(Broken::new(Property::S9, what).about(request.lease()))
            }
            Fact::Told { asked: true, .. } | Fact::Stopped { unanswered: None } => {
                checks.hold(&[Property::S9])
            }
            Fact::Ended { end } => {
                // A renew may wait for a revoke.
                let timeout =
                    scene.config.request_timeout + slack(scene.config, self.peak_leases, end);
                for Unanswered { member, ticket, came, request } in &end.unanswered {
                    let timeout =
                        timeout + self.stepped_back.get(member).copied().unwrap_or_default();
                    if scene.now >= came.max(&end.stable_since).saturating_add(timeout) {
                        let what = format!(
                            "expected a response to request {} ({request}), received at {}, \
                             got none",
                            ticket.0,
                            text::moment(*came),
                        );
                        let lease = request.lease();
                        return Err(Broken::new(Property::L6, what).of(*member).about(lease));
                    }
                }
                checks.hold(&[Property::L6])
            }
            Fact::Gone => {
                self.stepped_back.remove(&scene.member);
                Ok(())
            }
            Fact::Agreed { .. } => {
                self.peak_leases = self.peak_leases.max(scene.state.leases.len());
                Ok(())
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use lessor::{LeaseId, LogIndex, Ticket};

    use super::*;
    use crate::judge::invariant::End;
    use crate::judge::invariant::harness::{Checked, History, renew};

    #[test]
    fn canary_a_second_answer_is_found() {
        let mut history = History::<SingleResponse>::default();
        let (ticket, durable) = (Ticket(1), LogIndex(0));
        let acknowledged = |asked| Fact::Told { ticket, asked, speaks_of: durable, durable };
        assert_eq!(history.see(acknowledged(true)), Ok(Checked::Holds));
        assert_eq!(history.see(acknowledged(false)).map_err(|b| b.property), Err(Property::S9));
    }

    #[test]
    fn canary_a_request_that_is_dropped_by_a_stop_is_found() {
        let mut history = History::<SingleResponse>::default();
        history.holds(Fact::Stopped { unanswered: None });
        let dropped = history.see(Fact::Stopped { unanswered: Some((Ticket(1), &renew(7))) });
        let dropped = dropped.expect_err("it was taken");
        assert_eq!((dropped.property, dropped.lease), (Property::S9, LeaseId::new(7)));
    }

    #[test]
    fn canary_a_request_that_is_never_answered_is_found() {
        let mut history = History::<SingleResponse>::default();
        let (member, ticket, came) = (MemberId(1), Ticket(12), Duration::from_secs(5));
        let unanswered = vec![Unanswered { member, ticket, came, request: renew(7) }];
        let end = End { unanswered, ..End::default() };
        // A timeout of seven seconds, a retry of three, one for the rate.
        history.at(15_999);
        assert_eq!(history.see(Fact::Ended { end: &end }), Ok(Checked::Holds));
        history.at(16_000);
        let found = history.see(Fact::Ended { end: &end }).expect_err("it is owed");
        assert_eq!((found.property, found.member), (Property::L6, Some(MemberId(1))));
        assert_eq!(found.lease, LeaseId::new(7));
        let what = "expected a response to request 12 (renew lease 7), received at 5.000, got none";
        assert_eq!(found.what, what);
    }
}
