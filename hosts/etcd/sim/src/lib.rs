//! Runs a program that was written for etcd under lessor's simulator. Each simulated member runs the code of
//! `lessor-server` on Raft, and seeds add what etcd's users meet: failovers, broken streams, timeouts and compactions.
//!
//! Start a test with [`simulation`] instead of `Simulation::new`, and replace `etcd_client::Client::connect` by `connect`,
//! which needs the feature `etcd-client`. docs/ETCD-CLIENT.md is the guide.

use std::fmt::Debug;

use futures_util::StreamExt as _;
use lessor::backend::Backend;
use lessor_etcd::proto::etcdserverpb::CompactionRequest;
use lessor_etcd::{KeyStore, Node, Replica, Settings, with_tables};
use lessor_server::embedded::{Member, serve};
use lessor_sim::server::{Program, ServerSeat};
pub use lessor_sim::{Client, Simulation};

pub use self::channel::Channel;
#[cfg(feature = "etcd-client")]
pub use self::connect::connect;

mod channel;
#[cfg(feature = "etcd-client")]
mod connect;
mod describe;
mod rpc_log;

#[cfg(not(tokio_unstable))]
compile_error!(
    "lessor-etcd-sim needs `--cfg tokio_unstable`; add it to the rustflags beside `--cfg madsim`"
);

/// A simulation whose members are etcd servers. `new_state` creates the shared state of each run, as for
/// [`Simulation::new`]. Do not call its method `store`.
pub fn simulation<S: Debug + Send + 'static>(
    new_state: impl Fn() -> S + Send + Sync + 'static,
) -> Simulation<S> {
    Simulation::new(new_state).servers(with_tables, open)
}

fn open(store: Box<dyn Backend>) -> (Box<dyn Backend>, Program) {
    let replica = Replica::new();
    let store = KeyStore::new(store, replica.clone()).deferring();
    (Box::new(store), Box::new(|seat| Box::pin(run(seat, replica))))
}

async fn run(seat: ServerSeat, replica: Replica) {
    let ServerSeat { member: id, handle, group, listener, stop, compact } = seat;
    let operator = Node::new(handle.clone(), replica.clone(), Settings::default());
    tokio::spawn(async move {
        loop {
            compact.notified().await;
            let revision = operator.header().unwrap_or_default().revision;
            // Another member may have been first, or there is no leader.
            let _ = operator.compact(CompactionRequest { revision, ..Default::default() }).await;
        }
    });
    let member = Member { id, client_url: channel::url(id), handle, group, replica };
    serve(member, listener.filter_map(|stream| std::future::ready(stream.ok())), stop.notified())
        .await;
}
