//! Canaries on synthetic histories. Each violation is paired with the histories that excuse it.

use std::time::Duration;

use lessor::{Error, Instant, LogIndex, Request, RequestError, RequestId, Response, Ttl};

use super::{LastingLease, LastingRevoke, SingleHolder, TokenOrder, ValidGrant};
use crate::judge::history::{self, History};
use crate::judge::invariant::harness::{fails, lease, renew, renewed};
use crate::judge::{Asker, Checker, Event, Kind};
use crate::scenario::{Clocks, Configs, Script};

type Answer = Result<Response, RequestError>;

const NOT_FOUND: Answer = Err(RequestError::Refused(Error::LeaseNotFound));
const UNKNOWN: Answer = Err(RequestError::Unknown);
const DENIED: Answer = Err(RequestError::NotPrimary { leader: None });

/// Clients whose calls take a millisecond, and one checker.
struct Run<C> {
    checker: C,
    history: History,
    now: Duration,
    calls: u64,
}

struct InFlight(u64, Duration, Request);

impl<C: Checker> Run<C> {
    fn new(checker: C) -> Self {
        Self { checker, history: History::default(), now: Duration::ZERO, calls: 0 }
    }

    /// Starts with lease 7 of 10 s, and lease 8 of a minute.
    fn with_leases(checker: C) -> Self {
        let mut run = Self::new(checker);
        run.holds(grant(7, 10), granted(7, 10));
        run.holds(grant(8, 60), granted(8, 60));
        run
    }

    /// Returns whether the checker fails.
    fn emit(&mut self, kind: Kind<'_>) -> bool {
        self.now += Duration::from_millis(1);
        let event = Event { now: self.now, member: None, clock: Instant::ZERO, kind };
        let call = history::handle_event(&mut self.history, &event);
        call.is_some_and(|call| fails::<C>(&self.checker.on_response(&self.history, call)))
    }

    fn send(&mut self, request: Request) -> InFlight {
        self.calls += 1;
        self.emit(Kind::Sent { call: self.calls, request: &request });
        InFlight(self.calls, self.now, request)
    }

    #[expect(clippy::needless_pass_by_value, reason = "a literal reads better without a borrow")]
    fn answer_fails(&mut self, InFlight(call, sent, request): InFlight, answer: Answer) -> bool {
        let request = &request;
        let answer = &answer;
        self.emit(Kind::Answered {
            call,
            by: Asker::Expectation,
            request,
            sent,
            elsewhere: false,
            answer,
        })
    }

    fn fails(&mut self, request: Request, answer: Answer) -> bool {
        let call = self.send(request);
        self.answer_fails(call, answer)
    }

    #[track_caller]
    fn holds(&mut self, request: Request, answer: Answer) {
        assert!(!self.fails(request, answer));
    }

    fn wait(&mut self, secs: u64) {
        self.now += Duration::from_secs(secs);
    }
}

fn grant(id: i64, secs: u64) -> Request {
    Request::Grant { id: Some(lease(id)), ttl: Ttl::from_secs(secs) }
}

fn granted(id: i64, secs: u64) -> Answer {
    Ok(Response::Granted { id: lease(id), ttl: Ttl::from_secs(secs), index: LogIndex(1) })
}

fn revoke(id: i64) -> Request {
    Request::Revoke { id: lease(id) }
}

fn claim(id: i64) -> Request {
    Request::Claim { id: lease(id), items: vec!["a".into()] }
}

fn detach(id: i64) -> Request {
    Request::Detach { id: lease(id), items: vec!["a".into()] }
}

fn lease_of() -> Request {
    Request::LeaseOf { item: "a".into() }
}

fn held_by(id: i64) -> Answer {
    Ok(Response::LeaseOf(Some(lease(id))))
}

fn applied(index: u64) -> Answer {
    Ok(Response::Applied { index: LogIndex(index) })
}

#[test]
fn canary_lease_ends_early() {
    for (secs, is_early) in [(9, true), (10, false)] {
        let mut run = Run::with_leases(LastingLease::default());
        run.wait(8);
        run.holds(renew(7), Ok(renewed(10_000)));
        run.emit(Kind::Down { all: true });
        run.wait(secs);
        assert_eq!(run.fails(renew(7), NOT_FOUND), is_early);
    }
}

#[test]
fn canary_lease_granted_twice() {
    assert!(Run::with_leases(LastingLease::default()).fails(grant(7, 10), granted(7, 10)));
}

#[test]
fn revoke_excuses_end_unless_denied() {
    for (answer, is_early) in [(applied(3), false), (UNKNOWN, false), (DENIED, true)] {
        let mut run = Run::with_leases(LastingLease::default());
        run.holds(revoke(7), answer);
        assert_eq!(run.fails(renew(7), NOT_FOUND), is_early);
    }
}

#[test]
fn only_unknown_revoke_reaches_next_lease() {
    for (answer, is_early) in [(applied(3), true), (UNKNOWN, false)] {
        let mut run = Run::with_leases(LastingLease::default());
        run.holds(revoke(7), answer);
        run.holds(grant(7, 10), granted(7, 10));
        assert_eq!(run.fails(renew(7), NOT_FOUND), is_early);
    }
}

#[test]
fn read_may_precede_concurrent_grant() {
    let mut run = Run::new(LastingLease::default());
    let read = run.send(renew(7));
    run.holds(grant(7, 10), granted(7, 10));
    assert!(!run.answer_fails(read, NOT_FOUND));
}

