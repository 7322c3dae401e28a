//! An `EpochLessor` in the apply loop of a replicated store, on the testbed's log.
//!
//! The store lives in memory. It saves a snapshot from time to time, and after a restart the log delivers the rest.

use std::time::Duration;

use lessor::driver::{CallError, Log as _, Runtime as _};
use lessor::epoch::EpochLessor;
use lessor::{Instant, RequestError};
use lessor_sim::host::{Guarantees, Host, HostError, Seat};
use tokio::sync::{mpsc, oneshot};

use crate::bug::Bug;
use crate::call::Call;
use crate::node::Node;
use crate::snapshot_file;
use crate::store::Store;

/// It is short, so that seeds restart from many snapshots.
const SNAPSHOT_INTERVAL: Duration = Duration::from_secs(1);
const ELECTION_TIMEOUT: Duration = Duration::from_secs(1);

pub(crate) struct Replicated {
    pub(crate) bug: Option<Bug>,
}

impl Host for Replicated {
    fn guarantees(&self) -> Guarantees {
        // The log of a single member may keep no entries.
        Guarantees::default().with_members(2..)
    }

    async fn run(&self, mut seat: Seat) -> Result<(), HostError> {
        let runtime = seat.runtime();
        let (mut saved, snapshot) = snapshot_file::load(&seat.directory())?;
        let leases = EpochLessor::new(&seat.config(), ELECTION_TIMEOUT, seat.random());
        let mut store = Store { leases, keys: [].into(), applied: saved, bug: self.bug };
        store.restore(runtime.now(), saved, &snapshot)?;
        let mut node = Node::new(store, seat.opaque_log()?);
        node.log.start(saved)?;
        let mut inbox = serve(&seat);
        let mut save_at = Instant::MAX;
        let result = async {
            loop {
                let timer =
                    node.store.leases.poll_timeout().filter(|_| !node.store.has(Bug::NoTimer));
                tokio::select! {
                    biased;
                    () = seat.stopped() => return Ok(()),
                    Some(call) = inbox.recv() => node.handle_call(runtime.now(), call),
                    event = node.log.next() => node.handle_event(runtime.now(), event?)?,
                    () = runtime.sleep_until(timer.unwrap_or(Instant::MAX).min(save_at)) => {}
                }
                if timer.is_some() {
                    node.store.leases.handle_timeout(runtime.now());
                }
                node.drain(runtime.now());
                if runtime.now() >= save_at {
                    snapshot_file::save(&seat.directory(), &node.store.snapshot())?;
                    saved = node.store.applied;
                    node.log.applied(saved);
                    save_at = Instant::MAX;
                } else if node.store.applied > saved {
                    save_at = save_at.min(runtime.now().saturating_add(SNAPSHOT_INTERVAL));
                }
            }
        }
        .await;
        node.log.close().await;
        result
    }
}

/// Starts to serve requests, and returns their inbox.
fn serve(seat: &Seat) -> mpsc::UnboundedReceiver<Call> {
    let (sender, inbox) = mpsc::unbounded_channel();
    seat.serve_with(move |request| {
        let (reply, response) = oneshot::channel();
        // The client may have given up.
        let reply = Box::new(|result| drop(reply.send(result)));
        let _ = sender.send(Call { request, reply });
        async { response.await.unwrap_or(Err(RequestError::Unknown)).map_err(CallError::Request) }
    });
    inbox
}
