//! [`connect`]: runs a [`Router`] between a handle and the links to the members.

use std::collections::BTreeMap;
use std::future::pending;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use lessor::driver::{Executor, Handle};
use lessor::internal::proxy::{Proxy, ProxyCall};
use lessor::internal::simulation;
use tokio::sync::{mpsc, oneshot};
use tracing::{debug, info};

use super::link::{Event, Link, Writer, cause};
use super::protocol;
use super::router::Router;
use crate::limits::MAX_REQUEST_BYTES;
use crate::transport::handshake::Endpoint;
use crate::transport::platform::{Platform, Task, TokioPlatform};
use crate::{Security, knobs};

/// The settings of a client; see [`connect_with`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ClientConfig {
    /// Where the members [listen for clients](crate::ClientListener), such as `10.0.0.7:7401`. List all of them.
    pub addresses: Vec<String>,
    /// The [name](crate::Config::group) that the group must have. Default: any.
    pub group: Option<String>,
    /// The client's certificate, and the authorities of the members' listeners. Default: no TLS.
    pub security: Security,
    /// After this time a request fails: with `Unknown` if a member may have executed it, and otherwise with
    /// `NotPrimary`, as does the start of a watch.
    /// Default 10 s, which outlasts a member's own timeout.
    pub request_timeout: Duration,
}

impl ClientConfig {
    /// These addresses, with everything else at its default.
    #[must_use]
    pub fn new(addresses: impl IntoIterator<Item: Into<String>>) -> Self {
        Self {
            addresses: addresses.into_iter().map(Into::into).collect(),
            group: None,
            security: Security::default(),
            request_timeout: Duration::from_secs(10),
        }
    }
}

/// Why a client could not connect.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ConnectError {
    /// The list of addresses is empty.
    #[error("there is no address to connect to; list those of all members")]
    NoAddress,
    /// No member has accepted the client. Each address has its reason. If the member or TLS refused, the
    /// [inner error](io::Error::get_ref) is a [`Rejection`](lessor::driver::Rejection).
    #[error("no member accepts this client ({}); check that they run and listen for clients", reasons(.0))]
    Unreachable(Vec<(String, io::Error)>),
}

fn reasons(errors: &[(String, io::Error)]) -> String {
    Vec::from_iter(errors.iter().map(|(address, error)| format!("{address}: {error}"))).join("; ")
}

/// Connects to a group from a process that is not a member. Sessions, locks, elections and watches work on the handle as on
/// a member's own.
///
/// The call returns once a member has accepted the client. From then on the client follows the leader and reconnects by
/// itself, on the current tokio runtime, until it is [stopped](Handle::stop) or its last handle is dropped. That ends
/// only the client.
///
/// Renews and reads move to a new leader unnoticed, and watches report `Lagged`. A write is never repeated: if its
/// connection breaks, it fails with `Unknown`. `promote`, `demote` and `expired` are
/// [rejected](lessor::driver::CallError::Rejected). [`Handle::on_rejection`] also gives the cause of a timeout.
///
/// ```no_run
/// # async fn run() -> Result<(), Box<dyn std::error::Error>> {
/// use lessor::concurrency::{Mutex, Session};
///
/// let leases = lessor_raft::connect(["127.0.0.1:7401", "127.0.0.1:7402", "127.0.0.1:7403"]).await?;
/// let session = Session::new(&leases, lessor::Ttl::from_secs(10)).await?;
/// let guard = Mutex::new(&session, "ledger")?.lock().await?;
/// # Ok(()) }
/// ```
///
/// # Errors
///
/// If every address has failed once, which takes at most 2 s after its name look-up.
///
/// # Panics
///
/// Outside of a tokio runtime, and in one whose timers or I/O are not enabled.
pub fn connect(
    addresses: impl IntoIterator<Item: Into<String>>,
) -> impl Future<Output = Result<Handle, ConnectError>> + Send {
    connect_with(ClientConfig::new(addresses))
}

/// Does the same as [`connect`], with settings such as TLS.
///
/// # Errors
///
/// As [`connect`].
///
/// # Panics
///
/// As [`connect`].
pub async fn connect_with(config: ClientConfig) -> Result<Handle, ConnectError> {
    if config.addresses.is_empty() {
        return Err(ConnectError::NoAddress);
    }
    let platform: Arc<dyn Platform> = Arc::new(TokioPlatform::current());
    let (handle, connected) = start_client(config, &platform, None);
    match connected.await {
        Ok(result) => result.map(|()| handle),
        // The runtime is shutting down, and this future with it.
        Err(_) => pending().await,
    }
}

