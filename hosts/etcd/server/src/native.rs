//! Serves lessor's own clients, those of `lessor_raft::connect`.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use lessor::Request;
use lessor::driver::{Handle, Rejection};
use lessor_raft::internal::{ClientPort, Engine, Outcome};
use tokio::sync::Semaphore;
use tracing::info;

use crate::config::Config;
use crate::service::Service;

const STATUS_INTERVAL: Duration = Duration::from_millis(50);

pub(crate) async fn bind(
    config: &Config,
    permits: Arc<Semaphore>,
) -> Result<Option<ClientPort>, String> {
    let Some(listener) = &config.native else { return Ok(None) };
    let port = ClientPort::bind_on(config.platform.clone(), listener, &config.raft, permits)
        .await
        .map_err(|error| error.to_string())?;
    info!(address = listener.address, "listening for lessor's own clients");
    Ok(Some(port))
}

/// Serves the native port in a task. The port outlasts the engine's restart for a defragmentation, and its clients stay
/// connected until the leadership is transferred.
pub(crate) fn spawn(port: Option<ClientPort>, service: &Arc<Service>) {
    let (Some(port), served) = (port, service.clone()) else { return };
    service.config.platform.spawn_detached(Box::pin(async { match serve(port, served).await {} }));
}

async fn serve(port: ClientPort, service: Arc<Service>) -> Infallible {
    let server = port.server.clone();
    let status_loop = async {
        loop {
            server.set_status(&service.status());
            tokio::time::sleep(STATUS_INTERVAL).await;
        }
    };
    tokio::select! {
        biased;
        never = status_loop => never,
        never = port.serve(service.clone()) => never,
    }
}

impl Engine for Service {
    fn handle(&self) -> Option<Handle> {
        Some(self.engine().handle.clone())
    }

    fn request(&self, request: Request) -> BoxFuture<'_, Result<Outcome, Rejection>> {
        Box::pin(async move { self.engine().node.native_request(request).await })
    }
}
