//! Clients that make requests, singly or as a steady load, and the rules for each response.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use lessor::driver::{CallError, Handle, Rejection, RejectionKind};
use lessor::internal::proxy::Proxy;
use lessor::{Command, Error, Item, LogIndex, Request, RequestError, RequestId, Ttl};
use lessor_spec::words;

use super::Client;
use super::engine::expect_running;
use super::network::{self, Forwarder};
use super::requests::{self, Answer};
use super::runtime::Stepped;
use super::world::{Mark, World, expect_eq};

/// The calls that wait for the local member at the end of a step.
#[derive(Default)]
pub(super) struct Waiting {
    renews: usize,
    others: usize,
}

/// What held when a call began.
struct Call {
    request: Request,
    mark: Mark,
    role_changes: u64,
    passed_checks: u64,
    is_too_late: bool,
    forwards: bool,
}

pub(super) async fn call(client: &Client, request: Request) {
    let Client { shared, name, .. } = client;
    let call = Call::new(&mut shared.lock(), request.clone());
    let through = if call.forwards { " with forwarding" } else { "" };
    shared.lock().say(format_args!("{name} calls{through}: {request}"));
    let forwarder = Forwarder::new(shared);
    let forwarders = call.forwards.then(|| forwarder.clone());
    let handle = forwarders.into_iter().fold(client.handle.clone(), Handle::forwarding);
    let handle = handle.downgrade().upgrade().expect("expected a live handle, but got none");
    let rule = |world: &mut World| {
        expect_running(world, format_args!("the call \"{request}\""));
        let is_renew = matches!(request, Request::Renew { .. });
        if forwarder.first.get().is_none() {
            world.waiting.renews += usize::from(is_renew);
            world.waiting.others += usize::from(!is_renew);
        }
        let may_wait = is_renew && !world.engine.observer.waiting_renews.is_empty();
        assert!(
            may_wait || !world.is_healthy_since(call.mark),
            "expected a healthy engine to respond to \"{request}\" at once, but {name} waits"
        );
    };
    let result = shared.checking(requests::make(&handle, request.clone()), rule).await;
    let world = &mut *shared.lock();
    let answer = result.clone().map_err(RequestError::from);
    let actual = std::fmt::from_fn(|f| match &result {
        Err(error @ CallError::Failed(_)) => write!(f, "{error}"),
        _ => f.write_str(&words::answer(&answer)),
    });
    world.say(format_args!("  {name} gets: {actual}"));
    let is_retired = |id| world.history.latest().retired.contains(&id);
    let is_refused = matches!(request, Request::Renew { id } if is_retired(id))
        && answer == Err(Error::LeaseNotFound.into());
    world.reach("a retired lease is not renewed", is_refused);
    if let Err(error) = &result {
        check_error(error);
    }
    let verdict = match forwarder.first.get() {
        Some(response) => check_forwarded(world, response.get(), &answer),
        None if result.as_ref().is_err_and(|error| world.engine.explains(error)) => Ok(()),
        None => call.check(world, &answer),
    };
    if let Err(expected) = verdict {
        panic!("expected {expected} for \"{request}\", but {name} got: {actual}");
    }
}

/// Makes changes at a steady pace, so that each of the driver's timers meets new work before it is due.
pub(super) async fn steady_load(client: Client) {
    let pause = Duration::from_millis(client.shared.lock().pick(&[0, 30, 400]));
    for _ in 0..12 {
        let request = requests::draw_change(&mut client.shared.lock());
        call(&client, request).await;
        tokio::time::sleep(pause).await;
    }
}

/// Makes a change while other callers keep the driver from ever being idle.
pub(super) async fn flood(client: Client) {
    let Client { shared, handle, name, .. } = &client;
    let mark = shared.lock().mark();
    let request = requests::draw_change(&mut shared.lock());
    let noise = shared.lock().pick(&[
        Request::Grant { id: None, ttl: Ttl::from_millis(u64::MAX) },
        Request::Renew { id: RequestId(0).lease() },
    ]);
    shared.lock().has_background_calls = true;
    shared.lock().say(format_args!("{name} repeats without a pause: {noise}"));
    let repeat = || async {
        for _ in 0..500 {
            if !shared.lock().is_healthy_since(mark) {
                return std::future::pending().await;
            }
            drop(handle.request(noise.clone()).await);
        }
        panic!("expected \"{request}\" to end under load, but 500 later calls overtook it");
    };
    tokio::select! {
        biased;
        () = call(&client, request.clone()) => {}
        () = repeat() => {}
        () = repeat() => {}
    }
}

