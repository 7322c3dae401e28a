//! The clients of a client group. Each grants one lease, attaches items, and renews until its stop
//! time.
//!
//! A client is sans-IO: it returns its next request and when to send it, and the world passes it
//! the response.

use std::time::Duration;

use lessor::{Error, Instant, Item, LeaseId, MemberId, Request, RequestError, Response, Ttl};
use rand_chacha::rand_core::Rng;

use super::etcd_client::{EtcdClient, Servers};
use super::rotation::Rotation;
use crate::model::clock::Clock;
use crate::scenario::{Herd, Policy};

/// One client of a client group.
#[derive(Clone, Debug)]
pub(crate) struct Lessee {
    lease: LeaseId,
    ttl: Ttl,
    items: Vec<Item>,
    renew_every: Option<Duration>,
    keep_alive: bool,
    clock: Clock,
    rate_ppm: i32,
    until: Option<Duration>,
    timeout: Duration,
    /// The number of consecutive timeouts.
    timeouts: u32,
    action: Action,
    target: Whom,
    rotation: Rotation,
    policy: Policy,
    /// When the client sent its last write that has committed.
    written: Duration,
    /// When the next renew was due, after the last success.
    renew_at: Duration,
    /// The TTL that the grant has returned.
    granted: Ttl,
    etcd: Option<Box<EtcdClient>>,
}

/// The target of a client's next request: initially the leader, then as responses indicate.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Whom {
    /// The leader.
    Leader,
    /// This member, which responded as primary or was named in a redirect.
    Member(MemberId),
    /// The next reachable member after this one, at which the last attempt failed.
    After(MemberId),
}

/// A client's next action.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Action {
    Grant,
    Attach,
    /// Attach the items again, before a renew.
    Write,
    Renew,
    /// Leave the renews to etcd's client.
    Stream {
        pings: bool,
    },
    /// Start a keep-alive guard, and wait for its first renew.
    StartGuard,
    /// Wait for the guard to report a loss.
    AwaitLoss,
    Idle,
}

/// The outcome of a response, and when the client acts next.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Next {
    /// A short label for the trace.
    pub label: &'static str,
    /// The time of the next action, if any.
    pub at: Option<Duration>,
}

impl Lessee {
    /// The clients of a group, each with its start time. Their clocks drift by `rate_ppm`, unless
    /// the group sets its own drift. Each clock has a different epoch.
    pub(crate) fn herd(herd: &Herd, rate_ppm: i32) -> impl Iterator<Item = (Duration, Self)> {
        let rate_ppm = herd.drift_ppm.unwrap_or(rate_ppm);
        (0..herd.leases).map(move |number| {
            let id = herd.first_lease.get() + i64::from(number);
            let lease = LeaseId::new(id).expect("a scenario has no lease 0");
            let items = (0..herd.items).map(|n| format!("{}/{id}/{n}", herd.name).as_str().into());
            let at = herd.start + herd.over * number / herd.leases;
            let client = Self {
                lease,
                ttl: herd.ttl,
                items: items.collect(),
                renew_every: herd.renew_every,
                keep_alive: herd.keep_alive,
                clock: Clock::new(EPOCH * (number + 1), rate_ppm),
                rate_ppm,
                until: herd.until,
                timeout: herd.timeout(),
                timeouts: 0,
                action: Action::Grant,
                target: Whom::Leader,
                rotation: Rotation::default(),
                policy: Policy::Plain,
                written: at,
                renew_at: at,
                granted: herd.ttl,
                etcd: None,
            };
            (at, client)
        })
    }

    pub(crate) fn with_policy(self, policy: Policy) -> Self {
        Self { policy, ..self }
    }

    /// Returns etcd's client while that keeps the lease, and starts it if it is due.
    pub(crate) fn start_etcd(
        &mut self,
        now: Duration,
        servers: Servers,
        random: &mut dyn Rng,
    ) -> Option<&mut EtcdClient> {
        let Action::Stream { pings } = self.action else { return None };
        Some(
            self.etcd.get_or_insert_with(|| Box::new(EtcdClient::new(now, pings, servers, random))),
        )
    }

