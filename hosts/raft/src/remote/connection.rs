//! Serves the calls of one client. Replies that the client does not read are bounded by its connection's own limits.

use std::collections::BTreeMap;
use std::convert::{Infallible, identity};
use std::io;
use std::pin::pin;
use std::time::Duration;

use futures_util::future::{AbortHandle, abortable};
use futures_util::stream::{self, FuturesUnordered, StreamExt as _};
use lessor::driver::{Rejection, RejectionKind};
use lessor::internal::proxy::{QUEUES, Scope, Subscription};
use lessor::{LogIndex, Request, RequestError};
use tokio::sync::{Semaphore, SemaphorePermit, mpsc};

use super::protocol::{Call, Cost, EventRecord, Load, Reply, View};
use super::server::{ClientServer, Engine};
use crate::knobs;
use crate::limits::MAX_CALL_BYTES;
use crate::transport::frame::{Connection, FrameReader};
use crate::transport::platform::timeout;

/// A connection is closed if its reply queue stays full for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);

/// Returns why the connection has ended.
pub(super) async fn serve(
    Connection { reader, mut writer }: Connection,
    server: &ClientServer,
    engine: &dyn Engine,
    view: View,
) -> io::Error {
    let large_replies = Semaphore::new(1);
    let (replies, mut queued) = mpsc::channel(knobs::QUEUED_REPLIES.get());
    let client = Client { server, engine, replies, large_replies: &large_replies };
    tokio::select! {
        biased;
        Err(error) = writer.send_loop(&mut queued, identity::<Frame<'_>>) => error,
        Err(error) = client.view_loop(view) => error,
        Err(error) = client.dispatch_loop(reader) => error,
    }
}

struct Client<'a> {
    server: &'a ClientServer,
    engine: &'a dyn Engine,
    replies: mpsc::Sender<Frame<'a>>,
    /// One reply of unbounded size is built or buffered at a time.
    large_replies: &'a Semaphore,
}

struct Frame<'a> {
    bytes: Vec<u8>,
    _turn: Option<SemaphorePermit<'a>>,
}

impl AsRef<[u8]> for Frame<'_> {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl<'a> Client<'a> {
    async fn view_loop(&self, mut view: View) -> io::Result<Infallible> {
        loop {
            view = self.server.next_view(view).await;
            self.send(&Reply::View(view), None).await?;
        }
    }

    async fn dispatch_loop(&self, reader: FrameReader) -> io::Result<Infallible> {
        let mut frames = pin!(stream::unfold(reader, |mut reader| async move {
            Some((reader.read(MAX_CALL_BYTES).await, reader))
        }));
        let mut running = FuturesUnordered::new();
        let mut load = Load::default();
        let mut in_flight = BTreeMap::<u64, (Cost, AbortHandle)>::new();
        loop {
            let frame = tokio::select! {
                biased;
                Some(finished) = running.next() => {
                    if let Ok((id, result)) = finished {
                        let result: io::Result<()> = result;
                        result?;
                        in_flight.remove(&id).iter().for_each(|(cost, _)| load.remove(*cost));
                    }
                    continue;
                }
                Some(frame) = frames.next() => frame?,
            };
            if frame.is_empty() {
                continue;
            }
            let (id, call) =
                Call::decode(&frame).ok_or_else(|| io::Error::other("malformed call"))?;
            let cost = Cost::of(&call, &frame);
            if let Call::Unwatch = call {
                if let Some((Cost::Watch, watch)) = in_flight.get(&id) {
                    watch.abort();
                    in_flight.remove(&id);
                    load.remove(cost);
                }
            } else if in_flight.contains_key(&id) || !load.try_add(cost) {
                return Err(io::Error::other(
                    "the client repeats an ID, or has too many calls in flight",
                ));
            } else {
                let (work, abort) = abortable(async move { (id, self.dispatch(id, call).await) });
                in_flight.insert(id, (cost, abort));
                // The calls share one task, whose tokio budget would make every ready call yield in turn.
                running.push(tokio::task::unconstrained(work));
            }
        }
    }

    async fn dispatch(&self, id: u64, call: Call) -> io::Result<()> {
        match call {
            Call::Request(request) => self.request(id, request).await,
            Call::Watch(scope, min_index) => self.watch(id, scope.into(), min_index).await,
            Call::Unwatch => unreachable!("the loop handles it"),
        }
    }

    async fn request(&self, id: u64, request: Request) -> io::Result<()> {
        let is_large = matches!(
            request,
            Request::Lookup { .. } | Request::Items { .. } | Request::Leases { .. }
        );
        let turn = self.turn(is_large).await;
        let outcome = if let Request::Promote | Request::Demote = request {
            let why = "a client cannot move the leadership; use `lessor-raft transfer`";
            Err(Rejection::new(RejectionKind::Forbidden, why))
        } else {
            self.engine.request(request).await
        };
        let reply = match outcome {
            // It is the member that has stopped, not the client.
            Ok(Err(RequestError::Stopped)) => {
                Reply::Response(id, Err(RequestError::NotPrimary { leader: None }))
            }
            Ok(response) => Reply::Response(id, response),
            Err(why) => Reply::rejection(id, &why),
        };
        self.send(&reply, turn).await
    }

    async fn watch(&self, id: u64, scope: Scope, min_index: LogIndex) -> io::Result<()> {
        // Locks must not wait for a large read.
        let is_large = matches!(&scope, Scope::Prefix(prefix) if !prefix.key().starts_with(QUEUES));
        if is_large && min_index > LogIndex(0) {
            // The log may never reach the index, so the watch waits for it before it takes the permit for large
            // replies.
            self.subscribe(Scope::Item(QUEUES.into()), min_index).await?;
        }
        let mut turn = self.turn(is_large).await;
        let mut events = self.subscribe(scope, min_index).await?;
        while let Some((index, event)) = events.recv().await
            && let Some(event) = EventRecord::of(event)
        {
            self.send(&Reply::Event(id, index, event), turn.take()).await?;
        }
        self.send(&Reply::Lagged(id), None).await
    }

    async fn subscribe(&self, scope: Scope, min_index: LogIndex) -> io::Result<Subscription> {
        let handle =
            self.engine.handle().ok_or_else(|| io::Error::other("the member has ended"))?;
        Subscription::open(&handle, scope, min_index, knobs::UNSENT_EVENTS.get())
            .await
            .map_err(io::Error::other)
    }

    async fn turn(&self, is_large: bool) -> Option<SemaphorePermit<'a>> {
        if is_large { self.large_replies.acquire().await.ok() } else { None }
    }

    async fn send(&self, reply: &Reply, turn: Option<SemaphorePermit<'a>>) -> io::Result<()> {
        let queued = self.replies.send(Frame { bytes: reply.encode(), _turn: turn });
        let queued = timeout(self.server.platform(), STALL_TIMEOUT, queued).await;
        queued.map(drop).map_err(|_| io::Error::other("the client does not read its replies"))
    }
}
