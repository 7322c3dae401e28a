//! S9d, request timeout: every request that is not cancelled gets a response within the timeout on
//! the member's clock, whatever the disk does. The exception is a renew that waits for a revoke,
//! which gets its response once that is applied. A demotion is local, so never ends `Unknown`.
//!
//! Needs steady clocks. A pause extends the deadline until the process resumes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use lessor::{Instant, LeaseId, MemberId, Request, RequestError, Ticket};

use crate::judge::invariant::{Fact, FactCheck, Finding, Judgements, Property, Scene};

#[derive(Debug, Default)]
pub(crate) struct Timeout {
    pending: BTreeMap<MemberId, BTreeMap<Ticket, PendingRequest>>,
    /// When each process last resumed. Requests sent during a pause arrive only then.
    resumed: BTreeMap<MemberId, Instant>,
    renews: BTreeMap<MemberId, Renews>,
    /// Demotions requested since the last pause.
    demotions: BTreeMap<MemberId, BTreeSet<Ticket>>,
}

/// A pending request.
#[derive(Clone, Copy, Debug)]
struct PendingRequest {
    lease: Option<LeaseId>,
    /// The request's deadline.
    end: Instant,
}

/// A member's undecided renews.
#[derive(Debug, Default)]
struct Renews {
    of: BTreeMap<Ticket, LeaseId>,
    /// The renews that wait for the revoke of their lease.
    waiting: BTreeMap<LeaseId, BTreeSet<Ticket>>,
    /// The waiting renews whose lease's revoke has been applied.
    due: BTreeMap<Ticket, LeaseId>,
}

impl Renews {
    fn note(&mut self, fact: &Fact<'_>) {
        match fact {
            Fact::Came { ticket, request: Request::Renew { id } } => {
                self.of.insert(*ticket, *id);
            }
            Fact::Waits { ticket } => {
                if let Some(id) = self.of.get(ticket) {
                    self.waiting.entry(*id).or_default().insert(*ticket);
                }
            }
            Fact::Applied { applied, .. } => {
                if let Some((id, _)) = &applied.revoked {
                    let waiting = self.waiting.remove(id).into_iter().flatten();
                    self.due.extend(waiting.map(|ticket| (ticket, *id)));
                }
            }
            Fact::Decided { ticket, .. } | Fact::Forgot { ticket } => {
                self.due.remove(ticket);
                if let Some(id) = self.of.remove(ticket)
                    && let Some(waiting) = self.waiting.get_mut(&id)
                {
                    waiting.remove(ticket);
                }
            }
            Fact::Opened { .. } | Fact::Replaced => *self = Self::default(),
            _ => {}
        }
    }
}

impl FactCheck for Timeout {
    wants!(Applied Came Decided Forgot Opened Replaced Resumed Scheduled Stands Told Waits);

    fn observe(
        &mut self,
        scene: &Scene<'_>,
        fact: &Fact<'_>,
        checks: &mut Judgements,
    ) -> Result<(), Finding> {
        let renews = self.renews.entry(scene.member).or_default();
        renews.note(fact);
        if let Fact::Stands { .. } = fact
            && let Some((ticket, id)) = renews.due.pop_first()
        {
            let what = format!(
                "expected a response to request {} (renew lease {id}) after the revoke, got \
                 none",
                ticket.0
            );
            return Err(Finding::new(Property::S9d, what).about(id));
        }
        let demotions = self.demotions.entry(scene.member).or_default();
        // A request sent during a pause may have timed out on arrival.
        let resumed = self.resumed.get(&scene.member).copied().unwrap_or_default();
        match fact {
            Fact::Came { ticket, request: Request::Demote } if scene.clock >= resumed => {
                demotions.insert(*ticket);
            }
            Fact::Resumed | Fact::Scheduled | Fact::Opened { .. } => demotions.clear(),
            Fact::Decided { ticket, answer: Err(RequestError::Unknown) }
                if scene.clocks_steady && demotions.remove(ticket) =>
            {
                let what = format!(
                    "expected request {} (demote) to complete, got an unknown outcome",
                    ticket.0
                );
                return Err(Finding::new(Property::S9d, what));
            }
            _ => {}
        }
        let pending = self.pending.entry(scene.member).or_default();
        match fact {
            Fact::Came { ticket, request } => {
                let end = scene.latest.saturating_add(scene.config.request_timeout).max(resumed);
                pending.insert(*ticket, PendingRequest { lease: request.lease(), end });
            }
            Fact::Waits { ticket } | Fact::Forgot { ticket } => {
                pending.remove(ticket);
            }
            Fact::Resumed | Fact::Scheduled => {
                self.resumed.insert(scene.member, scene.clock);
                for PendingRequest { end, .. } in pending.values_mut() {
                    *end = scene.clock.max(*end);
                }
            }
            Fact::Opened { .. } | Fact::Replaced => pending.clear(),
            Fact::Told { ticket, .. } => {
                let Some(request) = pending.remove(ticket) else { return Ok(()) };
                if scene.clocks_steady {
                    check(scene, *ticket, request)?;
                    return checks.pass(&[Property::S9d]);
                }
            }
            // The first pending request has waited longest.
            Fact::Stands { .. } if scene.clocks_steady => {
                if let Some((ticket, request)) = pending.first_key_value() {
                    return check(scene, *ticket, *request);
                }
            }
            _ => {}
        }
        Ok(())
    }
}

