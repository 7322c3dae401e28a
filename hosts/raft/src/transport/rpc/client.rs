//! Concurrent calls over one connection. A call is never repeated, and the connection is never reopened.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};

use tokio::sync::{mpsc, oneshot};

use super::{Call, Reply};
use crate::transport::frame::Connection;
use crate::transport::platform::{Platform, Task};
use crate::{Refusal, knobs, lock};

/// An RPC client. Dropping it closes the connection, and fails the calls in flight.
pub(crate) struct Client {
    queue: mpsc::Sender<Outgoing>,
    next_id: AtomicU64,
    connect_error: Arc<OnceLock<io::Error>>,
    _task: Task,
}

pub(crate) enum RpcError {
    /// The member has not seen the call.
    NotSent(io::Error),
    /// The member may have carried the call out.
    NoReply,
}

enum Outgoing {
    Call(u64, Call, oneshot::Sender<Reply>),
    Cancel(u64),
}

impl Client {
    pub(crate) fn new(
        platform: &dyn Platform,
        connect: impl Future<Output = io::Result<Connection>> + Send + 'static,
    ) -> Self {
        let (queue, mut queued) = mpsc::channel(knobs::UNSENT_CALLS.get());
        let connect_error = Arc::new(OnceLock::new());
        let failure = connect_error.clone();
        let task = Task::spawn(platform, async move {
            match connect.await {
                Ok(connection) => run(connection, &mut queued).await,
                Err(error) => drop(failure.set(error)),
            }
        });
        Self { queue, next_id: AtomicU64::new(0), connect_error, _task: task }
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.queue.is_closed()
    }

    pub(crate) fn call(&self, call: Call) -> impl Future<Output = Result<Reply, RpcError>> + use<> {
        let queue = self.queue.clone();
        let connect_error = self.connect_error.clone();
        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        async move {
            let (sender, reply) = oneshot::channel();
            let is_queued = queue.send(Outgoing::Call(id, call, sender)).await.is_ok();
            let mut cancel = CancelOnDrop { queue, id: Some(id) };
            let reply = reply.await;
            cancel.id.take();
            reply.map_err(|_| match connect_error.get() {
                Some(error) => RpcError::NotSent(match Refusal::of(error) {
                    Some(refusal) => io::Error::other(refusal.clone()),
                    None => io::Error::new(error.kind(), error.to_string()),
                }),
                None if is_queued => RpcError::NoReply,
                None => RpcError::NotSent(io::ErrorKind::NotConnected.into()),
            })
        }
    }
}

struct CancelOnDrop {
    queue: mpsc::Sender<Outgoing>,
    id: Option<u64>,
}

impl Drop for CancelOnDrop {
    fn drop(&mut self) {
        if let Some(id) = self.id {
            // If the queue is full, the call times out at the member.
            let _ = self.queue.try_send(Outgoing::Cancel(id));
        }
    }
}

async fn run(
    Connection { mut reader, mut writer }: Connection,
    queue: &mut mpsc::Receiver<Outgoing>,
) {
    let in_flight = Mutex::new(BTreeMap::new());
    let encode = |outgoing| match outgoing {
        Outgoing::Call(id, call, caller) => {
            lock(&in_flight).insert(id, caller);
            call.encode(id)
        }
        Outgoing::Cancel(id) => {
            lock(&in_flight).remove(&id);
            Call::Cancel.encode(id)
        }
    };
    let recv_loop = async {
        while let Ok(frame) = reader.next().await
            && let Some((id, reply)) = Reply::decode(&frame)
        {
            if let Some(caller) = lock(&in_flight).remove(&id) {
                let _ = caller.send(reply);
            }
        }
    };
    tokio::select! {
        biased;
        () = recv_loop => {}
        _ = writer.send_loop(queue, encode) => {}
    }
}
