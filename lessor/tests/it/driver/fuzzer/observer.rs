//! The driver's observer. It feeds the flight recorder, and notes what the other rules need to know of the member.

use std::collections::{BTreeMap, BTreeSet};
use std::task::Waker;

use lessor::driver::Observer;
use lessor::{
    Command, Config, Instant, LeaseId, LogIndex, Member, MemberInput, Output, Request, Response,
    Term, Ticket,
};
use lessor_spec::words;

use super::recording::Recording;
use super::subscribers::Subscriber;
use super::world::{Shared, World, expect_eq};

pub(super) struct FuzzObserver(pub(super) Shared);

#[derive(Default)]
pub(super) struct ObserverState {
    pub(super) applied: LogIndex,
    pub(super) is_primary: bool,
    term: Option<Term>,
    /// How often the role has changed before a stop, and when it did last.
    pub(super) role_changes: u64,
    pub(super) role_since: Instant,
    timeout: Option<Instant>,
    is_applying: bool,
    is_installing: bool,
    /// The index of the last snapshot.
    pub(super) installed: LogIndex,
    /// The requests in the member.
    pub(super) requests: BTreeMap<Ticket, Request>,
    pub(super) waiting_renews: BTreeSet<Ticket>,
    /// When the last renew of each lease was requested.
    pub(super) last_renews: BTreeMap<LeaseId, Instant>,
    /// The leases that have expired while this member led.
    pub(super) expired: Vec<LeaseId>,
    pub(super) is_holding: bool,
    pub(super) subscribers: Vec<Subscriber>,
    pub(super) recording: Option<Recording>,
    /// The expected value of each counter, and the number of samples in each histogram.
    pub(super) counts: BTreeMap<&'static str, usize>,
}

impl ObserverState {
    pub(super) fn add(&mut self, metric: &'static str, count: usize) {
        *self.counts.entry(metric).or_default() += count;
    }

    /// Whether a request is left that a stop waits for.
    pub(super) fn has_requests(&self) -> bool {
        self.requests.len() > self.waiting_renews.len()
    }

    /// The requests that count towards `Config::queue`.
    pub(super) fn queued(&self) -> usize {
        self.requests.values().filter(|it| !matches!(it, Request::Renew { .. })).count()
    }

    /// A promotion or demotion that an election has overtaken keeps its place in the queue until it times out.
    pub(super) fn is_changing_role(&self) -> bool {
        self.requests.values().any(|it| matches!(it, Request::Promote | Request::Demote))
    }

    fn remove(&mut self, ticket: Ticket) {
        self.requests.remove(&ticket);
        self.waiting_renews.remove(&ticket);
    }
}

/// The rules for an idle driver.
pub(super) fn check(world: &World) {
    let observer = &world.engine.observer;
    let now = world.now();
    let due = observer.timeout.unwrap_or(Instant::MAX);
    assert!(due > now, "expected the member's timeout at {due}, but got none until {now}");
    assert!(!observer.is_applying, "expected the driver to apply the entries left, but it is idle");
    if world.jobs == 0 {
        expect_eq(
            "the index in the store of an idle driver",
            &observer.applied,
            &world.store.applied,
        );
    }
}

impl Observer for FuzzObserver {
    fn opened(&mut self, now: Instant, config: &Config, member: &Member) {
        let world = &mut *self.0.lock();
        let salt = world.config.id_salt.or(Some(world.store.salt));
        expect_eq("the member's salt", &salt, &config.id_salt);
        world.engine.observer.applied = member.applied();
        world.engine.observer.role_since = now;
        if world.one_in(3) {
            world.engine.observer.recording = Some(Recording::start(world, config, member));
        }
    }

    fn before(&mut self, now: Instant, input: &MemberInput) {
        let world = &mut *self.0.lock();
        let limit = world.config.queue.get() as usize;
        assert!(
            world.now() == now || matches!(input, MemberInput::Request { .. }),
            "expected an input at the current time {}, but got one at {now}",
            world.now()
        );
        let observer = &mut world.engine.observer;
        observer.recording.iter_mut().for_each(|it| it.before(now, input));
        observer.is_installing = matches!(input, MemberInput::Installed(_));
        if let MemberInput::Request { ticket, request } = input {
            let old = observer.requests.insert(*ticket, request.clone());
            assert!(old.is_none(), "expected a new ticket, but got {ticket} again");
            if let Request::Renew { id } = request {
                observer.last_renews.insert(*id, now);
            }
            let queued = observer.queued();
            assert!(
                queued <= limit,
                "expected at most {limit} requests in the engine (`Config::queue`), but got {queued}"
            );
        } else if let MemberInput::Forget(ticket) = input {
            observer.remove(*ticket);
        } else if let MemberInput::HoldExpired(hold) = input {
            observer.is_holding = *hold;
        } else if let MemberInput::Persisted(_) = input {
            observer.add("lessor_backend_commit_duration_seconds", 1);
        }
    }

    fn after(&mut self, now: Instant, member: &Member) {
        let world = &mut *self.0.lock();
        let observer = &mut world.engine.observer;
        observer.recording.iter_mut().for_each(|it| it.after(now, member));
        for state in world.history.between(observer.applied, member.applied()) {
            let command = state.command().filter(|_| state.result.is_ok());
            if observer.is_installing {
                observer.installed = member.applied();
            } else if let Some(Command::Grant { .. }) = command {
                observer.add("lessor_lease_granted_total", 1);
                observer.add("lessor_lease_ttl_seconds", 1);
            } else if let Some(Command::Revoke { .. }) = command {
                observer.add("lessor_lease_revoked_total", 1);
            }
        }
        let is_same_role =
            observer.is_primary == member.is_primary() && observer.term == member.term();
        if !is_same_role && !member.is_stopped() {
            observer.role_changes += 1;
            observer.role_since = now;
            observer.is_primary = member.is_primary();
            observer.term = member.term();
        }
        observer.applied = member.applied();
        observer.timeout = member.poll_timeout();
        observer.is_applying = member.is_applying();
    }

    fn output(&mut self, output: &Output) {
        let world = &mut *self.0.lock();
        let observer = &mut world.engine.observer;
        observer.recording.iter_mut().for_each(|it| it.output(output));
        if let Output::Answer { ticket, answer } = output {
            observer.remove(*ticket);
            let is_renewed = matches!(answer, Ok(Response::Renewed { .. }));
            observer.add("lessor_lease_renewed_total", is_renewed.into());
        } else if let Output::Waits(ticket) = output {
            observer.waiting_renews.insert(*ticket);
        } else if let Output::Expired(batch) = output {
            let missed =
                observer.subscribers.iter_mut().map(|it| usize::from(it.publish(batch))).sum();
            observer.add("lessor_expired_batches_missed_total", missed);
            observer.add("lessor_lease_expired_total", batch.leases.len());
            if observer.term == Some(world.log.term) {
                observer.expired.extend(&batch.leases);
            }
            world.say(format_args!("  {}", words::output(output)));
        }
    }

    fn idle(&mut self) {
        self.0.lock().engine.observer.recording.iter_mut().for_each(Observer::idle);
    }

    fn waits(&mut self, waker: &Waker) {
        self.0.lock().engine.observer.recording.iter_mut().for_each(|it| it.waits(waker));
    }
}
