//! S9f, cancellation: a running member releases a cancelled request immediately. Otherwise it would
//! leak memory and delay shutdown. Not checked while an identical request is pending, since the two
//! cannot be told apart.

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
    /// Requests that clients await, by lease.
    wanted: BTreeMap<Option<LeaseId>, Vec<Request>>,
    admitted: BTreeMap<Ticket, Request>,
    /// When each admitted request was cancelled.
    cancelled: BTreeMap<Ticket, Duration>,
    /// The time of the last release; more may follow in the same instant.
    last_release: Option<Duration>,
}

impl Invariant for Cancellation {
    wants!(Came Forgot GivenUp Left Opened Replaced Resumed Scheduled Sent Stands Told);

    fn observe(
        &mut self,
        scene: &Scene<'_>,
        fact: &Fact<'_>,
        checks: &mut Judgements,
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
                    let same = requests.admitted.iter().filter(|(_, admitted)| admitted == request);
                    requests.cancelled.extend(same.map(|(ticket, _)| (*ticket, scene.now)));
                }
            }
            Fact::Came { ticket, request } => {
                requests.admitted.insert(*ticket, (*request).clone());
            }
            Fact::Forgot { ticket } | Fact::Told { ticket, .. } => {
                requests.last_release = Some(scene.now);
                requests.admitted.remove(ticket);
                if requests.cancelled.remove(ticket).is_some() {
                    return checks.hold(&[Property::S9f]);
                }
            }
            Fact::Resumed | Fact::Scheduled => {
                for since in requests.cancelled.values_mut() {
                    *since = scene.now;
                }
            }
            Fact::Opened { .. } | Fact::Replaced => *requests = Requests::default(),
            Fact::Stands { .. } if requests.last_release != Some(scene.now) => {
                if let Some((ticket, since)) = requests.cancelled.first_key_value()
                    && scene.now.saturating_sub(*since) > TOLERANCE
                {
                    let request = &requests.admitted[ticket];
                    let for_long = scene.now.saturating_sub(*since);
                    let what = format!(
                        "expected cancelled request {} ({request}) to be released, but it \
                         is pending after {for_long:?}",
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
    /// Removes one waiting client, and returns how many remain.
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

/// Covers a few turns of the driver.
const TOLERANCE: Duration = Duration::from_millis(100);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::judge::invariant::harness::{History, renew};

    const TICKET: Ticket = Ticket(1);

    /// Clients send identical renews, and one cancels at 1 s.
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
    fn canary_a_request_that_was_cancelled_and_stays_is_found() {
        let mut history = given_up_by_one_of(1);
        assert_eq!(history.verdict_at(1_100), None);
        assert_eq!(history.verdict_at(1_101), Some(Property::S9f));
        history.holds(Fact::Forgot { ticket: TICKET });
        assert_eq!(history.verdict_at(60_000), None);
    }

    #[test]
    fn several_may_be_released_one_after_the_other() {
        let mut history = given_up_by_one_of(1);
        history.at(9_000);
        history.holds(Fact::Forgot { ticket: Ticket(0) });
        assert_eq!(history.verdict_at(9_000), None);
        assert_eq!(history.verdict_at(9_001), Some(Property::S9f));
    }

    #[test]
    fn one_that_another_client_waits_for_may_stay() {
        assert_eq!(given_up_by_one_of(2).verdict_at(60_000), None);
    }

    #[test]
    fn a_process_that_was_paused_gets_extra_time() {
        let mut history = given_up_by_one_of(1);
        history.at(30_000);
        history.holds(Fact::Resumed);
        assert_eq!(history.verdict_at(30_100), None);
        assert_eq!(history.verdict_at(30_101), Some(Property::S9f));
    }
}
