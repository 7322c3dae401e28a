//! The Watch service: runs [`Watches`] between a stream of requests and the replica.

use futures_util::stream::{self, BoxStream, Fuse, Stream, StreamExt as _};
use lessor::Instant;

use super::Node;
use crate::Error;
use crate::proto::etcdserverpb::watch_request::RequestUnion;
use crate::proto::etcdserverpb::{WatchRequest, WatchResponse};
use crate::watches::{Polled, Watches};

impl Node {
    /// Serves one watch stream. The stream ends after an error, or once `requests` has ended and no watch is left.
    ///
    /// It reads the history only when it is polled, so a client that does not read costs no memory.
    pub fn watch<S>(
        &self,
        requests: S,
    ) -> impl Stream<Item = Result<WatchResponse, Error>> + Send + use<S>
    where
        S: Stream<Item = WatchRequest> + Send + 'static,
    {
        let stream = WatchStream {
            node: self.clone(),
            requests: requests.boxed().fuse(),
            watches: Watches::new(self.0.settings.watch_batch_bytes, self.0.replica.subscriber()),
            progress_at: self.next_progress(),
        };
        stream::try_unfold(stream, |mut stream| async move {
            Ok(stream.next().await?.map(|response| (response, stream)))
        })
    }

    fn next_progress(&self) -> Instant {
        self.0.handle.executor().now().saturating_add(self.0.settings.progress_interval)
    }
}

struct WatchStream {
    node: Node,
    requests: Fuse<BoxStream<'static, WatchRequest>>,
    watches: Watches,
    progress_at: Instant,
}

impl WatchStream {
    async fn next(&mut self) -> Result<Option<WatchResponse>, Error> {
        let Self { node, requests, watches, progress_at } = self;
        let replica = &node.0.replica;
        let executor = node.0.handle.executor();
        let mut wanted = Some(0);
        loop {
            if let Some(response) = watches.poll_response() {
                return Ok(Some(WatchResponse {
                    header: node.complete(response.header),
                    ..response
                }));
            }
            if requests.is_done() && watches.is_empty() {
                return Ok(None);
            }
            if executor.now() >= *progress_at {
                *progress_at = node.next_progress();
                watches.handle_progress_timeout();
                wanted = Some(0);
            }
            tokio::select! {
                biased;
                request = requests.next(), if !requests.is_done() => {
                    let Some(request) = request.and_then(|it| it.request_union) else { continue };
                    if !matches!(request, RequestUnion::CancelRequest(_)) {
                        // etcd's Go client gives up its watches after `NoLeader`, but reconnects after other errors.
                        let caught_up = node.catch_up().await;
                        caught_up.map_err(|error| if error == Error::NoLeader { Error::Lagging } else { error })?;
                    }
                    watches.handle_request(replica.revision(), request);
                    wanted = Some(0);
                }
                reached = replica.wait_for_revision(wanted.unwrap_or(0)), if wanted.is_some() => {
                    reached?;
                    match replica.read(|view, _| watches.advance(view)).await? {
                        Polled::Responded => {}
                        Polled::Busy => tokio::task::yield_now().await,
                        Polled::IdleUntil(revision) => wanted = revision,
                    }
                }
                () = watches.woken() => wanted = Some(0),
                () = executor.sleep(progress_at.saturating_since(executor.now())) => {}
            }
        }
    }
}