#[test]
fn repeated_grant_once_promises_nothing() {
    let request = RequestId(1);
    let ttl = Ttl::from_secs(10);
    let id = request.lease().get();
    let once = Request::GrantOnce { request, ttl };
    for (secs, is_early) in [(1, true), (3, false)] {
        let mut run = Run::new(LastingLease::default());
        run.holds(once.clone(), granted(id, 10));
        run.wait(8);
        run.holds(once.clone(), granted(id, 10));
        run.wait(secs);
        assert_eq!(run.fails(renew(id), NOT_FOUND), is_early);
    }
}

#[test]
fn drift_shortens_promise() {
    let history = history::new(&Clocks { bound_ppm: 100_000, ..Clocks::default() });
    let mut run = Run { history, ..Run::new(LastingLease::default()) };
    run.holds(grant(7, 10), granted(7, 10));
    run.wait(8);
    assert!(run.fails(renew(7), NOT_FOUND));
    run.wait(1);
    run.holds(renew(7), NOT_FOUND);
}

#[test]
fn fast_clock_voids_promises_until_healed() {
    let mut run = Run::with_leases(LastingLease::default());
    run.emit(Kind::ClockUnsteady { ahead: true });
    run.emit(Kind::Healed { core: &[], all: true });
    run.holds(renew(7), NOT_FOUND);
    run.holds(renew(8), Ok(renewed(60_000)));
    assert!(run.fails(renew(8), NOT_FOUND));
}

#[test]
fn restore_voids_responses() {
    let mut run = Run::with_leases(LastingLease::default());
    let in_flight = run.send(renew(7));
    run.emit(Kind::BeganAnew { config: &Configs::default(), entries: &[] });
    assert!(!run.answer_fails(in_flight, Ok(renewed(10_000))));
    run.holds(renew(7), NOT_FOUND);
}

#[test]
fn volatile_host_may_forget_only_at_exit() {
    let mut run = Run::with_leases(LastingLease::default());
    run.history.set_volatile();
    assert!(run.fails(renew(7), NOT_FOUND));
    run.emit(Kind::Down { all: true });
    run.holds(renew(8), NOT_FOUND);
}

#[test]
fn canary_ended_lease_returns() {
    for (end, answer) in [(revoke(7), applied(3)), (renew(7), NOT_FOUND)] {
        for (regrant, has_returned) in [(DENIED, true), (UNKNOWN, false)] {
            let mut run = Run::with_leases(LastingRevoke::default());
            run.holds(end.clone(), answer.clone());
            run.holds(grant(7, 10), regrant);
            assert_eq!(run.fails(renew(7), Ok(renewed(10_000))), has_returned);
        }
    }
}

#[test]
fn canary_item_outlives_lease() {
    for is_granted_again in [false, true] {
        let mut run = Run::with_leases(LastingRevoke::default());
        run.holds(claim(7), applied(3));
        run.holds(revoke(7), applied(4));
        if is_granted_again {
            run.holds(grant(7, 10), granted(7, 10));
        }
        assert!(run.fails(lease_of(), held_by(7)));
    }
}

#[test]
fn canary_detached_item_returns() {
    let mut run = Run::with_leases(LastingRevoke::default());
    run.holds(claim(7), applied(3));
    run.holds(detach(7), applied(4));
    assert!(run.fails(lease_of(), held_by(7)));
    run.holds(claim(7), UNKNOWN);
    run.holds(lease_of(), held_by(7));
}

#[test]
fn canary_second_holder() {
    let attach = Request::Attach { id: lease(9), items: vec!["a".into()] };
    for (between, is_held) in
        [(detach(8), true), (detach(7), false), (attach, false), (revoke(7), false)]
    {
        for (request, answer) in [(claim(8), applied(4)), (lease_of(), Ok(Response::LeaseOf(None)))]
        {
            let mut run = Run::with_leases(SingleHolder::default());
            run.holds(claim(7), applied(3));
            run.holds(between.clone(), UNKNOWN);
            assert_eq!(run.fails(request, answer), is_held, "{between}");
        }
    }
}

#[test]
fn canary_concurrent_claims_succeed() {
    let mut run = Run::with_leases(SingleHolder::default());
    let first = run.send(claim(7));
    run.holds(claim(8), applied(3));
    assert!(!run.answer_fails(first, applied(4)));
    assert!(run.fails(lease_of(), held_by(7)));
}

#[test]
fn expiry_frees_item() {
    let mut run = Run::with_leases(SingleHolder::default());
    run.holds(claim(7), applied(3));
    run.wait(10);
    run.holds(grant(7, 10), granted(7, 10));
    run.holds(claim(8), applied(6));
}

#[test]
fn canary_token_repeats() {
    let mut run = Run::new(TokenOrder::default());
    let concurrent = run.send(claim(8));
    run.holds(claim(7), applied(5));
    assert!(!run.answer_fails(concurrent, applied(3)));
    assert!(run.fails(claim(8), applied(5)));
    run.holds(claim(8), applied(6));
}

#[test]
fn canary_invalid_grant() {
    let scenario = Script::from_toml("x", "schema = 2\nduration = '9s'").unwrap();
    let mut run = Run::new(ValidGrant::new(&scenario));
    run.holds(grant(7, 1), granted(7, 2));
    assert!(run.fails(grant(7, 1), granted(7, 1)));
    assert!(run.fails(grant(7, 5), granted(8, 5)));
    let unnamed = Request::Grant { id: None, ttl: Ttl::from_secs(5) };
    run.holds(unnamed.clone(), granted(9, 5));
    assert!(run.fails(unnamed, granted(9, 5)));
}
