//! S9e, a place that is free is given: while a member works on fewer requests than its queue has
//! places, it takes a request that was sent to it at once, and before a timer. If none is free, it takes
//! nobody. A renew needs no place: it is always taken, so that no lease ends because changes wait for a disk. A
//! request that nobody waits for any more gives its place back.
//!
//! Needs nothing. While a process stands still it takes nothing. Broken by late renews that kept
//! their places, so that nobody else was served until all their leases were revoked, by renews that waited for a
//! place until their leases ended, and by places that were given back twice.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use lessor::{MemberId, Request, Ticket};

use crate::judge::invariant::{Broken, Fact, Invariant, Judgements, Property, Scene};

/// What each member works on, and what waits outside.
#[derive(Debug, Default)]
pub(crate) struct Admission {
    members: BTreeMap<MemberId, Door>,
}

#[derive(Debug, Default)]
struct Door {
    inside: BTreeSet<Ticket>,
    /// Requests that were sent and have not come in.
    outside: VecDeque<Outside>,
    /// Whether it takes nobody any more.
    stopping: bool,
    /// When the engine last got a processor for which it had waited.
    scheduled: Duration,
}

#[derive(Debug)]
struct Outside {
    call: u64,
    request: Request,
    /// Since when there has been a place for it.
    since: Duration,
    /// Whether it may have come in, in place of another one that asked for the same.
    may_be_inside: bool,
}

