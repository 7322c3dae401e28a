//! Checks each response: by the history's rules, and by what a host without replication promises beyond them.

use std::collections::BTreeMap;
use std::time::Duration;

use lessor::{Config, Error, LeaseId, Request, RequestError, Response};
use lessor_spec::words::millis;

use crate::failure::{Property, Violation};
use crate::history::{Call, Evidence, History, Interval, RULES, moment};

const LASTING_LEASE: Property = (RULES[0].id, RULES[0].title);
const TIMELY_RENEW: Property = ("H1", "timely renew");
const TIMELY_END: Property = ("H2", "timely end");
const KNOWN_CAUSE: Property = ("H3", "known cause");

/// How late a lease may end, as with a host that looks at its timer once a second.
pub(crate) const GRACE: Duration = Duration::from_millis(1_100);
const EVER: Interval = Interval { sent: Duration::ZERO, answered: Duration::ZERO };

pub(crate) struct Judge {
    config: Config,
    pub(crate) history: History,
    is_durable: bool,
    /// The grants that were not refused, and whose leases no response has shown to have ended, by call.
    grants: BTreeMap<u64, Grant>,
    /// When each lease was last shown, unless it has been shown to have ended since.
    shown: BTreeMap<LeaseId, Interval>,
    /// The leases that responses have shown to be missing since the last [`settle`](Self::settle).
    ended: Vec<(LeaseId, Interval)>,
    /// When each lease was last renewed.
    renewed_at: BTreeMap<LeaseId, Duration>,
    /// When a process last became the primary, which extends every lease.
    pub(crate) promoted_at: Duration,
    /// When the host was last denied a turn.
    pub(crate) stalled_until: Duration,
}

struct Grant {
    /// `None` until a response names a generated ID.
    id: Option<LeaseId>,
    ttl: Duration,
    /// When it can have taken effect.
    during: Interval,
}

impl Judge {
    pub(crate) fn new(config: Config, is_durable: bool) -> Self {
        let mut history = History::default();
        if !is_durable {
            history.set_volatile();
        }
        Self {
            config,
            history,
            is_durable,
            grants: BTreeMap::new(),
            shown: BTreeMap::new(),
            ended: Vec::new(),
            renewed_at: BTreeMap::new(),
            promoted_at: Duration::ZERO,
            stalled_until: Duration::ZERO,
        }
    }

    pub(crate) fn handle_request(&mut self, now: Duration, number: u64, request: &Request) {
        self.history.handle_request(now, number, request);
        if let Request::Grant { ttl, .. } | Request::GrantOnce { ttl, .. } = *request {
            let ttl = ttl.max(self.config.min_ttl).into();
            let during = Interval { sent: now, answered: Duration::MAX };
            self.grants.insert(number, Grant { id: request.lease(), ttl, during });
        }
    }

    /// Notes that a call has no definite response, and can no longer take effect.
    pub(crate) fn handle_abandoned(&mut self, now: Duration, number: u64) {
        self.history.handle_abandoned(now, number);
        self.grants.entry(number).and_modify(|grant| grant.during.answered = now);
    }

    /// Notes that a process has ended, or that its state is another's now.
    pub(crate) fn handle_exit(&mut self) {
        self.history.handle_exit();
        if !self.is_durable {
            self.shown.clear();
        }
    }

    pub(crate) fn handle_response(&mut self, number: u64, call: Call<'_>) -> Result<(), Violation> {
        self.record(number, call);
        if self.history.handle_response(number, call).is_none() {
            return Ok(());
        }
        for rule in &RULES {
            if let Some(Err(broken)) = (rule.check)(&self.history, call, &[self.config.min_ttl]) {
                return Err(Violation::new((rule.id, rule.title), broken.expected, call));
            }
        }
        self.check_timely_renew(call)?;
        for evidence in call.evidence() {
            match evidence {
                Evidence::Exists(id) => self.check_exists(id, call)?,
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
    pub(crate) fn settle(&mut self) {
        for (id, missing) in std::mem::take(&mut self.ended) {
            self.grants.retain(|_, grant| grant.id != Some(id) || !grant.during.precedes(missing));
            if self.shown.get(&id).is_some_and(|shown| !missing.precedes(*shown)) {
                self.shown.remove(&id);
            }
        }
    }

    /// The time by which every lease has ended, unless a request or a promotion extends it.
    pub(crate) fn last_end(&self, now: Duration) -> Duration {
        let longest = self.grants.values().map(|grant| grant.ttl).max().unwrap_or_default();
        now.saturating_add(longest).saturating_add(self.config.extend + GRACE)
    }

    fn record(&mut self, number: u64, call: Call<'_>) {
        let now = call.during.answered;
        match (call.answer, self.grants.get_mut(&number)) {
            (Ok(Response::Granted { id, .. }), Some(grant)) => {
                grant.id = Some(*id);
                grant.during = call.during;
            }
            (Ok(Response::Renewed { .. }), _) => {
                self.renewed_at.extend(call.request.lease().zip(Some(now)));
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
    fn check_exists(&mut self, id: LeaseId, call: Call<'_>) -> Result<(), Violation> {
        self.shown.insert(id, call.during);
        let Some(ttl) = self.grants_of(id).map(|grant| grant.ttl).max() else {
            let expected = format!("no lease {id}, which no request has granted");
            return Err(Violation::new(KNOWN_CAUSE, expected, call));
        };
        // A grant in the same turn may have its response still to come.
        let granted =
            self.grants_of(id).map(|grant| grant.during.answered).max().unwrap_or_default();
        let renewed = self.renewed_at.get(&id).copied().unwrap_or_default();
        let since = granted.max(renewed).max(self.promoted_at.saturating_add(self.config.extend));
        let end = since.saturating_add(ttl).max(self.stalled_until);
        if call.during.sent < end.saturating_add(GRACE) {
            return Ok(());
        }
        let ttl = millis(ttl.as_millis());
        let expected = format!("lease {id}, whose TTL is {ttl}, to have ended at {}", moment(end));
        Err(Violation::new(TIMELY_END, expected, call))
    }

    /// A lease that a response has shown lasts its TTL, even if its grant had no response.
    fn check_missing(&mut self, id: LeaseId, call: Call<'_>) -> Result<(), Violation> {
        let ends = self.grants_of(id).map(|grant| grant.during.sent.saturating_add(grant.ttl));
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
