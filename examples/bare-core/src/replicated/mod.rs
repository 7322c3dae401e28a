//! The bare core in the apply loop of a replicated store, on the testbed's log.
//!
//! The store lives in memory. It saves a snapshot from time to time, and after a restart the log delivers the rest.

use std::time::Duration;

use lessor::driver::{Log as _, Runtime as _};
use lessor::{Instant, StateAt, Write};
use lessor_sim::host::{Guarantees, Host, HostError, Seat};

use self::node::Node;
use self::store::Store;
use crate::bug::Bug;
use crate::call;
use crate::journal::{Journal, Row};

mod node;
mod store;

/// It is short, so that seeds restart from many snapshots.
const SNAPSHOT_INTERVAL: Duration = Duration::from_secs(1);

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
        let (journal, stored) = Journal::open(&runtime, || seat.file("snapshots")).await?;
        let mut saved = stored.applied.unwrap_or_default().0;
        let mut store = Store::new(&seat.config(), self.bug);
        let state = StateAt { applied: saved, snapshot: stored.snapshot(), host: Vec::new() };
        store.restore(runtime.now(), state)?;
        let mut node = Node::new(seat.config(), store, seat.log()?);
        node.log.start(saved)?;
        let mut inbox = call::serve(&seat);
        let mut save_at = Instant::MAX;
        let result = async {
            loop {
                let timer =
                    node.store.lessor.poll_timeout().filter(|_| !node.store.has(Bug::NoTimer));
                tokio::select! {
                    biased;
                    () = seat.stopped() => return Ok(()),
                    Some(call) = inbox.recv() => node.handle_call(runtime.now(), call),
                    event = node.log.next() => node.handle_event(runtime.now(), event?)?,
                    () = runtime.sleep_until(timer.unwrap_or(Instant::MAX).min(save_at)) => {}
                }
                if timer.is_some() {
                    node.handle_timeout(runtime.now());
                }
                if runtime.now() >= save_at {
                    let rows = rows_of(&node.store);
                    let journal = journal.clone();
                    runtime.run_blocking(move || journal.commit(&rows)).await?;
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

/// A snapshot, as one record of the journal.
fn rows_of(store: &Store) -> Vec<Row> {
    let StateAt { applied, snapshot, .. } = store.snapshot();
    let leases = snapshot.leases.into_iter().map(Write::PutLease);
    let items = snapshot.items.into_iter().map(|(item, id)| Write::PutItem(item, id));
    let head = [Row::Reset, Row::Applied(applied, store.lessor.digest())];
    head.into_iter().chain(leases.chain(items).map(Row::Write)).collect()
}
