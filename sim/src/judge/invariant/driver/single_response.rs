//! S9, single response: no request gets two responses, and a graceful stop responds to all.

use crate::judge::invariant::{Fact, FactCheck, Finding, Judgements, PropertyDef, Scene};

#[derive(Debug, Default)]
pub(crate) struct SingleResponse;

impl FactCheck for SingleResponse {
    wants!(ResponseSent Stopped);

    fn observe(
        &mut self,
        _: &Scene<'_>,
        fact: &Fact<'_>,
        checks: &mut Judgements,
    ) -> Result<(), Finding> {
        match fact {
            Fact::ResponseSent { ticket, asked: false, .. } => Err(Finding::new(
                PropertyDef::S9,
                format!("expected one response to request {}, got two", ticket.0),
            )),
            Fact::Stopped { unanswered: Some((ticket, request)) } => {
                let what = format!(
                    "expected a response to request {} ({request}) before the stop, got \
                         none",
                    ticket.0
                );
                Err(Finding::new(PropertyDef::S9, what).about(request.lease()))
            }
            Fact::ResponseSent { asked: true, .. } | Fact::Stopped { unanswered: None } => {
                checks.pass(&[PropertyDef::S9])
            }
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use lessor::{LeaseId, LogIndex, Ticket};

    use super::*;
    use crate::judge::invariant::harness::{Checked, History, renew};

    #[test]
    fn canary_duplicate_response() {
        let mut history = History::<SingleResponse>::default();
        let ticket = Ticket(1);
        let durable = LogIndex(0);
        let acknowledged =
            |asked| Fact::ResponseSent { ticket, asked, speaks_of: durable, durable };
        assert_eq!(history.check(acknowledged(true)), Ok(Checked::Holds));
        assert_eq!(
            history.check(acknowledged(false)).map_err(|b| b.property),
            Err(PropertyDef::S9)
        );
    }

    #[test]
    fn canary_stop_drops_request() {
        let mut history = History::<SingleResponse>::default();
        history.holds(Fact::Stopped { unanswered: None });
        let dropped = history.check(Fact::Stopped { unanswered: Some((Ticket(1), &renew(7))) });
        let dropped = dropped.expect_err("it was taken");
        assert_eq!((dropped.property, dropped.lease), (PropertyDef::S9, LeaseId::new(7)));
    }
}
