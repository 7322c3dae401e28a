//! The node that the tests start from.

use std::sync::mpsc::{Receiver, Sender, channel};

use lessor::backend::RedbBackend;
use lessor::driver::{Driver, Handle, LocalLog, Observer, TokioRuntime};
use lessor::redb::backends::InMemoryBackend;
use lessor::{Instant, Member, MemberInput, Output};
use lessor_etcd::proto::etcdserverpb::LeaseGrantRequest;
use lessor_etcd::proto::v3lockpb::LockRequest;
use lessor_etcd::{KeyStore, Node, Replica, Settings, with_tables};

pub(crate) fn lock(lease: i64) -> LockRequest {
    LockRequest { name: "lock".into(), lease }
}

pub(crate) struct Setup {
    /// A node with the leases 1 and 2, of which 1 holds the lock.
    pub(crate) node: Node,
    /// A second node on the same engine. Like another member, it knows nothing of the calls to `node`.
    pub(crate) peer: Node,
    pub(crate) handle: Handle,
    pub(crate) replica: Replica,
    /// The engine's quorum rounds since the setup.
    pub(crate) rounds: Receiver<Round>,
}

pub(crate) async fn node() -> Node {
    setup().await.node
}

pub(crate) async fn setup() -> Setup {
    let replica = Replica::new();
    let config = lessor::Config::default();
    let store = with_tables(RedbBackend::with_storage(InMemoryBackend::new()).unwrap());
    let store = KeyStore::new(store, replica.clone());
    let (handle, driver) =
        Driver::open(&config, TokioRuntime::new(), store, LocalLog::new()).await.unwrap();
    let (sender, rounds) = channel();
    tokio::spawn(driver.observe(RoundObserver(sender)).run());
    let node = Node::new(handle.clone(), replica.clone(), Settings::default());
    let peer = Node::new(handle.clone(), replica.clone(), Settings::default());
    for id in [1, 2] {
        node.grant(LeaseGrantRequest { id, ttl: 86_400 }).await.unwrap();
    }
    node.lock(lock(1)).await.unwrap();
    node.sync().await.unwrap();
    rounds.try_iter().for_each(drop);
    Setup { node, peer, handle, replica, rounds }
}

/// A request to the log that would need a quorum in a cluster.
#[derive(Debug, PartialEq)]
pub(crate) enum Round {
    Write,
    ReadIndex,
}

struct RoundObserver(Sender<Round>);

impl Observer for RoundObserver {
    fn before(&mut self, _: Instant, _: &MemberInput) {}

    fn after(&mut self, _: Instant, _: &Member) {}

    fn output(&mut self, output: &Output) {
        // Most tests drop the receiver.
        if matches!(output, Output::Propose(_)) {
            let _ = self.0.send(Round::Write);
        } else if matches!(output, Output::Confirm(_)) {
            let _ = self.0.send(Round::ReadIndex);
        }
    }
}
