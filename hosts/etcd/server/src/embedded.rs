//! The service over any byte streams, with the clock and tasks of the current tokio runtime.

use std::pin::pin;
use std::sync::Arc;

use futures_util::{Stream, StreamExt as _};
use lessor::MemberId;
use lessor::driver::Handle;
use lessor_etcd::Replica;
use lessor_raft::Group;
use tokio::io::{AsyncRead, AsyncWrite};

use crate::config::Config;
use crate::engine::Engine;
use crate::service::{FAREWELL, Service};
use crate::{connection, monitor};

/// A running member whose store is a `KeyStore`.
pub struct Member {
    /// Its ID.
    pub id: MemberId,
    /// What the member list tells clients.
    pub client_url: String,
    /// Its engine, which forwards.
    pub handle: Handle,
    /// Its view of the group.
    pub group: Group,
    /// The replica of its store.
    pub replica: Replica,
}

/// Serves with the program's default flags until the member ends or `terminated` completes, and then stops as the program
/// does.
pub async fn serve(
    Member { id, client_url, handle, group, replica }: Member,
    connections: impl Stream<Item: AsyncRead + AsyncWrite + Send + Unpin + 'static>,
    terminated: impl Future<Output = ()>,
) {
    let config = Config::embedded(id, client_url);
    let Ok(status) = group.status().await else { return };
    let engine = Engine::new(handle, group, replica, &config);
    let service = Arc::new(Service::new(config, engine, status, None));
    let accept_loop = async {
        let mut connections = pin!(connections);
        while let Some(stream) = connections.next().await {
            tokio::spawn(connection::serve(Box::new(stream), "a client", service.clone(), true));
        }
    };
    let engine = service.engine();
    tokio::select! {
        biased;
        () = terminated => {}
        _ = monitor::run(&service, &engine) => {}
        () = accept_loop => {}
    }
    let _ = service.stop().await;
    tokio::time::sleep(FAREWELL).await;
}