    pub(crate) fn is_streaming(&self) -> bool {
        matches!(self.action, Action::Stream { .. })
    }

    /// Handles the exit of a member's process, which closes its connections.
    pub(crate) fn handle_exit(&mut self, now: Duration, member: MemberId) {
        self.etcd.iter_mut().for_each(|etcd| etcd.handle_exit(now, member));
    }

    /// Replaces the guard by plain renews at its pace, for a host without a handle.
    pub(crate) fn forgo_guard(&mut self) {
        self.keep_alive = false;
        self.renew_every = Some(self.granted.as_duration() / 3);
        self.action = Action::Renew;
    }

    /// Since when a renew is due, unless the client has ended. `guard` is the deadline of its guard, if it has one.
    pub(crate) fn renew_due(&self, now: Duration, guard: Option<Instant>) -> Option<Duration> {
        let early = self.granted.as_duration() * 2 / 3;
        let of_guard =
            guard.and_then(|end| self.clock.reaches(now, end)).map(|end| end.saturating_sub(early));
        let due =
            of_guard.or(self.etcd.as_ref().map(|etcd| etcd.renew_at())).unwrap_or(self.renew_at);
        (self.action != Action::Idle && !self.has_vanished(now)).then_some(due)
    }

    pub(crate) fn give_up(&mut self) {
        self.action = Action::Idle;
    }

    /// When the TTL begins for this client, if the grant or renew that it has `sent` succeeds. etcd's client keeps a
    /// deadline of its own.
    pub(crate) fn guarantee_start(&self, sent: Duration) -> Option<Duration> {
        let has_written = self.policy == Policy::Writes && self.action == Action::Renew;
        self.etcd.is_none().then_some(if has_written { self.written } else { sent })
    }

    /// The request to send now; `None` if there is none, or the client has stopped.
    #[must_use]
    pub(crate) fn ask(&self, now: Duration) -> Option<Request> {
        if self.has_vanished(now) {
            return None;
        }
        let id = self.lease;
        match self.action {
            Action::Grant => Some(Request::Grant { id: Some(id), ttl: self.ttl }),
            Action::Attach | Action::Write => {
                Some(Request::Attach { id, items: self.items.clone() })
            }
            Action::Renew | Action::StartGuard | Action::Stream { .. } => {
                Some(Request::Renew { id })
            }
            Action::AwaitLoss | Action::Idle => None,
        }
    }

    /// Whether the client has stopped, dropping its guard.
    #[must_use]
    pub(crate) fn has_vanished(&self, now: Duration) -> bool {
        self.until.is_some_and(|until| until <= now)
    }

    pub(crate) fn renews(&self) -> bool {
        self.keep_alive || self.renew_every.is_some() || matches!(self.policy, Policy::Etcd { .. })
    }

    /// Whether the client calls the members over the network, with a timeout for each call.
    pub(crate) fn is_loop(&self) -> bool {
        !self.keep_alive && self.etcd.is_none()
    }

    /// Whether the next request is a guard's first renew.
    #[must_use]
    pub(crate) fn wants_guard(&self) -> bool {
        self.action == Action::StartGuard
    }

    /// The client's clock, which its guard uses.
    #[must_use]
    pub(crate) fn clock(&self) -> Clock {
        self.clock
    }

    /// The drift of the client's clock, in parts per million.
    #[must_use]
    pub(crate) fn rate_ppm(&self) -> i32 {
        self.rate_ppm
    }

    /// The client's lease.
    #[must_use]
    pub(crate) fn lease(&self) -> LeaseId {
        self.lease
    }

    /// Handles the success of the guard's first renew at `member`.
    pub(crate) fn kept(&mut self, member: MemberId) -> Next {
        self.timeouts = 0;
        self.target = Whom::Member(member);
        self.rotation = Rotation::default();
        self.action = Action::AwaitLoss;
        Next { label: "kept", at: self.until }
    }

