//! S9e, admission: a running member admits a request immediately, and before a timer, exactly if a
//! permit is free. A cancelled request returns its permit. Renews need none, so that a slow disk
//! cannot make leases expire.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use lessor::{MemberId, Request, Ticket};

use crate::judge::invariant::{Broken, Fact, Invariant, Judgements, Property, Scene};

#[derive(Debug, Default)]
pub(crate) struct Admission {
    members: BTreeMap<MemberId, Queue>,
}

#[derive(Debug, Default)]
struct Queue {
    admitted: BTreeSet<Ticket>,
    /// Requests sent but not admitted.
    queued: VecDeque<Queued>,
    stopping: bool,
    /// When starvation last ended.
    scheduled: Duration,
}

#[derive(Debug)]
struct Queued {
    call: u64,
    request: Request,
    /// Since when a permit has been free.
    since: Duration,
    /// Whether it may have been admitted instead of an identical request.
    maybe_admitted: bool,
}

impl Invariant for Admission {
    wants!(
        Came Forgot GivenUp Left Opened Replaced Resumed Scheduled Sent Stands Stopping Timer
        Told
    );

    fn observe(
        &mut self,
        scene: &Scene<'_>,
        fact: &Fact<'_>,
        checks: &mut Judgements,
    ) -> Result<(), Broken> {
        let queue = self.members.entry(scene.member).or_default();
        match fact {
            Fact::Sent { call, request } => {
                let (call, request, since) = (*call, (*request).clone(), scene.now);
                queue.queued.push_back(Queued { call, request, since, maybe_admitted: false });
            }
            Fact::Left { call, unknown: false, .. } => {
                queue.queued.retain(|one| one.call != *call);
            }
            Fact::Left { call, request, unknown: true } | Fact::GivenUp { call, request } => {
                let known = queue.queued.len();
                queue.queued.retain(|one| one.call != *call);
                if queue.queued.len() == known {
                    queue.mark_ambiguous(request);
                }
            }
            Fact::Came { ticket, request } => {
                queue.admit(request);
                if is_renew(request) {
                    return checks.hold(&[Property::S9e]);
                }
                queue.admitted.insert(*ticket);
                let (taken, permits) = (queue.admitted.len(), permits(scene));
                if scene.has_queue && taken > permits {
                    let what = format!("expected at most {permits} admitted requests, got {taken}");
                    return Err(Broken::new(Property::S9e, what).about(request.lease()));
                }
                return checks.hold(&[Property::S9e]);
            }
            Fact::Forgot { ticket } | Fact::Told { ticket, .. } => {
                let crowded = queue.admitted.len() + queue.queued.len() > permits(scene);
                queue.admitted.remove(ticket);
                // A cancelled call has held a permit since it was sent, which the count does not show.
                if crowded || matches!(fact, Fact::Forgot { .. }) {
                    queue.wait_from(scene.now, |request| !is_renew(request));
                }
            }
            Fact::Resumed => queue.wait_from(scene.now, |_| true),
            Fact::Scheduled => queue.scheduled = scene.now,
            Fact::Stopping => queue.stopping = true,
            Fact::Timer { .. } => {
                if let Some(Queued { request, since, .. }) = queue.first(scene)
                    && let waits = scene.now.saturating_sub(*since)
                    && waits > REORDER_WINDOW
                {
                    let what = format!(
                        "expected {request} first after {waits:?}, but a timer overtook it"
                    );
                    return Err(Broken::new(Property::S9e, what).about(request.lease()));
                }
            }
            Fact::Opened { .. } | Fact::Replaced => *queue = Queue::default(),
            Fact::Stands { .. } => {
                if let Some(Queued { request, since, .. }) = queue.first(scene)
                    && let waits = scene.now.saturating_sub(queue.scheduled.max(*since))
                    && waits > TOLERANCE
                {
                    let what = format!(
                        "expected {request} to be admitted with {} permits in use, but it \
                         has waited {waits:?}",
                        queue.admitted.len()
                    );
                    let lease = request.lease();
                    return Err(Broken::new(Property::S9e, what).about(lease));
                }
            }
            _ => {}
        }
        Ok(())
    }
}

impl Queue {
    /// A request that is certainly waiting and must be admitted: any renew, or the head of the
    /// queue if a permit is free.
    fn first(&self, scene: &Scene<'_>) -> Option<&Queued> {
        let is_full = self.admitted.len() >= permits(scene);
        let mut line = self.queued.iter().filter(|one| !is_renew(&one.request));
        let first = line.next().filter(|one| !one.maybe_admitted && !is_full);
        let mut renews = self.queued.iter().filter(|one| is_renew(&one.request));
        let renew = renews.find(|one| !one.maybe_admitted);
        renew.or(first).filter(|_| !self.stopping)
    }

