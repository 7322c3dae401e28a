//! Accepts connections, up to a limit, and reads their messages or serves their calls.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::StreamExt as _;
use lessor::MemberId;
use tokio::sync::mpsc;
use tracing::warn;

use super::frame::Connection;
use super::handshake::{Endpoint, Hello};
use super::platform::{Listener, Stream, Task};
use super::rpc::server::{self, Service};

const MAX_CONNECTIONS: usize = 256;
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(200);

pub(super) struct Acceptor {
    pub(super) endpoint: Endpoint,
    pub(super) own: Hello,
    pub(super) inbox: mpsc::Sender<(MemberId, Inbound)>,
    pub(super) service: Arc<OnceLock<Service>>,
}

pub(super) enum Inbound {
    Message(Vec<u8>),
    /// A member has connected, and gave this as its address.
    Address(String),
}

impl Acceptor {
    /// At the limit, the oldest connection without a completed handshake is dropped. Members complete theirs quickly.
    pub(super) async fn run(self: Arc<Self>, mut listener: Listener) {
        let platform = &*self.endpoint.platform;
        let mut connections: Vec<(Task, Arc<AtomicBool>)> = Vec::new();
        let mut has_warned = false;
        while let Some(accepted) = listener.next().await {
            let Ok(stream) =
                accepted.inspect_err(|error| warn!(%error, "cannot accept a connection"))
            else {
                platform.sleep(ACCEPT_RETRY_DELAY).await;
                continue;
            };
            connections.retain(|(task, _)| !task.is_finished());
            has_warned &= connections.len() > MAX_CONNECTIONS / 2;
            if connections.len() >= MAX_CONNECTIONS {
                if !std::mem::replace(&mut has_warned, true) {
                    warn!(
                        limit = MAX_CONNECTIONS,
                        "connection limit reached; dropping those without a handshake"
                    );
                }
                let oldest =
                    connections.iter().position(|(_, is_known)| !is_known.load(Ordering::Relaxed));
                let Some(oldest) = oldest else { continue };
                connections.remove(oldest);
            }
            let is_known = Arc::<AtomicBool>::default();
            connections.push((
                Task::spawn(platform, self.clone().serve(stream, is_known.clone())),
                is_known,
            ));
        }
    }

    async fn serve(self: Arc<Self>, stream: Stream, is_known: Arc<AtomicBool>) {
        let Ok((connection, hello)) = self.endpoint.accept(stream, &self.own).await else { return };
        is_known.store(true, Ordering::Relaxed);
        if hello.is_rpc {
            return server::serve(connection, &self.service).await;
        }
        let Connection { mut reader, mut writer } = connection;
        let recv_loop = async {
            let mut next = Ok(Inbound::Address(hello.address));
            while let Ok(inbound) = next
                && self.inbox.send((hello.from, inbound)).await.is_ok()
            {
                next = reader.next().await.map(Inbound::Message);
            }
        };
        tokio::select! {
            biased;
            // First, so that a stream of messages cannot starve it.
            () = writer.keepalive_loop() => {}
            () = recv_loop => {}
        }
    }
}
