//! Checks each response: by the history's rules, and by what a host without replication promises beyond them.

use std::collections::BTreeMap;
use std::time::Duration;

use lessor::{Config, Error, LeaseId, Request, RequestError, Response, Ttl};

use super::restores::Restores;
use super::values::{PLAIN_TTL, misfit, untruth};
use crate::failure::{Property, Violation};
use crate::history::{Call, Evidence, History, Interval, RULES, moment};
use crate::model::GRACE;
use crate::{Exchange, Leases};

const LASTING_LEASE: Property = (RULES[0].id, RULES[0].title);
const TIMELY_RENEW: Property = ("H1", "timely renew");
const TIMELY_END: Property = ("H2", "timely end");
const KNOWN_CAUSE: Property = ("H3", "known cause");
const TRUE_VALUES: Property = ("H8", "true values");

const EVER: Interval = Interval { sent: Duration::ZERO, answered: Duration::ZERO };

#[derive(Default)]
pub(super) struct Judge {
    pub(super) config: Config,
    history: History,
    restores: Restores,
    /// The grants that were not refused, and whose leases no response has shown to have ended, by call.
    grants: BTreeMap<u64, Grant>,
    /// When each lease was last shown, unless it has been shown to have ended since.
    shown: BTreeMap<LeaseId, Interval>,
    /// The leases that responses have shown to be missing since the last [`settle`](Self::settle).
    ended: Vec<(LeaseId, Interval)>,
    /// When each lease was last renewed.
    renewed_at: BTreeMap<LeaseId, Duration>,
    /// The grants whose leases have ended, which a restore may bring back.
    past_grants: BTreeMap<u64, Grant>,
}

struct Grant {
    /// `None` until a response names a generated ID.
    id: Option<LeaseId>,
    ttl: Ttl,
    /// When it can have taken effect.
    during: Interval,
}

impl Judge {
    pub(super) fn handle_request(&mut self, now: Duration, number: u64, request: &Request) {
        self.history.handle_request(now, number, request);
        if let Request::Grant { ttl, .. } | Request::GrantOnce { ttl, .. } = *request {
            let ttl = ttl.max(self.config.min_ttl);
            let during = Interval { sent: now, answered: Duration::MAX };
            self.grants.insert(number, Grant { id: request.lease(), ttl, during });
        }
    }

    pub(super) fn forget(&mut self) {
        self.history.void_responses();
        self.shown.clear();
    }

    /// Any lease may be back, and retired.
    pub(super) fn handle_restore(&mut self) {
        self.restores.handle_restore();
        self.grants.append(&mut self.past_grants);
        self.ended.clear();
        self.history.handle_restore();
    }

    pub(super) fn check(&mut self, exchange: &Exchange<Leases>) -> Result<(), Violation> {
        let Exchange { request, answer, sent, ended, number, .. } = exchange;
        let Some(answer) = answer else {
            self.history.handle_abandoned(*ended, *number);
            self.grants.entry(*number).and_modify(|grant| grant.during.answered = *ended);
            self.record_renew(request, *ended);
            return Ok(());
        };
        let call = Call { request, answer, during: Interval { sent: *sent, answered: *ended } };
        self.record_grant(*number, call);
        self.restores.check(call)?;
        if self.history.handle_response(*number, call).is_some() {
            self.check_response(call, exchange)?;
        }
        // This follows the checks, so that a renew cannot excuse the revival of its own lease.
        if answer.is_ok() {
            self.record_renew(request, *ended);
        }
        Ok(())
    }

    fn check_response(
        &mut self,
        call: Call<'_>,
        exchange: &Exchange<Leases>,
    ) -> Result<(), Violation> {
        if let Some(expected) = misfit(call) {
            return Err(Violation::new(TRUE_VALUES, expected, call));
        }
        for rule in &RULES {
            if let Some(Err(broken)) = (rule.check)(&self.history, call, &[self.config.min_ttl]) {
                return Err(Violation::new((rule.id, rule.title), broken.expected, call));
            }
        }
        self.check_timely_renew(call)?;
        for evidence in call.evidence() {
            match evidence {
                Evidence::Exists(id) => self.check_exists(id, call, exchange)?,
                Evidence::Missing(id) => self.check_missing(id, call)?,
                Evidence::Holder(item, Some(id))
                    if !self.history.may_be_attached_after(item, id, EVER) =>
                {
                    let expected =
                        format!("lease {id} not to hold {item}, which no request has given it");
                    return Err(Violation::new(KNOWN_CAUSE, expected, call));
                }
                Evidence::Holder(..) => {}
            }
        }
        Ok(())
    }