fn check(scene: &Scene<'_>, ticket: Ticket, request: PendingRequest) -> Result<(), Finding> {
    let PendingRequest { lease, end } = request;
    if scene.clock <= end.saturating_add(TOLERANCE) {
        return Ok(());
    }
    let late = scene.clock.saturating_since(end);
    let of = lease.map_or(String::new(), |id| format!(" (lease {id})"));
    let what = format!(
        "expected a response to request {}{of} by its timeout, but it is {late:?} late",
        ticket.0
    );
    Err(Finding::new(Property::S9d, what).about(lease))
}

/// The timing tolerance, which covers a timer and a few turns of the driver.
const TOLERANCE: Duration = Duration::from_millis(100);

#[cfg(test)]
mod tests {
    use lessor::{Digest, LogIndex};

    use super::*;
    use crate::judge::invariant::harness::{History, granted, renew, revoked};

    const TICKET: Ticket = Ticket(1);

    fn acknowledged<'a>() -> Fact<'a> {
        let nowhere = LogIndex(0);
        Fact::Told { ticket: TICKET, asked: true, speaks_of: nowhere, durable: nowhere }
    }

    /// A request received at 1 s, with a timeout of 7 s.
    fn with_pending_request() -> History<Timeout> {
        let mut history = History::<Timeout>::default();
        history.at(1_000);
        history.holds(Fact::Came { ticket: TICKET, request: &renew(7) });
        history
    }

    fn verdict(history: &mut History<Timeout>, fact: Fact<'_>) -> Option<Property> {
        history.check(fact).err().map(|broken| broken.property)
    }

    #[test]
    fn canary_late_response() {
        for (at, late) in [(8_100, None), (8_101, Some(Property::S9d))] {
            let mut history = with_pending_request();
            history.at(at);
            assert_eq!(verdict(&mut history, acknowledged()), late, "{at}");
        }
    }

    #[test]
    fn canary_missing_response() {
        let stands = || Fact::Stands { applied: LogIndex(0), digest: Digest::default() };
        let mut history = with_pending_request();
        history.at(8_100);
        assert_eq!(verdict(&mut history, stands()), None);
        history.at(8_101);
        assert_eq!(verdict(&mut history, stands()), Some(Property::S9d));
    }

    #[test]
    fn canary_renew_waits_past_revoke() {
        let stands = || Fact::Stands { applied: LogIndex(2), digest: Digest::default() };
        let unknown = &Err(RequestError::Unknown);
        for (answer, found) in [
            (Some(Fact::Decided { ticket: TICKET, answer: unknown }), None),
            (Some(Fact::Forgot { ticket: TICKET }), None),
            (None, Some(Property::S9d)),
        ] {
            let mut history = with_pending_request();
            history.log(1, granted(7, 1_000));
            history.holds(Fact::Waits { ticket: TICKET });
            assert_eq!(verdict(&mut history, stands()), None, "it is not revoked yet");
            history.log(2, revoked(7));
            if let Some(answer) = answer {
                history.holds(answer);
            }
            assert_eq!(verdict(&mut history, stands()), found);
        }
    }

    #[test]
    fn canary_demotion_times_out() {
        let unknown = &Err(RequestError::Unknown);
        for (before, found) in [(None, Some(Property::S9d)), (Some(Fact::Scheduled), None)] {
            let mut history = History::<Timeout>::default();
            history.holds(Fact::Came { ticket: TICKET, request: &Request::Demote });
            before.into_iter().for_each(|fact| history.holds(fact));
            let decided = Fact::Decided { ticket: TICKET, answer: unknown };
            assert_eq!(verdict(&mut history, decided), found);
        }
    }

    #[test]
    fn demotion_sent_during_pause() {
        let mut history = History::<Timeout>::default();
        history.at(9_000);
        history.holds(Fact::Resumed);
        history.at(2_000);
        history.holds(Fact::Came { ticket: TICKET, request: &Request::Demote });
        let unknown = &Err(RequestError::Unknown);
        assert_eq!(verdict(&mut history, Fact::Decided { ticket: TICKET, answer: unknown }), None);
    }

    #[test]
    fn waiting_or_cancelled_is_exempt() {
        for fact in [Fact::Waits { ticket: TICKET }, Fact::Forgot { ticket: TICKET }] {
            let mut history = with_pending_request();
            history.holds(fact);
            history.at(60_000);
            assert_eq!(verdict(&mut history, acknowledged()), None);
        }
    }

    #[test]
    fn pause_extends_timeout() {
        let mut history = with_pending_request();
        history.at(30_000);
        history.holds(Fact::Resumed);
        history.at(30_100);
        assert_eq!(verdict(&mut history, acknowledged()), None);
        // A request sent during the pause carries its send time.
        history.at(20_000);
        history.holds(Fact::Came { ticket: TICKET, request: &renew(7) });
        history.at(30_100);
        assert_eq!(verdict(&mut history, acknowledged()), None);
    }
}
