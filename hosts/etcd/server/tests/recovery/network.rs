//! Connections with latency. Those of an isolated host stall until it is back.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use futures_util::{StreamExt as _, stream};
use lessor_raft::simulation::{Listener, Stream};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, duplex, split};
use tokio::sync::mpsc;

use crate::world::{World, lock};

const WINDOW_BYTES: usize = 64 << 10;

/// A host has one address.
#[derive(Default)]
pub(crate) struct Network {
    pub(crate) isolated: BTreeSet<String>,
    pub(crate) max_latency_millis: u64,
    listeners: BTreeMap<String, mpsc::UnboundedSender<Stream>>,
}

impl Network {
    pub(crate) fn listen(&mut self, address: &str) -> Listener {
        let (sender, mut accepted) = mpsc::unbounded_channel();
        self.listeners.insert(address.to_owned(), sender);
        stream::poll_fn(move |cx| accepted.poll_recv(cx)).map(Ok).boxed()
    }
}

pub(crate) async fn connect(world: &Arc<World>, from: &str, to: &str) -> io::Result<Stream> {
    let link = Link { world: world.clone(), ends: [from, to].map(str::to_owned) };
    link.cross().await;
    let ((caller, near), (callee, far)) = (duplex(WINDOW_BYTES), duplex(WINDOW_BYTES));
    let listener = lock(&world.network).listeners.get(to).cloned();
    listener
        .and_then(|it| it.send(Box::new(callee)).ok())
        .ok_or(io::ErrorKind::ConnectionRefused)?;
    let (near, far) = (split(near), split(far));
    tokio::spawn(link.clone().relay(near.0, far.1));
    tokio::spawn(link.relay(far.0, near.1));
    Ok(Box::new(caller))
}

#[derive(Clone)]
struct Link {
    world: Arc<World>,
    ends: [String; 2],
}

impl Link {
    async fn cross(&self) {
        let latency = lock(&self.world.network).max_latency_millis;
        self.world.wait_up_to(latency).await;
        while self.ends.iter().any(|end| lock(&self.world.network).isolated.contains(end)) {
            self.world.wait_up_to(1_000).await;
        }
    }

    async fn relay(
        self,
        mut from: impl AsyncRead + Unpin,
        mut to: impl AsyncWrite + Unpin,
    ) -> io::Result<()> {
        let mut bytes = Vec::with_capacity(WINDOW_BYTES);
        while from.read_buf(&mut bytes).await? > 0 {
            self.cross().await;
            to.write_all(&bytes).await?;
            bytes.clear();
        }
        to.shutdown().await
    }
}
