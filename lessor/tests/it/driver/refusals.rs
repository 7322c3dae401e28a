//! Locks of a remote client whose server refuses some calls, in virtual time.

use std::time::Duration;

use lessor::concurrency::{Error, Mutex, Session};
use lessor::driver::{CallError, Handle, Rejection, RejectionKind};
use lessor::internal::proxy::{Proxy, ProxyCall, Scope, Subscription, Watcher};
use lessor::{Item, Request, RequestError, Ttl};
use tokio::time::sleep;

use super::concurrency::engine;

const MINUTE: Duration = Duration::from_secs(60);

fn over_quota() -> CallError {
    Rejection::new(RejectionKind::Quota, "no room").into()
}

/// Returns a handle that proxies to `engine`. The first claims get the errors in `claims`, and `Unknown` is returned
/// after the claim is applied.
fn remote(
    engine: &Handle,
    claims: Vec<Option<CallError>>,
    on_watch: fn(Handle, Watcher),
) -> Handle {
    let (mut proxy, handle) = Proxy::new(None);
    let engine = engine.clone();
    let mut claims = claims.into_iter();
    tokio::spawn(async move {
        while let Some(call) = proxy.recv().await {
            match call {
                ProxyCall::Request(_, request, responder, cause) => {
                    let error =
                        matches!(request, Request::Claim { .. }).then(|| claims.next()?).flatten();
                    if let Some(CallError::Rejected(why)) = error {
                        let _ = cause.send(why);
                        continue;
                    }
                    let response = engine.request(request).await;
                    let _ = responder.send(error.map_or(response, Err).map_err(Into::into));
                }
                ProxyCall::Watch(_, watcher) => on_watch(engine.clone(), watcher),
                ProxyCall::Cancel(_) => {}
            }
        }
    });
    handle
}

/// Relays only the first event of a watch, so that the watch lags at its first change.
fn relay(engine: Handle, Watcher { scope, min_index, sender, .. }: Watcher) {
    tokio::spawn(async move {
        let mut events = Subscription::open(&engine, scope, min_index, 9).await.unwrap();
        let _ = sender.try_send(events.recv().await.unwrap());
        events.recv().await;
    });
}

fn refuse_items(engine: Handle, watcher: Watcher) {
    if let Scope::Item(_) = watcher.scope {
        watcher.fail(Rejection::new(RejectionKind::Limit, "no room"));
    } else {
        relay(engine, watcher);
    }
}

async fn contender(leases: &Handle) -> (Session, Mutex) {
    let session = Session::new(leases, Ttl::from_secs(10)).await.unwrap();
    (session.clone(), Mutex::new(&session, "a").unwrap())
}

async fn items(engine: &Handle, session: &Session) -> Vec<Item> {
    sleep(MINUTE).await;
    engine.items(session.lease(), None, 9).await.unwrap().unwrap()
}

#[tokio::test(start_paused = true)]
async fn lock_holds_without_its_ticket() {
    let engine = engine().await;
    let (session, own) = contender(&remote(&engine, vec![None, Some(over_quota())], relay)).await;
    let guard = own.lock().await.unwrap();
    let (_, other) = contender(&engine).await;
    assert!(other.try_lock().await.unwrap().is_none());
    let token = guard.token();
    let waiter = tokio::spawn(async move { other.lock().await });
    sleep(MINUTE).await;
    assert!(guard.is_valid() && !waiter.is_finished());
    guard.unlock().await.unwrap();
    assert!(waiter.await.unwrap().unwrap().token() > token);
    assert_eq!(items(&engine, &session).await, []);
}

#[tokio::test(start_paused = true)]
async fn lock_holds_without_its_watch() {
    let engine = engine().await;
    let (session, mutex) = contender(&remote(&engine, Vec::new(), refuse_items)).await;
    let guard = mutex.lock().await.unwrap();
    let ticket = items(&engine, &session).await;
    assert!(guard.is_valid());
    engine.detach(session.lease(), ticket).await.unwrap();
    assert_eq!(guard.lost().await, Error::LockLost);
}

#[tokio::test(start_paused = true)]
async fn refused_retry_leaves_no_item() {
    let engine = engine().await;
    let claims = vec![Some(RequestError::Unknown.into()), Some(over_quota())];
    let (session, mutex) = contender(&remote(&engine, claims, relay)).await;
    assert_eq!(mutex.lock().await.unwrap_err(), Error::Call(over_quota()));
    assert_eq!(items(&engine, &session).await, []);
}

#[tokio::test(start_paused = true)]
async fn forbidden_ticket_ends_the_lock() {
    let engine = engine().await;
    let forbidden = CallError::from(Rejection::new(RejectionKind::Forbidden, "no"));
    let claims = vec![None, Some(forbidden.clone())];
    let (_session, mutex) = contender(&remote(&engine, claims, relay)).await;
    let lost = async { Ok::<_, Error>(mutex.lock().await?.lost().await) };
    assert_eq!(lost.await.unwrap_or_else(|error| error), Error::Call(forbidden));
}

#[tokio::test(start_paused = true)]
async fn guard_and_lock_outlast_a_refused_connection() {
    for kind in [RejectionKind::Certificate, RejectionKind::Incompatible, RejectionKind::Limit] {
        let engine = engine().await;
        let (mut proxy, leases) = Proxy::new(None);
        tokio::spawn(async move {
            let mut calls = 0;
            while let Some(call) = proxy.recv().await {
                calls += 1;
                let is_refused = calls % 3 == 1;
                let why = Rejection::new(kind, "no").of_connection();
                match call {
                    ProxyCall::Request(_, _, _responder, cause) if is_refused => {
                        drop(cause.send(why));
                    }
                    ProxyCall::Request(_, request, responder, _) => {
                        drop(responder.send(engine.request(request).await.map_err(Into::into)));
                    }
                    ProxyCall::Watch(_, watcher) if is_refused => watcher.fail(why),
                    ProxyCall::Watch(_, watcher) => relay(engine.clone(), watcher),
                    ProxyCall::Cancel(_) => calls -= 1,
                }
            }
        });
        let (_session, mutex) = contender(&leases).await;
        let guard = mutex.lock().await.unwrap();
        sleep(MINUTE).await;
        assert!(guard.is_valid(), "{kind:?}");
    }
}

/// This can happen after a recovery that has lost both tickets, if the watch of the predecessor resumes first.
#[tokio::test(start_paused = true)]
async fn lagged_waiter_needs_its_ticket() {
    let engine = engine().await;
    let (session, mutex) = contender(&remote(&engine, Vec::new(), refuse_items)).await;
    let _guard = mutex.lock().await.unwrap();
    let waiter = tokio::spawn(async move { mutex.lock().await });
    // The offset makes the detach fall between two of the waiter's polls.
    sleep(Duration::from_millis(500)).await;
    engine.detach(session.lease(), items(&engine, &session).await).await.unwrap();
    assert_eq!(waiter.await.unwrap().unwrap_err(), Error::LockLost);
}
