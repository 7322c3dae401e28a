//! Byte streams from clients to the members' servers.

use std::collections::BTreeMap;
use std::future::pending;
use std::io::{self, ErrorKind};
use std::sync::{Arc, Mutex};

use lessor::MemberId;
use tokio::io::DuplexStream;
use tokio::sync::Notify;

use super::net::{BUFFER, ClientNetwork, carry};
use super::process::Process;
use crate::host::{RETRY_DELAY, Shared, lock};

#[derive(Default)]
pub(super) struct MemberPorts {
    /// With the number of the process that listens.
    acceptors: Mutex<BTreeMap<MemberId, (u64, Arc<Accept>)>>,
    /// Makes each client's open streams half-open.
    silences: Mutex<BTreeMap<usize, Arc<Notify>>>,
}

/// Takes a client's number and its stream.
type Accept = dyn Fn(usize, DuplexStream) + Send + Sync;

impl MemberPorts {
    pub(super) fn listen(
        &self,
        member: MemberId,
        process: u64,
        accept: impl Fn(usize, DuplexStream) + Send + Sync + 'static,
    ) {
        lock(&self.acceptors).insert(member, (process, Arc::new(accept)));
    }

    pub(super) fn silence(&self, client: usize) {
        if let Some(silence) = lock(&self.silences).get(&client) {
            silence.notify_waiters();
        }
    }

    pub(super) fn close(&self) {
        lock(&self.acceptors).clear();
    }
}

impl ClientNetwork {
    pub(super) async fn connect_to_member(
        &self,
        process: &Process,
        member: MemberId,
    ) -> io::Result<DuplexStream> {
        let (shared, client) = (process.shared.clone(), process.client);
        let is_disconnected = || !shared.world().client_disconnect_left(client).is_zero();
        if !is_disconnected() {
            let latency = shared.world().server_latency(client, false);
            shared.time.sleep(latency).await;
        }
        if is_disconnected() {
            shared.time.sleep(RETRY_DELAY).await;
            return Err(ErrorKind::NetworkUnreachable.into());
        }
        let acceptor = lock(&self.members.acceptors).get(&member).cloned();
        let acceptor = acceptor.filter(|(number, _)| shared.world().is_running(member, *number));
        let (_, accept) = acceptor.ok_or(ErrorKind::ConnectionRefused)?;
        let ((near, mut near_link), (far, mut far_link)) =
            (tokio::io::duplex(BUFFER), tokio::io::duplex(BUFFER));
        accept(client, far);
        let reset = self.reset_of(client);
        let silence =
            lock(&self.members.silences).entry(client).or_default().clone().notified_owned();
        self.spawn(shared.clone().with_teardowns(async move {
            let open = async {
                tokio::select! {
                    biased;
                    () = silence => pending().await,
                    () = link(&shared, client, &mut near_link, member, &mut far_link) => {}
                }
            };
            tokio::select! {
                biased;
                () = reset => {}
                () = open => {}
            }
        }));
        Ok(near)
    }
}

/// Returns when the connection has closed. A machine without power sends no FIN, so the client learns of that only if it
/// writes, and once the machine is back.
async fn link(
    shared: &Shared,
    client: usize,
    near: &mut DuplexStream,
    member: MemberId,
    far: &mut DuplexStream,
) {
    let ((from_client, to_client), (from_member, to_member)) =
        (tokio::io::split(near), tokio::io::split(far));
    let is_off = || {
        let world = shared.world();
        world.power_is_off(member) && !world.has_ended()
    };
    let there = async {
        let _ =
            carry(shared, from_client, to_member, || shared.world().server_latency(client, true))
                .await;
        while is_off() {
            shared.time.sleep(RETRY_DELAY).await;
        }
    };
    let back = async {
        let _ =
            carry(shared, from_member, to_client, || shared.world().server_latency(client, false))
                .await;
        if is_off() {
            pending::<()>().await;
        }
    };
    tokio::select! {
        biased;
        () = back => {}
        () = there => {}
    }
}
