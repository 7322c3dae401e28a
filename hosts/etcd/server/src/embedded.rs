//! The service over any byte streams, with the clock and tasks of the current tokio runtime.

use std::pin::pin;
use std::sync::{Arc, Weak};

use futures_util::stream::{BoxStream, select_all};
use futures_util::{Stream, StreamExt as _};
use lessor::MemberId;
use lessor::driver::Handle;
use lessor_etcd::{Node, Replica, Settings};
use lessor_raft::Group;
use lessor_raft::internal::{self, BackupSource};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::Semaphore;

use crate::config::Config;
pub use crate::connection::{Handler, Interceptor};
use crate::engine::Engine;
pub use crate::failure::Failure;
use crate::service::{Process, Service};
use crate::{connection, lifecycle};

/// A running member whose store is a `KeyStore`.
pub struct Member {
    /// The member's ID.
    pub id: MemberId,
    /// The URL that the member list gives to clients.
    pub client_url: String,
    /// The handle of the member's engine. It must forward requests to the leader.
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
    let connections = connections.map(|stream| (stream, None));
    // The program that has opened the member gets its error from the handle.
    let _ = run(Options::for_member(member), connections, |_| {}, terminated).await;
}

/// What [`run`] starts.
pub struct Options {
    pub(crate) config: Config,
    pub(crate) process: Process,
    /// A member that is already running. With `None`, the server opens its data directory.
    pub member: Option<Member>,
}

impl Options {
    /// Returns the options to serve a running member with the default flags, and without listening on a port.
    #[must_use]
    pub fn for_member(member: Member) -> Self {
        let config = Config::embedded(member.id, member.client_url.clone());
        Self { config, process: Process::default(), member: Some(member) }
    }

    /// Gives access to the node's settings, to set values that no flag allows.
    pub fn settings(&mut self) -> &mut Settings {
        &mut self.config.node
    }
}

/// Measures the bounded resources of a server.
#[derive(Clone)]
pub struct Load {
    service: Weak<Service>,
    permits: Arc<Semaphore>,
}

impl Load {
    /// Returns the resources that are in use, each with its amount.
    #[must_use]
    pub fn busy(&self) -> Vec<(&'static str, usize)> {
        let Some(service) = self.service.upgrade() else { return Vec::new() };
        let native = service.config.max_connections as usize - self.permits.available_permits();
        let others = [
            ("native connections", native),
            ("subscribers", service.engine().replica.subscribers()),
            ("waiters", service.engine().node.has_waiters().into()),
        ];
        service.admission.load().into_iter().chain(others).filter(|(_, used)| *used > 0).collect()
    }
}

/// What serves the calls of a member that [`run`] has started.
#[derive(Clone)]
pub struct Started {
    /// Serves etcd's RPCs.
    pub node: Node,
    /// Serves native requests.
    pub handle: Handle,
    /// The member's view of the group.
    pub group: Group,
    /// The source of backups for `snapshot save`. `None` if another program has opened the member.
    pub backups: Option<BackupSource>,
    /// Measures the server's resources.
    pub load: Load,
}

/// Runs the server until its member ends, `terminated` completes or `connections` ends. It serves those connections
/// besides its ports, each through its interceptor. `on_start` is called again after each defragmentation.
pub async fn run<S: AsyncRead + AsyncWrite + Send + Unpin + 'static>(
    Options { config, process, member }: Options,
    connections: impl Stream<Item = (S, Option<Interceptor>)>,
    mut on_start: impl FnMut(Started),
    terminated: impl Future<Output = ()>,
) -> Result<(), Failure> {
    let listeners = listen(&config).await?;
    let permits =
        Arc::new(Semaphore::new((config.max_connections as usize).min(Semaphore::MAX_PERMITS)));
    let engine = member.map(|it| Engine::new(it.handle, it.group, it.replica, &config));
    let on_engine = |service: &Arc<Service>| {
        let engine = service.engine();
        on_start(Started {
            node: engine.node.clone(),
            handle: engine.handle.clone(),
            group: engine.group.clone(),
            backups: engine.backups.clone(),
            load: Load { service: Arc::downgrade(service), permits: permits.clone() },
        });
    };
    let accept = |service| accept(listeners, connections, service);
    lifecycle::run(config, engine, process, permits.clone(), accept, on_engine, terminated).await
}

/// Returns a stream that never yields a connection, for a server that serves only its ports.
pub fn no_connections() -> impl Stream<Item = (tokio::io::Empty, Option<Interceptor>)> {
    futures_util::stream::pending()
}

/// Each connection, and whether its listener serves RPCs.
type Listeners = Vec<BoxStream<'static, (std::io::Result<internal::Stream>, bool)>>;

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

async fn accept<S: AsyncRead + AsyncWrite + Send + Unpin + 'static>(
    listeners: Listeners,
    connections: impl Stream<Item = (S, Option<Interceptor>)>,
    service: Arc<Service>,
) {
    let mut listeners = select_all(listeners);
    let mut connections = pin!(connections);
    loop {
        let (stream, serves_rpcs, interceptor): (Box<dyn connection::Stream>, _, _) = tokio::select! {
            biased;
            Some((Ok(stream), serves_rpcs)) = listeners.next() => (Box::new(stream), serves_rpcs, None),
            next = connections.next() => match next {
                Some((stream, interceptor)) => (Box::new(stream), true, interceptor),
                None => return,
            },
        };
        let served = service.clone();
        service.config.platform.spawn_detached(Box::pin(async move {
            // A client that disconnects is not a failure of the server.
            let _ = connection::serve(stream, "a client", served, serves_rpcs, interceptor).await;
        }));
    }
}
