//! The service over any byte streams, with the clock and tasks of the current tokio runtime.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use clap::Parser as _;
use futures_util::{Stream, StreamExt as _};
use lessor::MemberId;
use lessor::driver::Handle;
use lessor_etcd::{Node, Replica, Settings};
use lessor_raft::Group;
use lessor_raft::machine::BackupSource;
use lessor_raft::simulation::Platform;
use tokio::io::{AsyncRead, AsyncWrite};

use crate::compactor::Retention;
use crate::config::Config;
use crate::engine::Engine;
use crate::flags::Args;
use crate::lifecycle::{self, Running};
pub use crate::rpc::json::load_schema;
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
    member: Member,
    connections: impl Stream<Item: AsyncRead + AsyncWrite + Send + Unpin + 'static>,
    terminated: impl Future<Output = ()>,
) {
    serve_with(member, Options::default(), connections, terminated).await;
}

/// Where a server differs from that of [`serve`].
#[derive(Default)]
pub struct Options {
    /// Its member is ignored.
    pub node: Settings,
    /// Enables the compactor.
    pub retention: Option<Duration>,
    /// Enables the JSON gateway, which needs a thread for a message over 32 KiB.
    pub serves_json: bool,
}

/// As [`serve`], with options.
pub async fn serve_with(
    Member { id, client_url, handle, group, replica }: Member,
    Options { mut node, retention, serves_json }: Options,
    connections: impl Stream<Item: AsyncRead + AsyncWrite + Send + Unpin + 'static>,
    terminated: impl Future<Output = ()>,
) {
    node.member = id;
    let retention = retention.map(Retention::Time);
    let config = Config { node, retention, serves_json, ..Config::embedded(id, client_url) };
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

/// What serves the calls of a member that [`run`] has started.
#[derive(Clone)]
pub struct Started {
    /// For etcd's calls.
    pub node: Node,
    /// For lessor's own.
    pub handle: Handle,
    /// Its view of the group.
    pub group: Group,
    /// For `snapshot save`.
    pub backups: BackupSource,
}

/// Runs the program with these flags on a simulated machine, without its client ports. The error is its last message.
pub async fn run(
    platform: Arc<dyn Platform>,
    flags: &str,
    on_start: impl FnOnce(Started),
    terminated: impl Future<Output = ()>,
) -> Result<(), String> {
    let args = Args::try_parse_from(["lessor-server"].into_iter().chain(flags.split_whitespace()));
    let mut config =
        Config::new(args.map_err(|error| error.to_string())?, platform, &mut Vec::new())?;
    // They need threads.
    config.node.blocking_reads = 0;
    let mut terminated = pin!(terminated);
    tokio::select! {
        biased;
        () = &mut terminated => return Ok(()),
        prepared = lifecycle::prepare(&mut config) => prepared.map_err(|failure| failure.message)?,
    }
    let running = Running::open(config, None).await.map_err(|failure| failure.message)?;
    let engine = running.service.engine();
    on_start(Started {
        node: engine.node.clone(),
        handle: engine.handle.clone(),
        group: engine.group.clone(),
        backups: engine.backups.clone().expect("it has opened the store"),
    });
    let ended = tokio::select! {
        biased;
        () = terminated => Ok(()),
        ended = monitor::run(&running.service, &engine) => ended,
    };
    running.stop(ended).await.map_err(|failure| failure.message)
}