/// Makes changes at once, so that they share a commit.
pub(super) async fn burst(client: Client) {
    let draw = || requests::draw_change(&mut client.shared.lock());
    tokio::join!(biased; call(&client, draw()), call(&client, draw()), call(&client, draw()));
}

/// Grants leases that expire in quick succession, some of them together.
pub(super) async fn short_leases(client: Client) {
    let grant = |millis| call(&client, Request::Grant { id: None, ttl: Ttl::from_millis(millis) });
    tokio::join!(biased; grant(30), grant(60), grant(90), grant(90), grant(120), grant(1_500));
}

/// Makes a request that is one byte over the handle's limit.
pub(super) async fn oversized(Client { shared, handle, name, .. }: Client) {
    shared.lock().say(format_args!("{name} makes a request over its size limit"));
    let cause = Arc::new(OnceLock::new());
    let seen = cause.clone();
    let handle = handle.with_max_request_bytes(3).on_rejection(move |it| drop(seen.set(it)));
    let fits = handle.check_size(&Request::LeaseOf { item: Item::from("ab") });
    expect_eq("the check of a request at the size limit", &Ok(()), &fits);
    let error = handle.lease_of("abc").await.err();
    expect_eq("an oversized request", &cause.get().cloned().map(CallError::Rejected), &error);
    let cause = cause.get().map(|it| (it.kind(), it.is_retryable()));
    let expected = Some((RejectionKind::TooLarge, false));
    expect_eq("the cause of a rejection, and whether it is retryable", &expected, &cause);
}

/// Claims items of its own, perhaps remotely. A call that ends as rejected must not be in the log.
pub(super) async fn claims(Client { shared, handle, name, .. }: Client) {
    shared.lock().say(format_args!("{name} claims three items"));
    let handle = network::connect(&shared, handle);
    for number in 0..3 {
        let id = requests::draw_lease(&mut shared.lock());
        let items = vec![Item::from(format!("{name}/{number}"))];
        let result = handle.claim(id, items.clone()).await;
        let claim = Command::Claim { id, items };
        let world = shared.lock();
        let is_logged =
            world.history.since(LogIndex(0)).iter().any(|it| it.command() == Some(&claim));
        assert!(
            !is_logged || !matches!(result, Err(CallError::Rejected(_))),
            "expected a rejected call to have no effect, but the log has \"{claim}\""
        );
    }
}

/// Uses a remote handle for a call that is forbidden there, and then ends that handle.
pub(super) async fn forbidden(Client { shared, name, .. }: Client) {
    shared.lock().say(format_args!("{name} subscribes remotely, and disconnects"));
    let (mut proxy, handle) = Proxy::new(Some(Arc::new(Stepped::new(&shared))));
    let cause = Arc::new(OnceLock::new());
    let seen = cause.clone();
    let handle = handle.on_rejection(move |it| _ = seen.set(it));
    let aborts = shared.lock().one_in(2);
    shared.spawn(async move {
        assert!(proxy.recv().await.is_none(), "expected no call for the server, but got one");
    });
    let error = handle.expired().await.err();
    expect_eq("a remote subscription", &cause.get().cloned().map(CallError::Rejected), &error);
    expect_eq(
        "the cause of a rejection",
        &Some(RejectionKind::Forbidden),
        &cause.get().map(Rejection::kind),
    );
    if aborts {
        handle.abort();
    }
    expect_eq("whether `stop` reports an abort", &aborts, &handle.stop().await.is_err());
}

