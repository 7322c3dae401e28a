//! A model of a remote client, for the logs and hosts that have no port for the real one.

use std::sync::Arc;

use lessor::driver::{Handle, WeakHandle};
use lessor::internal::proxy::{Proxy, ProxyCall, QUEUES, Subscription, Watcher};
use lessor::{LogIndex, MemberId};
use tokio::sync::Semaphore;

use super::process::{Process, ProcessState};
use super::supervisor::Responders;
use crate::host::seat::{Service, Services};
use crate::host::{RETRY_DELAY, lock};
use crate::judge::RecipeEvent;
use crate::scenario::client_fault::ClientWindow;

/// Returns a handle whose requests the world carries to one member. When they fail, the world moves the client to
/// another member.
pub(super) fn connect(process: &Process, services: Services, responders: Responders) -> Handle {
    let (mut proxy, handle) = Proxy::new(Some(Arc::new(process.clone())));
    let own = process.clone();
    process.start(async move || {
        // Closed when the handle is stopped, which ends its watches as an engine would.
        let running = Arc::new(Semaphore::new(0));
        while let Some(call) = proxy.recv().await {
            match call {
                ProxyCall::Request(_, request, responder, cause) => {
                    let id = own.shared.update(|world| world.client_sends(own.client, request));
                    lock(&responders).insert(id, (responder, Some(cause)));
                }
                ProxyCall::Watch(_, watcher) => {
                    own.spawn_local(relay(own.clone(), services.clone(), watcher, running.clone()));
                }
                ProxyCall::Cancel(_) => {}
            }
        }
        running.close();
    });
    handle
}

/// Serves a watch from the client's member. Once it has begun, a lost connection ends it as a lag does.
async fn relay(process: Process, services: Services, watcher: Watcher, running: Arc<Semaphore>) {
    let ProcessState { shared, client, reconnected, .. } = &*process;
    let mut has_begun = false;
    loop {
        let from_member = async {
            let held = shared.update(|world| {
                world.client_reaches_in(*client, ClientWindow::Request, Some(WATCH));
                let client = &mut world.clients[*client];
                client.disconnect_left(shared.now()).max(client.take_delay())
            });
            if !held.is_zero() {
                shared.time.sleep(held).await;
            }
            let member = shared.update(|world| world.client_member(*client))?;
            let Service::Handle(handle) = lock(&services).get(&member).cloned()? else {
                return None;
            };
            let mut events =
                Subscription::open(&handle, watcher.scope.clone(), watcher.min_index, CAPACITY)
                    .await
                    .ok()?;
            let engine = handle.downgrade();
            let mut first = None;
            let mut count = 0;
            drop(handle);
            while let Some(event) = events.recv().await {
                first.get_or_insert(event.0);
                count += 1;
                let held = shared.update(|world| {
                    let delay = world.response_delay(*client, WATCH);
                    delay.max(world.clients[*client].cut_off_left(shared.now(), member))
                });
                if !held.is_zero() {
                    shared.time.sleep(held).await;
                }
                has_begun = true;
                watcher.sender.try_send(event).ok()?;
            }
            if count < CAPACITY && shared.world().checks_lags() {
                return Some((engine, member, first?));
            }
            None
        };
        tokio::select! {
            biased;
            () = watcher.sender.closed() => return,
            _ = running.acquire() => return,
            () = reconnected.notified() => {}
            early_end = from_member => {
                if let Some((engine, member, since)) = early_end {
                    process.spawn_local(report_lag(process.clone(), engine, member, since));
                }
            }
        }
        if has_begun {
            return;
        }
        shared.time.sleep(RETRY_DELAY).await;
    }
}

/// Reports a lag for a watch that a member ended before its buffer was full, unless the member's engine has exited.
async fn report_lag(process: Process, engine: WeakHandle, member: MemberId, since: LogIndex) {
    if let Some(handle) = engine.upgrade()
        && handle.watch(QUEUES).await.is_ok()
    {
        process.announce(&RecipeEvent::LaggedEarly { member, since });
    }
}

/// The name of the call, for faults.
const WATCH: &str = "watch";
/// The capacity of a watch's buffer, small enough that a paused client lags.
const CAPACITY: usize = 16;
