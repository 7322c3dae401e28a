//! Clients that keep a lease alive, by a `KeepAlive` or a `Session`.

use std::sync::Arc;
use std::time::Duration;

use lessor::concurrency::{Error, Session};
use lessor::driver::{CallError, KeepAlive};
use lessor::{Instant, LeaseId, RequestError};
use tokio::task::JoinHandle;

use super::engine::expect_running;
use super::runtime::Stepped;
use super::world::{Mark, SECOND, Shared, World, expect_eq};
use super::{Client, Name, network, poll_once, requests};

/// How long a session tries to open or to close.
const TIMEOUT: Duration = Duration::from_secs(30);

/// What a keep-alive or a session promises of its lease.
struct Promise {
    id: LeaseId,
    /// The TTL, or the longest one if the ID was reused.
    ttl: Duration,
    /// A moment before the first renew.
    mark: Mark,
    /// How many leases had expired before the promise.
    expired: usize,
    gone_since: Option<Instant>,
}

pub(super) async fn keep_alive(Client { shared, handle, name, turn }: Client) {
    let id = requests::draw_lease(&mut shared.lock());
    shared.lock().say(format_args!("{name} keeps lease {id} alive"));
    let handle = network::connect(&shared, handle);
    let mark = shared.lock().mark();
    let started = handle.keep_alive_on(Stepped::new(&shared), id);
    let (mut guard, renewing) =
        match shared.checking(started, |world| expect_running(world, "a keep-alive")).await {
            Ok(started) => started,
            Err(error) => {
                let world = &*shared.lock();
                return Promise::new(world, id, mark).check_error(world, &error);
            }
        };
    let mut promise = Promise::new(&shared.lock(), id, mark);
    if shared.lock().history.has_lasted(id, mark.index) {
        let subject = "the first deadline of a keep-alive, one TTL after its request";
        expect_eq(subject, &(mark.at + promise.ttl), &guard.deadline());
    }
    let task = shared.spawn(renewing);
    if shared.lock().is_healthy_since(mark) {
        let left = handle.time_to_live(id).await;
        let world = shared.lock();
        if world.is_healthy_since(mark)
            && world.log.leads()
            && world.history.has_lasted(id, mark.index)
        {
            let ttl = promise.ttl;
            assert!(
                left.as_ref().is_ok_and(|it| *it >= ttl),
                "expected a renewed lease to have {ttl:?} left, but got {left:?}"
            );
        }
    }
    let reason = loop {
        tokio::select! {
            biased;
            () = shared.idle.notified() => promise.check_guard(&shared.lock(), &guard),
            reason = guard.lost() => break reason,
            () = turn.notified() => {
                if shared.lock().one_in(2) {
                    return drop_when_due(&shared, name, guard, promise.ttl, task).await;
                }
                shared.lock().say(format_args!("{name} drops its renewing task"));
                task.abort();
                if task.await.is_err() && shared.lock().now() < guard.deadline() {
                    let subject = "the loss of a keep-alive without its task";
                    expect_eq(subject, &Some(CallError::Unattended), &poll_once(guard.lost()));
                }
                return;
            }
        }
    };
    let world = &mut *shared.lock();
    world.say(format_args!("  {name} has lost lease {id}: {reason}"));
    promise.check_error(world, &reason);
    let deadline = guard.deadline();
    world.reach("a keep-alive reaches its deadline", is_outage(&reason));
    assert!(
        !is_outage(&reason) || world.now() >= deadline,
        "expected a keep-alive to retry until {deadline}, but it gave up with: {reason}"
    );
    expect_eq("the validity of a lost keep-alive", &false, &guard.is_valid());
    expect_eq("the time left to a lost keep-alive", &Duration::ZERO, &guard.remaining());
    expect_eq("the second report of a loss", &Some(reason), &poll_once(guard.lost()));
}

/// Drops a guard just before or after its task sends a renew.
async fn drop_when_due(
    shared: &Shared,
    name: Name,
    guard: KeepAlive,
    ttl: Duration,
    task: JoinHandle<()>,
) {
    tokio::time::sleep(guard.remaining().saturating_sub(ttl * 2 / 3)).await;
    let yields = shared.lock().index(3);
    for _ in 0..yields {
        tokio::task::yield_now().await;
    }
    shared.lock().say(format_args!("{name} drops its guard"));
    drop(guard);
    let rule =
        |_: &mut World| panic!("expected a renewing task to end with its guard, but it runs");
    drop(shared.checking(task, rule).await);
}

