//! A proxy between a server and its engine that injects errors and delays, so that each handler meets each of them.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use lessor::driver::Handle;
use lessor::internal::proxy::{Proxy, ProxyCall};
use lessor::{LogIndex, Request, RequestError, Response};
use lessor_sim::internal::server::Machine;
use test_support::etcd::spec::RESERVED_LEASE;

use crate::server::lock;
use crate::server::model::Model;
use crate::server::profile::pick;

#[derive(Clone, Copy)]
enum Fault {
    /// The request does not reach the engine.
    Fails(RequestError),
    LosesResponse,
    DelaysRequest,
    DelaysResponse,
    /// The read index is one that the member does not reach, as if it lagged.
    Lags,
}

/// The faults come in bursts, and end when the audit begins.
pub(crate) fn inject(
    engine: Handle,
    machine: &Machine,
    model: Arc<Mutex<Model>>,
    process: usize,
) -> Handle {
    let (mut proxy, handle) = Proxy::new(Some(machine.executor()));
    let executor = engine.executor().clone();
    let relay = async move {
        let executor = engine.executor();
        let mut burst = None;
        let random = || executor.random();
        while let Some(call) = proxy.recv().await {
            let ProxyCall::Request(_, request, responder, _) = call else { continue };
            let now = executor.now();
            let is_calm = lock(&model).is_calm;
            burst = burst.filter(|(_, end)| now < *end && !is_calm);
            if burst.is_none() && !is_calm && random().is_multiple_of(25) {
                let lasts = Duration::from_millis(random() % pick(&random, &[1, 200, 1_500]));
                burst = Some((draw(&random), now.saturating_add(lasts)));
            }
            let fault = burst.map(|(fault, _)| fault);
            let engine = engine.clone();
            if let Some(Fault::Fails(RequestError::Stopped)) = fault {
                lock(&model).process_mut(process).has_stopped = true;
            }
            executor
                .spawn(async move { drop(responder.send(send(&engine, request, fault).await)) });
        }
        // The simulator reports how the member has ended.
        let _ = engine.stop().await;
    };
    executor.spawn(relay);
    handle
}

fn draw(random: &dyn Fn() -> u64) -> Fault {
    use Fault::{DelaysRequest, DelaysResponse, Fails, Lags, LosesResponse};
    use RequestError::{NotPrimary, Stopped, Unknown};
    // `Stopped` is rare because it excuses every later `server stopped` error of the process.
    let rare = pick(random, &[Fails(Stopped), Fails(Unknown), Fails(Unknown), Fails(Unknown)]);
    let no_leader = Fails(NotPrimary { leader: None });
    pick(random, &[rare, no_leader, LosesResponse, DelaysRequest, DelaysResponse, Lags])
}

async fn send(
    engine: &Handle,
    request: Request,
    fault: Option<Fault>,
) -> Result<Response, RequestError> {
    let executor = engine.executor();
    let delay = || executor.sleep(Duration::from_millis(executor.random() % 700));
    match fault {
        Some(Fault::Fails(error)) => return Err(error),
        Some(Fault::DelaysRequest) => delay().await,
        _ => {}
    }
    let mut response = engine.request(request).await.map_err(RequestError::from);
    match (fault, &mut response) {
        (Some(Fault::LosesResponse), _) => return Err(RequestError::Unknown),
        (Some(Fault::DelaysResponse), _) => delay().await,
        (Some(Fault::Lags), Ok(Response::Granted { id, index, .. }))
            if id.get() == RESERVED_LEASE =>
        {
            *index = LogIndex(index.0 + 5);
        }
        _ => {}
    }
    response
}