/// The rules of `Config::queue`, after the clients have counted their calls.
pub(super) fn check(world: &mut World) {
    let Waiting { renews, others } = std::mem::take(&mut world.waiting);
    if !world.engine.is_serving() {
        return;
    }
    let limit = world.config.queue.get() as usize;
    world.reach("a renew passes a full queue", others > limit && renews > 0);
    let queued = world.engine.observer.queued();
    let unqueued = world.engine.observer.requests.len() - queued;
    for (kind, expected, actual) in
        [("renews", renews, unqueued), ("other requests", others.min(limit), queued)]
    {
        assert!(
            actual == expected || actual > expected && world.has_background_calls,
            "expected the {expected} {kind} of waiting callers in the engine, but it has {actual}"
        );
    }
}

impl Call {
    fn new(world: &mut World, request: Request) -> Self {
        let engine = &world.engine;
        Self {
            request,
            mark: world.mark(),
            role_changes: engine.observer.role_changes,
            passed_checks: world.store.passed_checks,
            is_too_late: engine.is_stopping || engine.is_aborted || !engine.is_running,
            forwards: world.log.local.is_none() && !world.one_in(4),
        }
    }

    /// Returns what was expected instead of a wrong response of the local member.
    fn check(&self, world: &World, answer: &Answer) -> Result<(), String> {
        let World { engine, store, history, config, .. } = world;
        let require =
            |holds: bool, expected: &str| holds.then_some(()).ok_or_else(|| expected.into());
        require(!self.is_too_late, "the error of an engine that has ended")?;
        let has_new_role = engine.observer.role_changes != self.role_changes;
        let is_read = requests::command(&self.request, RequestId(0).lease()).is_none();
        // A stop rejects a renew that waits for a revoke, and a read that waits for a half-applied entry.
        let is_interrupted = has_new_role || is_read && engine.is_stopping;
        match answer {
            Err(RequestError::Stopped) => return Err("a response, since nobody stopped".into()),
            Err(RequestError::Unknown) => {
                let has_timed_out = self.mark.at + config.request_timeout <= world.now();
                return require(has_timed_out || is_interrupted, "a known outcome");
            }
            Err(RequestError::NotPrimary { leader }) => {
                require(!self.forwards || leader.is_none(), "the leader's response")?;
                return require(
                    !engine.observer.is_primary || is_interrupted,
                    "the primary's response",
                );
            }
            Ok(_) | Err(RequestError::Refused(_)) => {}
            Err(error) => unreachable!("{error:?}"),
        }
        if matches!(self.request, Request::Promote | Request::Demote) {
            let has_role = engine.observer.is_primary == (self.request == Request::Promote);
            return require(has_role || has_new_role, "a change of the role");
        }
        let is_checked = !store.has_lock_check || store.passed_checks > self.passed_checks;
        require(!is_read || is_checked, "a new check of the store's lock before a response")?;
        let answers = |since| {
            let states = history.since(since).iter();
            states.flat_map(|state| {
                requests::answers(&self.request, state).map(|it| (state.entry.index, it))
            })
        };
        if !answers(self.mark.index).any(|it| it.1 == *answer) {
            let latest = answers(self.mark.index).last();
            return Err(latest.map_or("a log entry".into(), |it| words::answer(&it.1)));
        }
        let mut stored = answers(self.mark.index.min(store.applied));
        let is_stored = stored.any(|it| it.0 <= store.applied && it.1 == *answer);
        require(is_stored, "no response before the store has committed what it reports")
    }
}

fn check_forwarded(
    world: &World,
    response: Option<&Answer>,
    answer: &Answer,
) -> Result<(), String> {
    let expected = match response {
        None if world.engine.is_running => return Err("the leader's response".into()),
        None => &Err(RequestError::Unknown),
        Some(Err(RequestError::Stopped)) => &Err(RequestError::NotPrimary { leader: None }),
        Some(response) => response,
    };
    if expected == answer { Ok(()) } else { Err(words::answer(expected)) }
}

fn check_error(error: &CallError) {
    let refusal = match RequestError::from(error.clone()) {
        RequestError::Refused(refusal) => Some(refusal),
        RequestError::NotPrimary { .. } => Some(Error::NotPrimary),
        RequestError::Unknown | RequestError::Stopped => None,
        _ => unreachable!("{error:?}"),
    };
    expect_eq("the refusal in an error", &refusal, &error.refusal());
    let equals = [error.clone(), CallError::Unattended].map(|other| other == *error);
    expect_eq("whether an error equals its clone, and another error", &[true, false], &equals);
}