/// Starts a client. Returns its handle, and a receiver for the result of the first connection attempts.
pub fn start_client(
    config: ClientConfig,
    platform: &Arc<dyn Platform>,
    simulated: Option<Arc<dyn simulation::ExecutorPlatform>>,
) -> (Handle, oneshot::Receiver<Result<(), ConnectError>>) {
    let ClientConfig { addresses, group, security, request_timeout } = config;
    let (proxy, handle) = Proxy::new(simulated);
    let (events, inbox) = mpsc::channel(knobs::UNREAD_REPLIES.get());
    let endpoint = Endpoint::new(platform.clone(), security);
    let hello = protocol::hello(group.as_deref());
    let link = |(position, address)| {
        let hello = hello.clone();
        let endpoint = endpoint.clone();
        let events = events.clone();
        Task::spawn(&**platform, Link { position, address, hello, endpoint, events }.run())
    };
    let (opened, connected) = oneshot::channel();
    let client = Client {
        _links: addresses.iter().cloned().enumerate().map(link).collect(),
        router: Router::new(request_timeout),
        executor: handle.executor().clone(),
        platform: platform.clone(),
        writers: BTreeMap::new(),
        opening: Some((opened, BTreeMap::new())),
        addresses,
    };
    platform.spawn_detached(Box::pin(client.run(proxy, inbox)));
    (handle.with_max_request_bytes(MAX_REQUEST_BYTES), connected)
}

struct Client {
    router: Router,
    executor: Executor,
    platform: Arc<dyn Platform>,
    addresses: Vec<String>,
    writers: BTreeMap<usize, Writer>,
    /// The caller of `connect` and the errors of the links that have failed, until `connect` returns.
    opening: Option<(Opened, BTreeMap<usize, io::Error>)>,
    _links: Vec<Task>,
}

type Opened = oneshot::Sender<Result<(), ConnectError>>;

impl Client {
    async fn run(mut self, mut proxy: Proxy, mut inbox: mpsc::Receiver<(usize, Event)>) {
        let mut is_stopping = false;
        while !is_stopping || self.router.has_requests() && !proxy.is_aborted() {
            let deadline = self.router.poll_timeout();
            let executor = &self.executor;
            let due = async {
                let Some(deadline) = deadline else { return pending().await };
                executor.sleep(deadline.saturating_since(executor.now())).await;
            };
            tokio::select! {
                biased;
                // Events come before calls, so that no call goes to a connection that is known to be closed.
                Some((link, event)) = inbox.recv() => self.handle_event(link, event),
                call = proxy.recv(), if !is_stopping => match call {
                    Some(call) => {
                        if let ProxyCall::Request(_, request, ..) = &call {
                            self.platform.observe_request(request);
                        }
                        self.router.handle_call(self.executor.now(), call);
                    }
                    None => is_stopping = true,
                },
                () = due => {
                    if let Some(probe) = self.router.handle_timeout(self.executor.now()) {
                        self.platform.observe_request(&probe);
                    }
                }
            }
            self.flush();
            self.platform.observe_pending(&|| self.router.pending());
        }
    }

    fn handle_event(&mut self, link: usize, event: Event) {
        let address = &self.addresses[link];
        match event {
            Event::Reply(reply) => self.router.handle_reply(self.executor.now(), link, reply),
            Event::Connected(member, view, writer) => {
                debug!(address, member = member.0, "connected to a member");
                self.writers.insert(link, writer);
                self.router.handle_connected(link, member, view);
            }
            Event::Closed(error) => {
                match self.writers.remove(&link) {
                    Some(_) => info!(address, %error, "lost the connection to a member"),
                    None => debug!(address, %error, "cannot connect to a member"),
                }
                self.router.handle_failure(link, cause(address, &error));
                if let Some((_, failed)) = &mut self.opening {
                    failed.insert(link, error);
                }
            }
        }
        self.finish_opening();
    }

    /// Lets `connect` return once the leader is connected or every address was tried. A watch that began at another
    /// member would lag.
    fn finish_opening(&mut self) {
        let is_decided = |(_, failed): &mut (Opened, BTreeMap<usize, io::Error>)| {
            let is_tried = |link| failed.contains_key(&link) || self.writers.contains_key(&link);
            self.router.is_at_leader() || (0..self.addresses.len()).all(is_tried)
        };
        if let Some((opened, failed)) = self.opening.take_if(is_decided) {
            let errors =
                failed.into_iter().map(|(link, error)| (self.addresses[link].clone(), error));
            let error =
                (!self.router.is_connected()).then(|| ConnectError::Unreachable(errors.collect()));
            let _ = opened.send(error.map_or(Ok(()), Err));
        }
    }

    fn flush(&mut self) {
        while let Some((link, frame)) = self.router.poll_frame() {
            let writer = self.writers.get_mut(&link).expect("the router uses only open links");
            if !writer.send(frame, self.router.calls_in_flight(link)) {
                self.writers.remove(&link);
                self.router.handle_disconnected(link);
            }
        }
    }
}
