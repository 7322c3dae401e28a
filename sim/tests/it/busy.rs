//! A fault that keeps the host busy with slow commits, and the two promises that it must keep meanwhile.
//!
//! The simulator does not demand these of every host, because a replicated one may lose time to an election.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use lessor::{Error, LeaseId, Request, RequestError, Response, Ttl};
use lessor_sim::fault::{Context, Injector, Rng};
use lessor_sim::judge::{Check, Checker, Event, Kind, PropertyDef};
use lessor_sim::scenario::{Fault, Script, Span};

const TTL: Duration = Duration::from_secs(1);
const INTERVAL: Duration = Duration::from_millis(100);
/// How long a pair of leases is used. Other faults are frequent, and each voids the promises for the current pair.
const ROUND: Duration = Duration::from_millis(2_500);
/// The allowance for latency and clock drift.
const MARGIN: Duration = Duration::from_millis(250);
/// No other client uses these IDs.
const LEASES: Range<i64> = 1 << 40..1 << 41;

/// Grants two leases, slows the disk, and then keeps writing. It renews one lease, and only looks up the other.
#[derive(serde::Serialize, serde::Deserialize)]
pub(crate) struct Busy {
    commit: Span,
    #[serde(skip)]
    leases: Option<(Duration, [LeaseId; 2])>,
}

impl Injector for Busy {
    fn generate(rng: &mut Rng, _: &Script) -> Option<Self> {
        let commit = if rng.chance(50) { 2 * INTERVAL } else { TTL + MARGIN };
        Some(Self { commit: Span(commit), leases: None })
    }

    fn on_wake(&mut self, context: &mut Context) {
        if let Some((granted_at, [renewed, forgotten])) = self.leases
            && context.now() < granted_at + ROUND
        {
            let span = Some(Span(INTERVAL));
            context.inject(Fault::SlowDisk { member: context.member(), by: self.commit, span });
            context.request(Request::Renew { id: renewed });
            context.request(Request::Claim {
                id: renewed,
                items: vec![format!("busy/{renewed}").into()],
            });
            context.request(Request::Lookup { id: forgotten });
        } else {
            let first = LEASES.start
                + 2 * i64::try_from(context.now().as_millis()).expect("a run is short");
            let leases = [first, first + 1].map(|id| LeaseId::new(id).expect("it is not 0"));
            for id in leases {
                context.request(Request::Grant { id: Some(id), ttl: Ttl::from(TTL) });
            }
            self.leases = Some((context.now(), leases));
        }
        context.wake_after(INTERVAL);
    }
}

/// Checks the leases of [`Busy`], as long as nothing but the disk is slow.
pub(crate) struct Punctuality {
    leases: BTreeMap<LeaseId, Lease>,
    /// Until this time, another fault may delay a request or change a deadline.
    disturbed_until: Duration,
    /// The leases that other clients have asked to revoke.
    revoked: BTreeSet<LeaseId>,
    /// After this many more grants, the rate limit of expiry may delay a lease.
    spare_grants: u32,
}

struct Lease {
    /// When the grant was acknowledged. A call that was sent earlier may have been ordered before the grant.
    known_since: Duration,
    /// When the last successful grant or renew was sent.
    promised_at: Duration,
    /// The time by which the lease has expired, unless it is renewed.
    expired_at: Duration,
    /// When the host first responded to a lookup that was sent after `expired_at`. By then the host has had a turn to
    /// revoke the lease.
    overdue_at: Option<Duration>,
}

impl Checker for Punctuality {
    const PROPERTY: PropertyDef = PropertyDef::safety("B1", "punctuality");

    fn on_event(&mut self, event: &Event<'_>) -> Check {
        #[expect(clippy::wildcard_enum_match_arm, reason = "other events disturb nothing")]
        let disturbance = match &event.kind {
            Kind::Asked { request: Request::Revoke { id }, .. } => {
                self.revoked.insert(*id);
                return Check::skip();
            }
            Kind::Asked { request: Request::Grant { .. } | Request::GrantOnce { .. }, .. } => {
                self.spare_grants = self.spare_grants.saturating_sub(1);
                return Check::skip();
            }
            Kind::Answered { request, sent, answer, .. }
                if !matches!(request, Request::Promote | Request::Demote) =>
            {
                return self.check(event.now, *sent, request, answer);
            }
            Kind::Fault { fault: Fault::SlowDisk { .. }, .. } => return Check::skip(),
            Kind::Fault { fault, .. } => fault.span().map_or(Duration::ZERO, |span| span.0),
            Kind::ClockUnsteady { .. } => Duration::MAX,
            Kind::Answered { .. } | Kind::Down { .. } => Duration::ZERO,
            _ => return Check::skip(),
        };
        self.disturbed_until = self.disturbed_until.max(event.now.saturating_add(disturbance));
        self.leases.clear();
        Check::skip()
    }
}

impl Punctuality {
    pub(crate) fn new(scenario: &Script) -> Self {
        Self {
            leases: BTreeMap::new(),
            disturbed_until: Duration::ZERO,
            revoked: BTreeSet::new(),
            spare_grants: scenario.config().slowest().revoke_rate.get() / 2,
        }
    }

    fn check(
        &mut self,
        now: Duration,
        sent: Duration,
        request: &Request,
        answer: &Result<Response, RequestError>,
    ) -> Check {
        let is_checked = |id: &LeaseId| LEASES.contains(&id.get()) && !self.revoked.contains(id);
        let Some(id) = request.lease().filter(|id| is_checked(id) && sent > self.disturbed_until)
        else {
            return Check::skip();
        };
        match (request, answer, self.leases.get_mut(&id)) {
            (_, Ok(Response::Granted { ttl, .. } | Response::Renewed { ttl }), known) => {
                let renewed = known.filter(|_| matches!(request, Request::Renew { .. }));
                let lease = Lease {
                    known_since: renewed.map_or(now, |lease| lease.known_since),
                    promised_at: sent,
                    expired_at: now + ttl.as_duration() + MARGIN,
                    overdue_at: None,
                };
                self.leases.insert(id, lease);
                Check::pass()
            }
            (
                Request::Renew { .. },
                Err(RequestError::Refused(Error::LeaseNotFound)),
                Some(lease),
            ) if (lease.known_since..lease.promised_at + TTL - MARGIN).contains(&sent) => {
                Check::fail(
                    format!("the renew of lease {id} at {sent:.1?} to be in time"),
                    "that it is not found",
                )
                .with_lease(id)
            }
            (Request::Lookup { .. }, Ok(Response::Lookup(Some(_))), Some(lease))
                if sent > lease.expired_at && self.spare_grants > 0 =>
            {
                if sent <= *lease.overdue_at.get_or_insert(now) {
                    return Check::pass();
                }
                Check::fail(
                    format!("lease {id} to have ended by {:.1?}", lease.expired_at),
                    "that it exists",
                )
                .with_lease(id)
            }
            // The outcome is unknown, so the lease may still be renewed.
            (_, Err(RequestError::Unknown), _) => {
                self.leases.remove(&id);
                Check::skip()
            }
            _ => Check::skip(),
        }
    }
}
