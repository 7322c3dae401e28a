//! S9f, given up is let go: a request that its lessee gives up leaves the member at once. Otherwise it keeps
//! its memory, and whoever stops the member waits for it.
//!
//! Needs a lessee that waits alone for this: who else asks for the same may be the one that is still served.
//! While a process stands still it lets nothing go. Broken by a driver that did not tell its member.

use std::collections::BTreeMap;
use std::time::Duration;

use lessor::{LeaseId, MemberId, Request, Ticket};

use crate::judge::invariant::{Broken, Fact, Invariant, Judgements, Property, Scene};

#[derive(Debug, Default)]
pub(crate) struct Cancellation {
    members: BTreeMap<MemberId, Requests>,
}

/// The requests that were sent to a member.
#[derive(Debug, Default)]
struct Requests {
    /// Those that somebody waits for, by their lease.
    wanted: BTreeMap<Option<LeaseId>, Vec<Request>>,
    inside: BTreeMap<Ticket, Request>,
    /// Those inside that were given up, and when.
    given_up: BTreeMap<Ticket, Duration>,
    /// When the member let one go last. A host may let several go, one after the other.
    let_go: Option<Duration>,
}

impl Invariant for Cancellation {
    fn observe(
        &mut self,
        scene: &Scene<'_>,
        fact: &Fact<'_>,
        judged: &mut Judgements,
    ) -> Result<(), Broken> {
        let requests = self.members.entry(scene.member).or_default();
        match fact {
            Fact::Sent { request, .. } => {
                requests.wanted.entry(request.lease()).or_default().push((*request).clone());
            }
            Fact::Left { request, .. } => {
                requests.leaves(request);
            }
            Fact::GivenUp { request, .. } => {
                let waiting = requests.leaves(request);
                if waiting == 0 {
                    let same = requests.inside.iter().filter(|(_, inside)| inside == request);
                    requests.given_up.extend(same.map(|(ticket, _)| (*ticket, scene.now)));
                }
            }
            Fact::Came { ticket, request } => {
                requests.inside.insert(*ticket, (*request).clone());
            }
            Fact::Forgot { ticket } | Fact::Told { ticket, .. } => {
                requests.let_go = Some(scene.now);
                requests.inside.remove(ticket);
                if requests.given_up.remove(ticket).is_some() {
                    return judged.hold(&[Property::S9f]);
                }
            }
            Fact::Resumed | Fact::Scheduled => {
                for since in requests.given_up.values_mut() {
                    *since = scene.now;
                }
            }
            Fact::Opened { .. } | Fact::Replaced => *requests = Requests::default(),
            Fact::Stands { .. } if requests.let_go != Some(scene.now) => {
                if let Some((ticket, since)) = requests.given_up.first_key_value()
                    && scene.now.saturating_sub(*since) > A_MOMENT
                {
                    let request = &requests.inside[ticket];
                    let for_long = scene.now.saturating_sub(*since);
                    let what = format!(
                        "request {}, {request}, was given up {for_long:?} ago, and the member still has it",
                        ticket.0
                    );
                    return Err(Broken::new(Property::S9f, what).about(request.lease()));
                }
            }
            _ => {}
        }
        Ok(())
    }
}

impl Requests {
    /// One lessee waits no longer for this. Says how many still do.
    fn leaves(&mut self, request: &Request) -> usize {
        let Some(wanted) = self.wanted.get_mut(&request.lease()) else { return 0 };
        if let Some(position) = wanted.iter().position(|other| other == request) {
            wanted.swap_remove(position);
        }
        let left = wanted.iter().filter(|other| *other == request).count();
        if wanted.is_empty() {
            self.wanted.remove(&request.lease());
        }
        left
    }
}

/// What a few turns of the driver may take.
const A_MOMENT: Duration = Duration::from_millis(100);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::judge::invariant::harness::{History, renew};

    const TICKET: Ticket = Ticket(1);

    /// So many lessees send the same renew, which comes in, and one of them gives it up at 1 s.
    fn given_up_by_one_of(lessees: u32) -> History<Cancellation> {
        let mut history = History::<Cancellation>::default();
        for _ in 0..lessees {
            history.holds(Fact::Sent { call: 1, request: &renew(7) });
        }
        history.holds(Fact::Came { ticket: TICKET, request: &renew(7) });
        history.at(1_000);
        history.holds(Fact::GivenUp { call: 1, request: &renew(7) });
        history
    }

    #[test]
    fn canary_a_request_that_was_given_up_and_stays_is_found() {
        let mut history = given_up_by_one_of(1);
        assert_eq!(history.verdict_at(1_100), None);
        assert_eq!(history.verdict_at(1_101), Some(Property::S9f));
        history.holds(Fact::Forgot { ticket: TICKET });
        assert_eq!(history.verdict_at(60_000), None);
    }

    #[test]
    fn several_may_be_let_go_one_after_the_other() {
        let mut history = given_up_by_one_of(1);
        history.at(9_000);
        history.holds(Fact::Forgot { ticket: Ticket(0) });
        assert_eq!(history.verdict_at(9_000), None);
        assert_eq!(history.verdict_at(9_001), Some(Property::S9f));
    }

    #[test]
    fn one_that_somebody_else_waits_for_may_stay() {
        assert_eq!(given_up_by_one_of(2).verdict_at(60_000), None);
    }

    #[test]
    fn a_process_that_stood_still_has_a_moment_more() {
        let mut history = given_up_by_one_of(1);
        history.at(30_000);
        history.holds(Fact::Resumed);
        assert_eq!(history.verdict_at(30_100), None);
        assert_eq!(history.verdict_at(30_101), Some(Property::S9f));
    }
}
