//! S9f, cancellation: a running member releases a cancelled request immediately. Otherwise it would
//! leak memory and delay shutdown. Not checked while an identical request is pending, since the two
//! cannot be told apart. A live keep-alive guard may always have a renew pending.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use lessor::{LeaseId, MemberId, Request, Ticket};

use crate::judge::invariant::{Broken, Fact, GuardNews, Invariant, Judgements, Property, Scene};

#[derive(Debug, Default)]
pub(crate) struct Cancellation {
    members: BTreeMap<MemberId, Requests>,
    /// The leases with a live guard, which renews without a [`Fact::Sent`].
    guarded: BTreeSet<LeaseId>,
}

/// The requests that were sent to a member.
#[derive(Debug, Default)]
struct Requests {
    /// Requests that clients await, by call.
    wanted: BTreeMap<u64, Request>,
    admitted: BTreeMap<Ticket, Request>,
    /// When each admitted request was cancelled.
    cancelled: BTreeMap<Ticket, Duration>,
    /// The time of the last release; more may follow in the same instant.
    last_release: Option<Duration>,
}

impl Invariant for Cancellation {
    wants!(Came Forgot GivenUp Guard Left Opened Replaced Resumed Scheduled Sent Stands Told);

    fn observe(
        &mut self,
        scene: &Scene<'_>,
        fact: &Fact<'_>,
        checks: &mut Judgements,
    ) -> Result<(), Broken> {
        let requests = self.members.entry(scene.member).or_default();
        match fact {
            Fact::Sent { call, request } => {
                requests.wanted.insert(*call, (*request).clone());
            }
            Fact::Left { call, .. } => {
                requests.wanted.remove(call);
            }
            Fact::GivenUp { call, request } => {
                requests.wanted.remove(call);
                let is_guarded =
                    matches!(request, Request::Renew { id } if self.guarded.contains(id));
                if !is_guarded && requests.wanted.values().all(|other| other != *request) {
                    let same = requests.admitted.iter().filter(|(_, admitted)| admitted == request);
                    requests.cancelled.extend(same.map(|(ticket, _)| (*ticket, scene.now)));
                }
            }
            Fact::Guard { lease, news: GuardNews::Lives { .. } } => {
                self.guarded.insert(*lease);
            }
            Fact::Guard { lease, news: GuardNews::Lost { .. } | GuardNews::Dropped } => {
                self.guarded.remove(lease);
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

/// Covers a few turns of the driver.
const TOLERANCE: Duration = Duration::from_millis(100);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::judge::invariant::harness::{History, lease, renew};

    const TICKET: Ticket = Ticket(1);

    /// Clients send identical renews, and one cancels at 1 s.
    fn given_up_by_one_of(lessees: u64) -> History<Cancellation> {
        let mut history = History::<Cancellation>::default();
        for call in 1..=lessees {
            history.holds(Fact::Sent { call, request: &renew(7) });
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
    fn a_renew_may_stay_only_while_its_lease_has_a_guard() {
        for (news, verdict) in [(GuardNews::Looks, None), (GuardNews::Dropped, Some(Property::S9f))]
        {
            let mut history = History::<Cancellation>::default();
            history.holds(Fact::Guard { lease: lease(7), news: GuardNews::Lives { call: 1 } });
            history.holds(Fact::Guard { lease: lease(7), news });
            history.holds(Fact::Came { ticket: TICKET, request: &renew(7) });
            history.holds(Fact::GivenUp { call: 2, request: &renew(7) });
            assert_eq!(history.verdict_at(1_000), verdict);
        }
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