    /// Handles the guard's report that the lease is lost.
    pub(crate) fn lost(&mut self, now: Duration, member: MemberId, error: RequestError) -> Next {
        self.action = Action::StartGuard;
        self.answered(now, now, Some((member, &Err(error))))
    }

    /// The target of the next request.
    #[must_use]
    pub(crate) fn whom(&self) -> Whom {
        self.target
    }

    /// The current response timeout.
    #[must_use]
    pub(crate) fn timeout(&self) -> Duration {
        let of_server = self.etcd.as_ref().map(|etcd| etcd.servers().request_timeout());
        of_server.unwrap_or(growing(self.timeout, self.timeouts))
    }

    /// Handles a timeout at `member`. The client retries at another member immediately.
    pub(crate) fn gave_up(&mut self, now: Duration, member: MemberId) -> Next {
        self.target = self.rotation.handle_failure(member, None);
        self.timeouts += 1;
        Next { label: "timed out", at: Some(now) }
    }

    /// Handles the response to the request sent at `sent`; `None` if no member was reachable.
    pub(crate) fn answered(
        &mut self,
        now: Duration,
        sent: Duration,
        answer: Option<(MemberId, &Result<Response, RequestError>)>,
    ) -> Next {
        if let Some((etcd, (member, response))) = self.etcd.as_mut().zip(answer) {
            let is_read =
                self.action != Action::Idle && etcd.handle_response(now, sent, member, response);
            let label = match response {
                _ if !is_read => "too late",
                Ok(_) => "renewed",
                Err(RequestError::Refused(_)) => "lost",
                Err(_) => "not served",
            };
            return Next { label, at: is_read.then_some(now) };
        }
        if let Some((_, Ok(Response::Granted { ttl, .. }))) = answer {
            self.granted = *ttl;
        }
        let again = Some(now + PAUSE);
        if answer.is_some_and(|(_, answer)| matches!(answer, Ok(_) | Err(RequestError::Refused(_))))
        {
            self.timeouts = 0;
        }
        self.target = answer
            .map_or(Whom::Leader, |(member, answer)| self.rotation.handle_response(member, answer));
        let (label, at) = match (self.action, answer.map(|(_, answer)| answer)) {
            (Action::Grant, Some(Ok(_) | Err(RequestError::Refused(Error::LeaseExists)))) => {
                if self.items.is_empty() {
                    ("granted", self.plan_renew(sent))
                } else {
                    self.action = Action::Attach;
                    ("granted", Some(now))
                }
            }
            (Action::Attach, Some(Ok(_))) => ("attached", self.plan_renew(sent)),
            (Action::Write, Some(Ok(_))) => {
                self.written = sent;
                self.action = Action::Renew;
                ("written", Some(now))
            }
            (Action::Renew, Some(Ok(_))) => ("renewed", self.plan_renew(sent)),
            (_, Some(Err(RequestError::Refused(_)))) => {
                self.action = Action::Idle;
                ("lost", None)
            }
            (_, Some(Err(RequestError::NotPrimary { .. }))) => ("not primary", again),
            (_, Some(Err(_))) => ("outcome unknown", again),
            (_, None) => ("no member reachable", again),
            (Action::StartGuard, Some(Ok(_))) => unreachable!("a guard is no answer"),
            (Action::AwaitLoss | Action::Stream { .. } | Action::Idle, Some(Ok(_))) => {
                ("done", None)
            }
        };
        Next { label, at }
    }

    fn plan_renew(&mut self, sent: Duration) -> Option<Duration> {
        self.action = match self.policy {
            Policy::Etcd { pings } => Action::Stream { pings },
            _ if self.keep_alive => Action::StartGuard,
            _ if self.renew_every.is_none() => Action::Idle,
            Policy::Writes => Action::Write,
            Policy::Plain => Action::Renew,
        };
        let pause = self.renew_every.filter(|_| !self.keep_alive).unwrap_or_default();
        self.renew_at = sent + pause;
        (self.action != Action::Idle).then_some(self.renew_at)
    }
}

