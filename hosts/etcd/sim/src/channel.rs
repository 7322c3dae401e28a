//! A gRPC channel to the simulated members.

use std::fmt::{self, Debug};
use std::io;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};

use futures_util::future::BoxFuture;
use http::{Request, Response, Uri};
use hyper_util::rt::TokioIo;
use lessor::MemberId;
use tokio::sync::mpsc;
use tonic::body::Body;
use tonic::transport::Endpoint;
use tonic::transport::channel::Change;
use tower::{BoxError, Service, ServiceExt as _, service_fn};

use crate::Client;

/// A channel for any tonic client. Like tonic's balanced channel, it sends each call to a random member, even one that
/// is down, and reconnects at the next call.
#[derive(Clone)]
pub struct Channel {
    endpoints: Arc<Mutex<Endpoints>>,
    open: Arc<dyn Fn(&Endpoint) -> tonic::transport::Channel + Send + Sync>,
    random: Arc<dyn Fn() -> u64 + Send + Sync>,
}

struct Endpoints {
    changes: mpsc::Receiver<Change<Uri, Endpoint>>,
    current: Vec<(Uri, tonic::transport::Channel)>,
}

pub(crate) type Updater = mpsc::Sender<Change<Uri, Endpoint>>;

pub(crate) fn url(member: MemberId) -> String {
    format!("http://member-{member}:2379")
}

impl Channel {
    /// A channel to all members. `configure` can give each endpoint timeouts and keep-alive pings.
    ///
    /// # Panics
    ///
    /// If the test has not begun with [`simulation`](crate::simulation).
    pub fn new<S: Debug + Send + 'static>(
        client: &Client<S>,
        configure: impl Fn(Endpoint) -> Endpoint,
    ) -> Self {
        let urls = crate::endpoints(client);
        let (channel, updater) = Self::balanced(client, urls.len());
        for url in urls {
            let endpoint = configure(Endpoint::from_shared(url).expect("it is a URL"));
            updater
                .try_send(Change::Insert(endpoint.uri().clone(), endpoint))
                .expect("there is room for all");
        }
        channel
    }

    /// A channel without endpoints, as from tonic's `balance_channel`.
    pub(crate) fn balanced<S: Debug + Send + 'static>(
        client: &Client<S>,
        capacity: usize,
    ) -> (Self, Updater) {
        let (updater, changes) = mpsc::channel(capacity);
        let dialer = client.clone();
        let executor = client.handle().executor().clone();
        let open = move |endpoint: &Endpoint| {
            let dialer = dialer.clone();
            endpoint.connect_with_connector_lazy(service_fn(move |uri| dial(dialer.clone(), uri)))
        };
        let channel = Self {
            endpoints: Arc::new(Mutex::new(Endpoints { changes, current: Vec::new() })),
            open: Arc::new(open),
            random: Arc::new(move || executor.random()),
        };
        (channel, updater)
    }

    fn pick(&self) -> Option<tonic::transport::Channel> {
        let Endpoints { changes, current } = &mut *self.endpoints.lock().expect("no holder panics");
        while let Ok(change) = changes.try_recv() {
            let (Change::Insert(uri, _) | Change::Remove(uri)) = &change;
            current.retain(|(other, _)| other != uri);
            if let Change::Insert(uri, endpoint) = change {
                current.push((uri, (self.open)(&endpoint)));
            }
        }
        let position = (self.random)().checked_rem(current.len() as u64)?;
        current.get(usize::try_from(position).ok()?).map(|(_, channel)| channel.clone())
    }
}

async fn dial<S: Debug + Send + 'static>(
    client: Client<S>,
    uri: Uri,
) -> io::Result<TokioIo<tokio::io::DuplexStream>> {
    let member = uri.host().and_then(|host| host.strip_prefix("member-")?.parse().ok());
    let member = member.map(MemberId).filter(|member| client.members().contains(member));
    let unknown = || {
        io::Error::other(format!("{uri} is no simulated member; use one like {}", url(MemberId(1))))
    };
    Ok(TokioIo::new(client.connect_to_member(member.ok_or_else(unknown)?).await?))
}

impl Service<Request<Body>> for Channel {
    type Response = Response<Body>;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<Response<Body>, BoxError>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let picked = self.pick();
        Box::pin(async move {
            Ok(picked.ok_or("the channel has no endpoint; add one")?.oneshot(request).await?)
        })
    }
}

impl Debug for Channel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Channel").finish_non_exhaustive()
    }
}
