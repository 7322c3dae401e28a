//! The service over any byte streams, with the clock and tasks of the current tokio runtime.

use std::convert::Infallible;
use std::pin::pin;
use std::sync::{Arc, Weak};

use clap::Parser as _;
use futures_util::stream::{BoxStream, select_all};
use futures_util::{Stream, StreamExt as _};
use lessor::MemberId;
use lessor::driver::Handle;
use lessor_etcd::{Node, Replica, Settings};
use lessor_raft::Group;
use lessor_raft::machine::BackupSource;
use lessor_raft::simulation::{self, Platform};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::Semaphore;

use crate::config::Config;
pub use crate::connection::{Handler, Interceptor};
use crate::engine::Engine;
use crate::flags::Args;
use crate::recorder::Metrics;
use crate::series::Statistics;
use crate::service::{FAREWELL, Process, Service};
use crate::{connection, monitor, native, rpc, serving};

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
    serve_intercepted(member, connections.map(|stream| (stream, None)), terminated).await;
}

/// As [`serve`], and a connection's requests go through its interceptor. Not a stable API.
pub async fn serve_intercepted<S: AsyncRead + AsyncWrite + Send + Unpin + 'static>(
    Member { id, client_url, handle, group, replica }: Member,
    connections: impl Stream<Item = (S, Option<Interceptor>)>,
    terminated: impl Future<Output = ()>,
) {
    let config = Config::embedded(id, client_url);
    let engine = Engine::new(handle, group, replica, &config);
    let accept = async |service: Arc<Service>| {
        let mut connections = pin!(connections);
        while let Some((stream, interceptor)) = connections.next().await {
            let stream = Box::new(stream);
            tokio::spawn(connection::serve(stream, "a client", service.clone(), true, interceptor));
        }
    };
    attach(config, engine, Process::default(), accept, terminated).await;
}

/// Initialises what all servers of a process share. Otherwise the first of them does, and its run differs from the others.
pub fn preload() {
    rpc::json::load_schema();
    drop(Metrics::new());
}

/// A server with its flags, for a member that another program opens.
pub struct Server {
    config: Config,
    /// Whether `/metrics` has the server's own metrics. Default false.
    pub has_metrics: bool,
}

impl Server {
    /// Its ports are those of `platform`. The error is the program's last message.
    pub fn new(platform: Arc<dyn Platform>, flags: &str) -> Result<Self, String> {
        Ok(Self { config: configure(platform, flags)?, has_metrics: false })
    }

    /// For values that no flag allows.
    pub fn settings(&mut self) -> &mut Settings {
        &mut self.config.node
    }

    /// As [`serve`], on the ports that the flags name. It cannot defragment, or take a snapshot.
    pub async fn serve(
        self,
        Member { handle, group, replica, .. }: Member,
        on_start: impl FnOnce(Load),
        terminated: impl Future<Output = ()>,
    ) -> Result<(), String> {
        let Self { config, has_metrics } = self;
        let (listeners, permits) = (listen(&config).await?, permits(&config));
        let native_port = native::bind(&config, permits.clone()).await?;
        let engine = Engine::new(handle, group, replica.clone(), &config);
        let accept = async |service: Arc<Service>| {
            on_start(Load { service: Arc::downgrade(&service), permits, replica });
            native::spawn(native_port, &service);
            accept(listeners, service).await;
        };
        let metrics = has_metrics.then(Metrics::new);
        let statistics = Statistics::register(metrics.as_ref());
        let process = Process { metrics, statistics, ..Process::default() };
        attach(config, engine, process, accept, terminated).await;
        Ok(())
    }
}

/// Measures the bounded resources of a [`Server`].
#[derive(Clone)]
pub struct Load {
    service: Weak<Service>,
    permits: Arc<Semaphore>,
    replica: Replica,
}

impl Load {
    /// Those that are in use, with their amount.
    #[must_use]
    pub fn busy(&self) -> Vec<(&'static str, usize)> {
        let Some(service) = self.service.upgrade() else { return Vec::new() };
        let native = service.config.max_connections as usize - self.permits.available_permits();
        let others = [
            ("native connections", native),
            ("subscribers", self.replica.subscribers()),
            ("waiters", service.engine().node.has_waiters().into()),
        ];
        service.admission.load().into_iter().chain(others).filter(|(_, used)| *used > 0).collect()
    }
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

/// Runs the program with these flags on a simulated machine. `on_start` is called again after each defragmentation. The
/// error is its last message.
pub async fn run(
    platform: Arc<dyn Platform>,
    flags: &str,
    mut on_start: impl FnMut(Started),
    terminated: impl Future<Output = ()>,
) -> Result<(), String> {
    let config = configure(platform, flags)?;
    let (listeners, permits) = (listen(&config).await?, permits(&config));
    let on_engine = |engine: &Engine| {
        on_start(Started {
            node: engine.node.clone(),
            handle: engine.handle.clone(),
            group: engine.group.clone(),
            backups: engine.backups.clone().expect("it has opened the store"),
        });
    };
    let accept = |service| accept(listeners, service);
    let ended = serving::run(config, Process::default(), permits, accept, on_engine, terminated);
    ended.await.map_err(|failure| failure.message)
}

fn configure(platform: Arc<dyn Platform>, flags: &str) -> Result<Config, String> {
    let args = Args::try_parse_from(["lessor-server"].into_iter().chain(flags.split_whitespace()));
    let mut config =
        Config::new(args.map_err(|error| error.to_string())?, platform, &mut Vec::new())
            .map_err(|failure| failure.message)?;
    // They need threads.
    config.node.blocking_reads = 0;
    Ok(config)
}

fn permits(config: &Config) -> Arc<Semaphore> {
    Semaphore::new(config.max_connections as usize).into()
}

/// Each connection, and whether its listener serves RPCs.
type Listeners = Vec<BoxStream<'static, (std::io::Result<simulation::Stream>, bool)>>;

async fn listen(config: &Config) -> Result<Listeners, String> {
    let mut listeners = Vec::new();
    for (urls, serves_rpcs) in [(&config.client_urls, true), (&config.metrics_urls, false)] {
        for url in urls {
            let listener = config.platform.listen(&url.address).await;
            let listener = listener.map_err(|error| format!("cannot listen on {url}: {error}"))?;
            listeners.push(listener.map(move |stream| (stream, serves_rpcs)).boxed());
        }
    }
    Ok(listeners)
}

async fn accept(listeners: Listeners, service: Arc<Service>) -> Infallible {
    let mut connections = select_all(listeners);
    while let Some((Ok(stream), serves_rpcs)) = connections.next().await {
        let served = service.clone();
        service.config.platform.spawn_detached(Box::pin(async move {
            // A client that leaves is no failure of the server.
            let _ =
                connection::serve(Box::new(stream), "a client", served, serves_rpcs, None).await;
        }));
    }
    std::future::pending().await
}

/// Serves an engine that another program has opened.
async fn attach<A: Future<Output = ()>>(
    config: Config,
    engine: Engine,
    process: Process,
    accept: impl FnOnce(Arc<Service>) -> A,
    terminated: impl Future<Output = ()>,
) {
    let Ok(status) = engine.group.status().await else { return };
    let service = Arc::new(Service::new(config, engine, status, process));
    let engine = service.engine();
    tokio::select! {
        biased;
        () = terminated => {}
        _ = monitor::run(&service, &engine) => {}
        () = accept(service.clone()) => {}
    }
    let _ = service.stop().await;
    tokio::time::sleep(FAREWELL).await;
}