impl Whom {
    /// The next target after this response from `member`.
    #[must_use]
    pub(crate) fn told(member: MemberId, answer: &Result<Response, RequestError>) -> Self {
        match answer {
            Ok(_) | Err(RequestError::Refused(_)) => Self::Member(member),
            Err(RequestError::NotPrimary { leader: Some(leader) }) if *leader != member => {
                Self::Member(*leader)
            }
            Err(_) => Self::After(member),
        }
    }
}

/// The response timeout after `timeouts` consecutive timeouts. After a few it doubles each time, up
/// to 64-fold, since the request may be slow at every member.
#[must_use]
pub(crate) fn growing(timeout: Duration, timeouts: u32) -> Duration {
    timeout * (1 << timeouts.saturating_sub(3).min(6))
}

/// The delay before a client retries a failed request.
pub(crate) const PAUSE: Duration = Duration::from_millis(500);

/// The offset between the clocks of consecutive clients.
const EPOCH: Duration = Duration::from_secs(7 * 3_600);

#[cfg(test)]
mod tests {
    use super::*;

    const A: MemberId = MemberId(1);
    const B: MemberId = MemberId(2);

    fn client() -> Lessee {
        let herd = Herd {
            name: "node".to_owned(),
            leases: 1,
            first_lease: LeaseId::new(7).expect("it is not 0"),
            ttl: Ttl::from_secs(12),
            start: Duration::ZERO,
            over: Duration::ZERO,
            renew_every: Some(Duration::from_secs(4)),
            until: None,
            items: 0,
            timeout: None,
            keep_alive: false,
            drift_ppm: None,
            policy: crate::scenario::Policy::Plain,
            has_one_endpoint: false,
        };
        Lessee::herd(&herd, 0).next().expect("it has one").1
    }

    #[test]
    fn client_follows_primary() {
        let mut client = client();
        assert_eq!(client.whom(), Whom::Leader);
        let now = Duration::from_secs(1);
        let id = LeaseId::new(7).expect("it is not 0");
        let ttl = Ttl::from_secs(12);
        let index = lessor::LogIndex(1);
        let granted = Ok(Response::Granted { id, ttl, index });
        let next = client.answered(now, now, Some((A, &granted)));
        assert_eq!((client.whom(), next.at), (Whom::Member(A), Some(now + 4 * now)));
        let next = client.gave_up(now, A);
        assert_eq!((client.whom(), next.at), (Whom::After(A), Some(now)));
        let elsewhere = Err(RequestError::NotPrimary { leader: Some(A) });
        client.answered(now, now, Some((B, &elsewhere)));
        assert_eq!(client.whom(), Whom::Member(A));
        // The redirect was stale, so the client goes on from the member that gave it.
        client.answered(now, now, Some((A, &elsewhere)));
        assert_eq!(client.whom(), Whom::After(B));
    }

    #[test]
    fn timeout_backs_off_and_resets() {
        let mut client = client();
        let now = Duration::from_secs(1);
        let waits = [4, 4, 4, 4, 8, 16].map(Duration::from_secs);
        for timeout in waits {
            assert_eq!(client.timeout(), timeout);
            client.gave_up(now, A);
        }
        let renewed = Ok(Response::Renewed { ttl: Ttl::from_secs(12) });
        client.answered(now, now, Some((A, &renewed)));
        assert_eq!(client.timeout(), Duration::from_secs(4));
    }

    #[test]
    fn default_timeout_follows_ttl() {
        let mut herd = Herd {
            name: String::new(),
            leases: 1,
            first_lease: LeaseId::new(1).expect("it is not 0"),
            ttl: Ttl::from_secs(12),
            start: Duration::ZERO,
            over: Duration::ZERO,
            renew_every: None,
            until: None,
            items: 0,
            timeout: None,
            keep_alive: false,
            drift_ppm: None,
            policy: crate::scenario::Policy::Plain,
            has_one_endpoint: false,
        };
        for (ttl, timeout) in [(1, 1), (12, 4), (60, 5)] {
            herd.ttl = Ttl::from_secs(ttl);
            assert_eq!(herd.timeout(), Duration::from_secs(timeout), "{ttl}");
        }
    }
}