pub(super) async fn session(Client { shared, handle, name, turn }: Client) {
    let ttl = requests::draw_ttl(&mut shared.lock()).max(lessor::Ttl::from_secs(3));
    shared.lock().say(format_args!("{name} opens a session, ttl {ttl}"));
    let handle = network::connect(&shared, handle);
    let mut mark = shared.lock().mark();
    let rule = |world: &mut World| check_retrying(world, "`Session::new`", mark);
    let session = match shared.checking(Session::new(&handle, ttl), rule).await {
        Ok(session) => Arc::new(session),
        Err(error) => return check_gave_up(&shared.lock(), "`Session::new`", mark, &error),
    };
    assert!(session.is_valid(), "expected a new session to be valid, but it is lost");
    let id = session.lease();
    mark.index = shared.lock().history.last();
    let mut promise = Promise { ttl: ttl.as_duration(), ..Promise::new(&shared.lock(), id, mark) };
    shared.lock().say(format_args!("  {name} has a session with lease {id}"));
    shared.lock().locks.sessions.push((Arc::downgrade(&session), id, mark));
    let rule = |world: &mut World| promise.check_held(world, session.is_valid());
    let closes = async {
        turn.notified().await;
        turn.notified().await;
    };
    tokio::select! {
        biased;
        reason = shared.checking(session.lost(), rule) => {
            shared.lock().say(format_args!("  {name} is told: {reason}"));
            let Error::SessionLost(cause) = &reason else {
                if reason == Error::SessionClosed && shared.lock().locks.closed.contains(&id) {
                    return;
                }
                return assert!(has_ended(&shared.lock(), &reason), "expected a loss, but got: {reason}");
            };
            promise.check_error(&shared.lock(), cause);
            let text = if is_outage(cause) { "no renew".into() } else { cause.to_string() };
            assert!(reason.to_string().contains(&text), "expected {text:?}, but got: {reason}");
            expect_eq("the validity of a lost session", &false, &session.is_valid());
        }
        () = closes => shared.lock().say(format_args!("{name} closes its session")),
    }
    let mark = shared.lock().mark();
    let closed = shared.checking(session.close(), |it| check_retrying(it, "`close`", mark)).await;
    let world = &*shared.lock();
    expect_eq("the validity of a closed session", &false, &session.is_valid());
    match closed {
        Ok(()) => {
            expect_eq("the lease of a closed session", &None, &world.history.latest().lease(id));
        }
        Err(error) => check_gave_up(world, "`close`", mark, &error),
    }
}

/// Whether the end of the engine explains an error. A remote client does not learn the reason for that end.
pub(super) fn has_ended(world: &World, error: &Error) -> bool {
    use CallError::{Failed, Request};
    !world.engine.is_serving()
        && matches!(error, Error::Call(Failed(_) | Request(RequestError::Stopped)))
}

fn is_outage(error: &CallError) -> bool {
    matches!(error, CallError::Request(RequestError::Unknown | RequestError::NotPrimary { .. }))
}

fn check_retrying(world: &World, call: &str, mark: Mark) {
    let is_healthy = world.is_healthy_for(SECOND) && mark.at + SECOND <= world.now();
    assert!(
        !is_healthy || !world.engine.observer.waiting_renews.is_empty(),
        "expected {call} to end on a healthy engine, but it waits"
    );
    assert!(!world.is_overdue(mark.at, TIMEOUT), "expected {call} to end in 30 s, but it waits");
}

fn check_gave_up(world: &World, call: &str, mark: Mark, error: &Error) {
    let has_timed_out = matches!(error, Error::Unavailable(_)) && mark.at + TIMEOUT <= world.now();
    assert!(has_timed_out || has_ended(world, error), "expected {call} to retry, but got: {error}");
}

impl Promise {
    fn new(world: &World, id: LeaseId, mark: Mark) -> Self {
        let records = world.history.since(mark.index).iter().filter_map(|it| it.lease(id));
        let ttl = records.map(|it| it.ttl.as_duration()).max().unwrap_or_default();
        Self { id, ttl, mark, expired: world.engine.observer.expired.len(), gone_since: None }
    }

    /// The rules while no loss is reported.
    fn check_held(&mut self, world: &World, is_valid: bool) {
        let Self { id, ttl, mark, .. } = *self;
        expect_running(world, format_args!("`lost` of lease {id}"));
        assert!(is_valid, "expected `lost` to return, since lease {id} is invalid, but it waits");
        assert!(
            !world.engine.observer.expired[self.expired..].contains(&id) || self.was_reused(world),
            "expected lease {id} to outlast its holder's deadline, but it has expired before"
        );
        let is_gone = world.history.latest().lease(id).is_none() && !self.was_reused(world);
        self.gone_since = self.gone_since.or(Some(world.now())).filter(|_| is_gone);
        let is_late = self.gone_since.is_some_and(|since| since + ttl / 3 <= world.now());
        assert!(
            !is_late || !world.is_healthy_since(mark),
            "expected revoked lease {id} to be lost within a third of its TTL, but it is valid"
        );
    }

    fn check_guard(&mut self, world: &World, guard: &KeepAlive) {
        self.check_held(world, guard.is_valid());
        let Self { id, ttl, mark, .. } = *self;
        let left = guard.deadline().saturating_since(world.now());
        assert!(!left.is_zero(), "expected a keep-alive to end at its deadline, but it is valid");
        expect_eq("the time left to a keep-alive", &left, &guard.remaining());
        if !world.history.has_lasted(id, mark.index) {
            return;
        }
        let latest = world.engine.observer.last_renews[&id] + ttl;
        assert!(
            guard.deadline() <= latest,
            "expected a deadline by {latest}, one TTL after the last request, but got {}",
            guard.deadline()
        );
        if world.is_healthy_since(mark) {
            let age = (world.now() - mark.at).as_millis() % (ttl / 3).as_millis();
            let subject = "the milliseconds left with a renew every third of the TTL";
            expect_eq(subject, &(ttl.as_millis() - age), &left.as_millis());
        }
        assert!(
            !world.is_healthy_for(ttl / 10) || left >= ttl * 2 / 3,
            "expected a renew of lease {id} within a tenth of its TTL, but only {left:?} are left"
        );
    }

    fn check_error(&self, world: &World, error: &CallError) {
        let is_explained = if is_outage(error) {
            !world.is_healthy_since(self.mark) || self.was_reused(world)
        } else if error.refusal() == Some(lessor::Error::LeaseNotFound) {
            !world.history.has_lasted(self.id, self.mark.index)
        } else {
            has_ended(world, &error.clone().into())
        };
        assert!(is_explained, "expected lease {} to stay alive, but got: {error}", self.id);
    }

    /// Whether the ID now stands for another lease, of which nothing was promised.
    fn was_reused(&self, world: &World) -> bool {
        let states = world.history.since(self.mark.index).iter();
        !states.is_sorted_by_key(|state| state.lease(self.id).is_none())
    }
}
