//! Locks of a remote client whose server refuses some calls, in virtual time.

use std::time::Duration;

use lessor::concurrency::{Error, Mutex, Session};
use lessor::driver::proxy::{Proxy, ProxyCall, REFUSED, Scope, Subscription, Watcher};
use lessor::driver::{Handle, Rejection, RejectionKind};
use lessor::{Item, Request, RequestError, Ttl};
use tokio::time::sleep;

use super::concurrency::engine;

const MINUTE: Duration = Duration::from_secs(60);

/// Returns a handle that proxies to `engine`. The first claims get the errors in `claims`, and `Unknown` is returned
/// after the claim is applied.
fn remote(
    engine: &Handle,
    claims: Vec<Option<RequestError>>,
    on_watch: fn(Handle, Watcher),
) -> Handle {
    let (mut proxy, handle) = Proxy::new(None);
    let engine = engine.clone();
    let mut claims = claims.into_iter();
    tokio::spawn(async move {
        while let Some(call) = proxy.recv().await {
            match call {
                ProxyCall::Request(_, request, responder, _) => {
                    let error =
                        matches!(request, Request::Claim { .. }).then(|| claims.next()?).flatten();
                    let response = match error {
                        Some(REFUSED) => Err(REFUSED),
                        _ => engine.request(request).await.map_err(Into::into),
                    };
                    let _ = responder.send(error.map_or(response, Err));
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
        watcher.fail(REFUSED, Rejection::new(RejectionKind::Limit, "no room"));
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
    let (session, own) = contender(&remote(&engine, vec![None, Some(REFUSED)], relay)).await;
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
    let claims = vec![Some(RequestError::Unknown), Some(REFUSED)];
    let (session, mutex) = contender(&remote(&engine, claims, relay)).await;
    assert_eq!(mutex.lock().await.unwrap_err(), Error::Call(REFUSED.into()));
    assert_eq!(items(&engine, &session).await, []);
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
