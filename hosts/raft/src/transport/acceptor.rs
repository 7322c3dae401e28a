//! Accepts connections, and reads their messages or serves their calls.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use futures_util::StreamExt as _;
use lessor::MemberId;
use tokio::sync::{SetOnce, mpsc};
use tokio::task::yield_now;
use tracing::warn;

use super::admission::{Admission, Class, Slot};
use super::caller::Credential;
use super::dialer::Dialer;
use super::frame::Connection;
use super::handshake::{ANY_MEMBER, Callee, Hello};
use super::platform::{Listener, Stream, Task};
use super::rpc::server::{self, Service};
use crate::knobs;
use crate::lock;

const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(200);

pub(super) struct Acceptor {
    /// Has this member's endpoint and handshake, and the addresses of the others.
    pub(super) dialer: Arc<Dialer>,
    /// The identity of this member's store, which is known once the log has started.
    pub(super) store: Arc<SetOnce<Callee>>,
    pub(super) inbox: mpsc::Sender<(MemberId, Inbound)>,
    pub(super) service: Arc<OnceLock<Service>>,
    /// The last reasons that were logged. A refused peer redials ten times a second.
    pub(super) refusals: Mutex<VecDeque<String>>,
}

pub(super) enum Inbound {
    /// A message, with the address that its sender gave.
    Message(Vec<u8>, Arc<str>),
    /// A member has connected, and gave this as its address.
    Address(String),
}

impl Acceptor {
    pub(super) async fn run(self: Arc<Self>, mut listener: Listener) {
        let platform = &*self.dialer.endpoint.platform;
        let admission = Admission::default();
        while let Some(accepted) = listener.next().await {
            let has_evicted = match accepted {
                Ok(stream) => {
                    admission.admit(|slot| Task::spawn(platform, self.clone().serve(stream, slot)))
                }
                Err(error) => {
                    warn!(%error, "cannot accept a connection");
                    // The process may be out of descriptors before a limit is reached.
                    let has_evicted = admission.shed_pending();
                    if !has_evicted {
                        platform.sleep(ACCEPT_RETRY_DELAY).await;
                    }
                    has_evicted
                }
            };
            if has_evicted {
                // Yielding lets the evicted connections close, and the others read what has arrived before they become
                // the oldest.
                yield_now().await;
            }
        }
    }

    fn log_refusal(&self, why: String) {
        let mut refusals = lock(&self.refusals);
        if !refusals.contains(&why) {
            warn!(why, "refused a connection");
            refusals.push_front(why);
            refusals.truncate(knobs::REMEMBERED_REFUSALS.get());
        }
    }

    async fn serve(self: Arc<Self>, stream: Stream, slot: Slot) {
        let mut own = self.dialer.own.clone();
        own.callee = self.store.get().copied();
        let accept = self.dialer.endpoint.accept(
            stream,
            &own,
            || slot.set_class(Class::Handshaking),
            |why| self.log_refusal(why),
        );
        let Ok((connection, hello, credential)) = accept.await else { return };
        // The handshake may have come before this member knew its store.
        let is_misdirected =
            async { own.callee.is_none() && !hello.is_for(*self.store.wait().await) };
        tokio::select! {
            biased;
            true = is_misdirected => {}
            () = self.serve_accepted(connection, &hello, &credential, &slot) => {}
        }
    }

    async fn serve_accepted(
        &self,
        connection: Connection,
        hello: &Hello,
        credential: &Credential,
        slot: &Slot,
    ) {
        slot.set_class(match hello.is_rpc {
            true if hello.is_admin() => Class::Admin,
            true => Class::Forwarding,
            false => Class::Lane,
        });
        if hello.is_rpc {
            let is_trusted = credential.is_trusted(hello, &self.dialer);
            return server::serve(connection, &self.service, slot, is_trusted, hello.is_operator())
                .await;
        }
        let Connection { mut reader, mut writer } = connection;
        let recv_loop = async {
            let address = Arc::<str>::from(&*hello.address);
            // A sender that takes this member for another is not to be dialled.
            let mut next = if hello.to == ANY_MEMBER {
                reader.next().await.map(|message| Inbound::Message(message, address.clone()))
            } else {
                Ok(Inbound::Address(hello.address.clone()))
            };
            while let Ok(inbound) = next
                && self.inbox.send((hello.from, inbound)).await.is_ok()
            {
                next =
                    reader.next().await.map(|message| Inbound::Message(message, address.clone()));
                slot.record_use(false);
            }
        };
        tokio::select! {
            biased;
            // The keepalive loop comes first, so that a stream of messages cannot starve it.
            () = writer.keepalive_loop() => {}
            () = recv_loop => {}
        }
    }
}