impl Invariant for Admission {
    fn observe(
        &mut self,
        scene: &Scene<'_>,
        fact: &Fact<'_>,
        judged: &mut Judgements,
    ) -> Result<(), Broken> {
        let door = self.members.entry(scene.member).or_default();
        match fact {
            Fact::Sent { call, request } => {
                let (call, request, since) = (*call, (*request).clone(), scene.now);
                door.outside.push_back(Outside { call, request, since, may_be_inside: false });
            }
            Fact::Left { call, unknown: false, .. } => {
                door.outside.retain(|one| one.call != *call);
            }
            Fact::Left { call, request, unknown: true } | Fact::GivenUp { call, request } => {
                let known = door.outside.len();
                door.outside.retain(|one| one.call != *call);
                if door.outside.len() == known {
                    door.doubts(request);
                }
            }
            Fact::Came { ticket, request } => {
                door.comes_in(request);
                if is_renew(request) {
                    return judged.hold(&[Property::S9e]);
                }
                door.inside.insert(*ticket);
                let (taken, places) = (door.inside.len(), places(scene));
                if scene.has_queue && taken > places {
                    let what = format!("{taken} requests are worked on, in a queue of {places}");
                    return Err(Broken::new(Property::S9e, what).about(request.lease()));
                }
                return judged.hold(&[Property::S9e]);
            }
            Fact::Forgot { ticket } | Fact::Told { ticket, .. } => {
                let crowded = door.inside.len() + door.outside.len() > places(scene);
                door.inside.remove(ticket);
                if crowded {
                    door.wait_from(scene.now, |request| !is_renew(request));
                }
            }
            Fact::Resumed => door.wait_from(scene.now, |_| true),
            Fact::Scheduled => door.scheduled = scene.now,
            Fact::Stopping => door.stopping = true,
            Fact::Timer { .. } => {
                if let Some(Outside { request, since, .. }) = door.first(scene)
                    && let waits = scene.now.saturating_sub(*since)
                    && waits > CROSSING
                {
                    let what =
                        format!("a timer came before {request}, which was there for {waits:?}");
                    return Err(Broken::new(Property::S9e, what).about(request.lease()));
                }
            }
            Fact::Opened { .. } | Fact::Replaced => *door = Door::default(),
            Fact::Stands { .. } => {
                if let Some(Outside { request, since, .. }) = door.first(scene)
                    && let waits = scene.now.saturating_sub(door.scheduled.max(*since))
                    && waits > A_MOMENT
                {
                    let what = format!(
                        "{request} has waited {waits:?} for a place, while {} are worked on",
                        door.inside.len()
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

impl Door {
    /// Who is to come in next, if it has certainly not come in: any renew, or the first in line if there is a place.
    /// Those behind it wait for it.
    fn first(&self, scene: &Scene<'_>) -> Option<&Outside> {
        let is_full = self.inside.len() >= places(scene);
        let mut line = self.outside.iter().filter(|one| !is_renew(&one.request));
        let first = line.next().filter(|one| !one.may_be_inside && !is_full);
        let mut renews = self.outside.iter().filter(|one| is_renew(&one.request));
        let renew = renews.find(|one| !one.may_be_inside);
        renew.or(first).filter(|_| !self.stopping)
    }

    /// Of several that ask for the same, the first one does.
    fn comes_in(&mut self, request: &Request) {
        let first = self.outside.iter().position(|one| one.request == *request);
        let came = first.and_then(|position| self.outside.remove(position));
        if came.is_some_and(|one| one.may_be_inside) {
            // It may have been inside, and then this is one of the others.
            self.doubts(request);
        }
    }

    /// Nobody knows any more which of those that ask for this are outside.
    fn doubts(&mut self, request: &Request) {
        let equal = self.outside.iter_mut().filter(|one| one.request == *request);
        equal.for_each(|one| one.may_be_inside = true);
    }

    /// Before this moment none of these could have been taken.
    fn wait_from(&mut self, now: Duration, these: fn(&Request) -> bool) {
        for one in self.outside.iter_mut().filter(|one| these(&one.request)) {
            one.since = now.max(one.since);
        }
    }
}

fn is_renew(request: &Request) -> bool {
    matches!(request, Request::Renew { .. })
}

fn places(scene: &Scene<'_>) -> usize {
    usize::try_from(scene.config.queue.get()).unwrap_or(usize::MAX)
}

/// A request and a timer that come at once may cross.
const CROSSING: Duration = Duration::from_millis(1);
/// What a few turns of the driver may take.
const A_MOMENT: Duration = Duration::from_millis(100);

#[cfg(test)]
mod tests {
    use std::num::NonZeroU32;

    use super::*;
    use crate::judge::invariant::harness::{History, lease, renew};

    fn look(id: i64) -> Request {
        Request::Lookup { id: lease(id) }
    }

    /// A queue of one place, which somebody has, and another request that is sent at 1 s.
    fn crowded() -> History<Admission> {
        let mut history = History::<Admission>::default();
        history.config.queue = NonZeroU32::MIN;
        history.holds(Fact::Came { ticket: Ticket(1), request: &look(7) });
        history.at(1_000);
        history.holds(Fact::Sent { call: 1, request: &look(8) });
        history
    }

    #[test]
    fn canary_a_timer_that_overtakes_a_request_is_found() {
        let mut history = History::<Admission>::default();
        history.at(1_000);
        history.holds(Fact::Sent { call: 1, request: &look(8) });
        history.holds(Fact::Timer { idle: false });
        history.at(1_002);
        let overtaken = history.see(Fact::Timer { idle: false });
        assert_eq!(overtaken.map_err(|broken| broken.property), Err(Property::S9e));
    }

    #[test]
    fn canary_a_queue_that_is_full_and_takes_somebody_is_found() {
        assert_eq!(crowded().verdict_at(60_000), None);
        let taken = crowded().see(Fact::Came { ticket: Ticket(2), request: &look(8) });
        assert_eq!(taken.map_err(|broken| broken.property), Err(Property::S9e));
    }

    #[test]
    fn canary_a_renew_that_waits_for_a_place_is_found() {
        let mut history = crowded();
        history.holds(Fact::Sent { call: 2, request: &renew(7) });
        assert_eq!(history.verdict_at(1_100), None);
        assert_eq!(history.verdict_at(1_101), Some(Property::S9e));
        history.holds(Fact::Came { ticket: Ticket(2), request: &renew(7) });
        assert_eq!(history.verdict_at(60_000), None);
    }

    #[test]
    fn canary_a_request_that_nobody_waits_for_and_keeps_its_place_is_found() {
        let mut history = crowded();
        history.holds(Fact::Forgot { ticket: Ticket(1) });
        assert_eq!(history.verdict_at(1_101), Some(Property::S9e));
    }

    #[test]
    fn an_answer_to_one_leaves_another_that_asks_for_the_same() {
        let mut history = crowded();
        history.holds(Fact::Sent { call: 2, request: &look(8) });
        history.holds(Fact::Forgot { ticket: Ticket(1) });
        history.holds(Fact::Came { ticket: Ticket(2), request: &look(8) });
        history.holds(Fact::Left { call: 1, request: &look(8), unknown: false });
        // Its place is free only now.
        history.at(2_000);
        history.holds(Fact::Forgot { ticket: Ticket(2) });
        assert_eq!(history.verdict_at(2_100), None);
        assert_eq!(history.verdict_at(2_101), Some(Property::S9e));
    }

    #[test]
    fn of_two_that_ask_for_the_same_either_may_have_come_in() {
        let mut history = crowded();
        history.holds(Fact::Sent { call: 2, request: &look(8) });
        history.holds(Fact::Forgot { ticket: Ticket(1) });
        history.holds(Fact::Came { ticket: Ticket(2), request: &look(8) });
        // If this one is still outside, the other one is not.
        history.holds(Fact::GivenUp { call: 1, request: &look(8) });
        history.holds(Fact::Forgot { ticket: Ticket(2) });
        assert_eq!(history.verdict_at(60_000), None);
    }

    #[test]
    fn one_that_is_given_up_outside_waits_no_longer() {
        let mut history = crowded();
        history.holds(Fact::Left { call: 1, request: &look(8), unknown: false });
        history.holds(Fact::Forgot { ticket: Ticket(1) });
        assert_eq!(history.verdict_at(60_000), None);
    }
}
