//! S9e, admission: a running member admits a request immediately, and before a timer, exactly if a
//! permit is free. A cancelled request returns its permit. Renews need none, so that a slow disk
//! cannot make leases expire.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use lessor::{MemberId, Request, Ticket};

use crate::judge::invariant::{Fact, FactCheck, Finding, Judgements, PropertyDef, Scene};
use crate::judge::waiting::{Waiting, is_renew};

#[derive(Debug, Default)]
pub(crate) struct Admission {
    members: BTreeMap<MemberId, Queue>,
}

#[derive(Debug, Default)]
struct Queue {
    admitted: BTreeSet<Ticket>,
    waiting: Waiting,
    /// When a permit last became free for a request that had to wait.
    freed: Duration,
    /// When a pause last ended.
    resumed: Duration,
    stopping: bool,
    /// When starvation last ended.
    scheduled: Duration,
}

impl FactCheck for Admission {
    wants!(
        CallEnded CallTimedOut DigestReported DiskReplaced RequestCancelled RequestInFlight
        RequestReceived ResponseSent Resumed Scheduled Stopping StoreOpened TimerFired
    );

    fn observe(
        &mut self,
        scene: &Scene<'_>,
        fact: &Fact<'_>,
        checks: &mut Judgements,
    ) -> Result<(), Finding> {
        let queue = self.members.entry(scene.member).or_default();
        match fact {
            Fact::RequestInFlight { call, request } => {
                queue.waiting.push(scene.now, *call, request);
            }
            Fact::CallEnded { call, unknown: false, .. } => _ = queue.waiting.remove_call(*call),
            Fact::CallEnded { call, request, unknown: true }
            | Fact::CallTimedOut { call, request } => {
                let was_waiting = queue.waiting.remove_call(*call);
                if !was_waiting {
                    queue.waiting.mark_ambiguous(request);
                }
            }
            Fact::RequestReceived { ticket, request } => {
                queue.waiting.admit(request);
                if is_renew(request) {
                    return checks.pass(&[PropertyDef::S9e]);
                }
                queue.admitted.insert(*ticket);
                let taken = queue.admitted.len();
                let permits = permits(scene);
                if scene.has_queue && taken > permits {
                    let what = format!("expected at most {permits} admitted requests, got {taken}");
                    return Err(Finding::new(PropertyDef::S9e, what).about(request.lease()));
                }
                return checks.pass(&[PropertyDef::S9e]);
            }
            Fact::RequestCancelled { ticket } | Fact::ResponseSent { ticket, .. } => {
                let crowded = queue.admitted.len() + queue.waiting.len() > permits(scene);
                queue.admitted.remove(ticket);
                // A cancelled call has held a permit since it was sent, which the count does not show.
                if crowded || matches!(fact, Fact::RequestCancelled { .. }) {
                    queue.freed = scene.now;
                }
            }
            Fact::Resumed => queue.resumed = scene.now,
            Fact::Scheduled => queue.scheduled = scene.now,
            Fact::Stopping => queue.stopping = true,
            Fact::TimerFired { .. } => {
                if let Some((request, since)) = queue.first(scene)
                    && let waits = scene.now.saturating_sub(since)
                    && waits > REORDER_WINDOW
                {
                    let what = format!(
                        "expected {request} first after {waits:?}, but a timer overtook it"
                    );
                    return Err(Finding::new(PropertyDef::S9e, what).about(request.lease()));
                }
            }
            Fact::StoreOpened { .. } | Fact::DiskReplaced => *queue = Queue::default(),
            Fact::DigestReported { .. } => {
                if let Some((request, since)) = queue.first(scene)
                    && let waits = scene.now.saturating_sub(queue.scheduled.max(since))
                    && waits > TOLERANCE
                {
                    let what = if scene.has_queue {
                        format!(
                            "expected {request} to be admitted with {} permits in use, but it has waited {waits:?}",
                            queue.admitted.len()
                        )
                    } else {
                        format!(
                            "expected {request} to reach the member at once, but it has waited {waits:?}: {BLOCKED_LOOP}"
                        )
                    };
                    let lease = request.lease();
                    return Err(Finding::new(PropertyDef::S9e, what).about(lease));
                }
            }
            _ => {}
        }
        Ok(())
    }
}

impl Queue {
    /// A request that is certainly waiting and must be admitted: any renew, or the head of the queue if a permit is
    /// free. Also returns since when it could have been admitted.
    fn first(&self, scene: &Scene<'_>) -> Option<(&Request, Duration)> {
        let has_permit = self.admitted.len() < permits(scene);
        let renew = self.waiting.first_renew().map(|sent| (&sent.request, sent.at));
        let head = self
            .waiting
            .head()
            .filter(|_| has_permit)
            .map(|sent| (&sent.request, sent.at.max(self.freed)));
        let (request, since) = renew.or(head).filter(|_| !self.stopping)?;
        Some((request, since.max(self.resumed)))
    }
}