    /// Forgets the leases that have ended. Call it while no call is open, because the order of overlapping responses is
    /// not that of their effects.
    pub(super) fn settle(&mut self) {
        for (id, missing) in std::mem::take(&mut self.ended) {
            let is_past =
                |_: &u64, grant: &mut Grant| grant.id == Some(id) && grant.during.precedes(missing);
            self.past_grants.extend(self.grants.extract_if(.., is_past));
            if self.shown.get(&id).is_some_and(|shown| !missing.precedes(*shown)) {
                self.shown.remove(&id);
            }
        }
    }

    /// The time within which every lease ends, except those with a TTL that no run awaits.
    pub(super) fn longest_life(&self) -> Duration {
        let longest =
            self.grants.values().map(|grant| grant.ttl).filter(|ttl| *ttl <= PLAIN_TTL).max();
        longest.map_or(Duration::ZERO, Ttl::as_duration) + self.config.extend + GRACE
    }

    fn record_renew(&mut self, request: &Request, now: Duration) {
        if let Request::Renew { id } = *request {
            self.renewed_at.insert(id, now);
        }
    }

    fn record_grant(&mut self, number: u64, call: Call<'_>) {
        match (call.answer, self.grants.get_mut(&number)) {
            (Ok(Response::Granted { id, .. }), Some(grant)) => {
                grant.id = Some(*id);
                grant.during = call.during;
            }
            (Err(_), Some(_)) => drop(self.grants.remove(&number)),
            _ => {}
        }
    }

    /// A renew that arrives before the lease's end succeeds, however late the host handles it.
    fn check_timely_renew(&self, call: Call<'_>) -> Result<(), Violation> {
        let arrival = Interval { answered: call.during.sent, ..call.during };
        if let (Request::Renew { id }, Err(RequestError::Refused(Error::LeaseNotFound))) =
            (call.request, call.answer)
            && let Some((promised, ttl)) = self.history.promise(*id, arrival)
        {
            let expected = format!(
                "the renew that arrived at {arrival} to be in time, as lease {id} lasts {ttl} from {}",
                moment(promised.sent)
            );
            return Err(Violation::new(TIMELY_RENEW, expected, call));
        }
        Ok(())
    }

    /// A lease exists only if it was granted, and ends once nothing has extended it for its TTL.
    fn check_exists(
        &mut self,
        id: LeaseId,
        call: Call<'_>,
        exchange: &Exchange<Leases>,
    ) -> Result<(), Violation> {
        self.shown.insert(id, call.during);
        let ttls = Vec::from_iter(self.grants_of(id).map(|grant| grant.ttl));
        let Some(&ttl) = ttls.iter().max() else {
            let expected = format!("no lease {id}, which no request has granted");
            return Err(Violation::new(KNOWN_CAUSE, expected, call));
        };
        // A grant in the same turn may have its response still to come.
        let granted =
            self.grants_of(id).map(|grant| grant.during.answered).max().unwrap_or_default();
        let renewed = self.renewed_at.get(&id).copied().unwrap_or_default();
        let since = granted.max(renewed);
        let end = exchange.latest_end(since, ttl);
        if exchange.outlasts(since, ttl) {
            let expected =
                format!("lease {id}, whose TTL is {ttl}, to have ended at {}", moment(end));
            return Err(Violation::new(TIMELY_END, expected, call));
        }
        untruth(&self.history, call, id, &ttls, end)
            .map_or(Ok(()), |expected| Err(Violation::new(TRUE_VALUES, expected, call)))
    }

    /// A lease that a response has shown lasts its TTL, even if its grant had no response.
    fn check_missing(&mut self, id: LeaseId, call: Call<'_>) -> Result<(), Violation> {
        let ends =
            self.grants_of(id).map(|grant| grant.during.sent.saturating_add(grant.ttl.into()));
        let earliest = ends.min().unwrap_or_default();
        if let Some(&shown) = self.shown.get(&id)
            && shown.precedes(call.during)
            && call.during.answered < earliest
            && !self.history.may_be_revoked_after(id, shown)
        {
            let expected = format!(
                "lease {id}, which was there at {shown}, to last until {}",
                moment(earliest)
            );
            return Err(Violation::new(LASTING_LEASE, expected, call));
        }
        self.ended.push((id, call.during));
        Ok(())
    }

    /// The grants that may have created a lease. One whose generated ID is unknown may have created any.
    fn grants_of(&self, id: LeaseId) -> impl Iterator<Item = &Grant> {
        self.grants.values().filter(move |grant| grant.id.is_none_or(|it| it == id))
    }
}