    /// Admits the first of the identical requests.
    fn admit(&mut self, request: &Request) {
        let first = self.queued.iter().position(|one| one.request == *request);
        let came = first.and_then(|position| self.queued.remove(position));
        if came.is_some_and(|one| one.maybe_admitted) {
            // If it was admitted before, this is one of the others.
            self.mark_ambiguous(request);
        }
    }

    /// It is no longer known which of the identical requests are waiting.
    fn mark_ambiguous(&mut self, request: &Request) {
        let equal = self.queued.iter_mut().filter(|one| one.request == *request);
        equal.for_each(|one| one.maybe_admitted = true);
    }

    /// Restarts the waiting time of requests that could not be admitted until now.
    fn wait_from(&mut self, now: Duration, these: fn(&Request) -> bool) {
        for one in self.queued.iter_mut().filter(|one| these(&one.request)) {
            one.since = now.max(one.since);
        }
    }
}

fn is_renew(request: &Request) -> bool {
    matches!(request, Request::Renew { .. })
}

fn permits(scene: &Scene<'_>) -> usize {
    usize::try_from(scene.config.queue.get()).unwrap_or(usize::MAX)
}

/// A request and a timer this close together may be reordered.
const REORDER_WINDOW: Duration = Duration::from_millis(1);
/// Covers a few turns of the driver.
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
        history.holds(Fact::Came { ticket: Ticket(1), request: &lookup(7) });
        history.at(1_000);
        history.holds(Fact::Sent { call: 1, request: &lookup(8) });
        history
    }

    #[test]
    fn canary_timer_overtakes_request() {
        let mut history = History::<Admission>::default();
        history.at(1_000);
        history.holds(Fact::Sent { call: 1, request: &lookup(8) });
        history.holds(Fact::Timer { idle: false });
        history.at(1_002);
        let overtaken = history.check(Fact::Timer { idle: false });
        assert_eq!(overtaken.map_err(|broken| broken.property), Err(Property::S9e));
    }

    #[test]
    fn canary_full_queue_admits_request() {
        assert_eq!(crowded().verdict_at(60_000), None);
        let taken = crowded().check(Fact::Came { ticket: Ticket(2), request: &lookup(8) });
        assert_eq!(taken.map_err(|broken| broken.property), Err(Property::S9e));
    }

    #[test]
    fn canary_renew_waits_for_permit() {
        let mut history = crowded();
        history.holds(Fact::Sent { call: 2, request: &renew(7) });
        assert_eq!(history.verdict_at(1_100), None);
        assert_eq!(history.verdict_at(1_101), Some(Property::S9e));
        history.holds(Fact::Came { ticket: Ticket(2), request: &renew(7) });
        assert_eq!(history.verdict_at(60_000), None);
    }

    #[test]
    fn canary_cancelled_request_keeps_permit() {
        let mut history = crowded();
        history.holds(Fact::Forgot { ticket: Ticket(1) });
        assert_eq!(history.verdict_at(1_101), Some(Property::S9e));
    }

    #[test]
    fn identical_request_stays_queued() {
        let mut history = crowded();
        history.holds(Fact::Sent { call: 2, request: &lookup(8) });
        history.holds(Fact::Forgot { ticket: Ticket(1) });
        history.holds(Fact::Came { ticket: Ticket(2), request: &lookup(8) });
        history.holds(Fact::Left { call: 1, request: &lookup(8), unknown: false });
        // The permit is free only now.
        history.at(2_000);
        history.holds(Fact::Forgot { ticket: Ticket(2) });
        assert_eq!(history.verdict_at(2_100), None);
        assert_eq!(history.verdict_at(2_101), Some(Property::S9e));
    }

    #[test]
    fn identical_requests_are_ambiguous() {
        let mut history = crowded();
        history.holds(Fact::Sent { call: 2, request: &lookup(8) });
        history.holds(Fact::Forgot { ticket: Ticket(1) });
        history.holds(Fact::Came { ticket: Ticket(2), request: &lookup(8) });
        // If this request was not admitted, the other one was.
        history.holds(Fact::GivenUp { call: 1, request: &lookup(8) });
        history.holds(Fact::Forgot { ticket: Ticket(2) });
        assert_eq!(history.verdict_at(60_000), None);
    }

    #[test]
    fn cancelled_request_leaves_queue() {
        let mut history = crowded();
        history.holds(Fact::Left { call: 1, request: &lookup(8), unknown: false });
        history.holds(Fact::Forgot { ticket: Ticket(1) });
        assert_eq!(history.verdict_at(60_000), None);
    }
}