fn permits(scene: &Scene<'_>) -> usize {
    usize::try_from(scene.config.queue.get()).unwrap_or(usize::MAX)
}

const BLOCKED_LOOP: &str = "the host's event loop is blocked, for example by a commit; go on passing inputs while I/O runs";
/// A request and a timer this close together may be reordered.
const REORDER_WINDOW: Duration = Duration::from_millis(1);
/// The timing tolerance, which covers a few turns of the driver.
const TOLERANCE: Duration = Duration::from_millis(100);

#[cfg(test)]
mod tests {
    use std::num::NonZeroU32;

    use super::*;
    use crate::judge::invariant::harness::{History, lease, renew};

    fn lookup(id: i64) -> Request {
        Request::Lookup { id: lease(id) }
    }

    /// The only permit is taken, and another request is sent at 1 s.
    fn crowded() -> History<Admission> {
        let mut history = History::<Admission>::default();
        history.config.queue = NonZeroU32::MIN;
        history.holds(Fact::RequestReceived { ticket: Ticket(1), request: &lookup(7) });
        history.at(1_000);
        history.holds(Fact::RequestInFlight { call: 1, request: &lookup(8) });
        history
    }

    #[test]
    fn canary_timer_overtakes_request() {
        let mut history = History::<Admission>::default();
        history.at(1_000);
        history.holds(Fact::RequestInFlight { call: 1, request: &lookup(8) });
        history.holds(Fact::TimerFired { idle: false });
        history.at(1_002);
        let overtaken = history.check(Fact::TimerFired { idle: false });
        assert_eq!(overtaken.map_err(|broken| broken.property), Err(PropertyDef::S9e));
    }

    #[test]
    fn canary_full_queue_admits_request() {
        assert_eq!(crowded().verdict_at(60_000), None);
        let taken =
            crowded().check(Fact::RequestReceived { ticket: Ticket(2), request: &lookup(8) });
        assert_eq!(taken.map_err(|broken| broken.property), Err(PropertyDef::S9e));
    }

    #[test]
    fn canary_renew_waits_for_permit() {
        let mut history = crowded();
        history.holds(Fact::RequestInFlight { call: 2, request: &renew(7) });
        assert_eq!(history.verdict_at(1_100), None);
        assert_eq!(history.verdict_at(1_101), Some(PropertyDef::S9e));
        history.holds(Fact::RequestReceived { ticket: Ticket(2), request: &renew(7) });
        assert_eq!(history.verdict_at(60_000), None);
    }

    #[test]
    fn canary_cancelled_request_keeps_permit() {
        let mut history = crowded();
        history.holds(Fact::RequestCancelled { ticket: Ticket(1) });
        assert_eq!(history.verdict_at(1_101), Some(PropertyDef::S9e));
    }

    #[test]
    fn identical_request_stays_queued() {
        let mut history = crowded();
        history.holds(Fact::RequestInFlight { call: 2, request: &lookup(8) });
        history.holds(Fact::RequestCancelled { ticket: Ticket(1) });
        history.holds(Fact::RequestReceived { ticket: Ticket(2), request: &lookup(8) });
        history.holds(Fact::CallEnded { call: 1, request: &lookup(8), unknown: false });
        // The permit is free only now.
        history.at(2_000);
        history.holds(Fact::RequestCancelled { ticket: Ticket(2) });
        assert_eq!(history.verdict_at(2_100), None);
        assert_eq!(history.verdict_at(2_101), Some(PropertyDef::S9e));
    }

    #[test]
    fn identical_requests_are_ambiguous() {
        let mut history = crowded();
        history.holds(Fact::RequestInFlight { call: 2, request: &lookup(8) });
        history.holds(Fact::RequestCancelled { ticket: Ticket(1) });
        history.holds(Fact::RequestReceived { ticket: Ticket(2), request: &lookup(8) });
        // If this request was not admitted, the other one was.
        history.holds(Fact::CallTimedOut { call: 1, request: &lookup(8) });
        history.holds(Fact::RequestCancelled { ticket: Ticket(2) });
        assert_eq!(history.verdict_at(60_000), None);
    }

    #[test]
    fn cancelled_request_leaves_queue() {
        let mut history = crowded();
        history.holds(Fact::CallEnded { call: 1, request: &lookup(8), unknown: false });
        history.holds(Fact::RequestCancelled { ticket: Ticket(1) });
        assert_eq!(history.verdict_at(60_000), None);
    }
}
