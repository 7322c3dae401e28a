//! Every public future and stream can be passed to `tokio::spawn`. The compiler checks it; nothing here runs.
//!
//! A future can stop being `Send` without any change to its signature, so add a line for each new `async fn`.
#![expect(dead_code, reason = "compiling is the test")]

use futures_util::stream::{self, StreamExt as _};
use lessor_etcd::Node;

/// Awaits each call inside a task. That also catches a future that is `Send` only for some lifetimes.
macro_rules! spawn {
    ($($call:expr),+ $(,)?) => {
        tokio::spawn(async move { $(let _ = $call.await;)+ })
    };
}

fn node(node: Node) {
    spawn!(
        node.sync(),
        node.sync_within(Default::default()),
        node.compact_automatically(1),
        node.hash_kv(Default::default()),
        node.range(Default::default()),
        node.put(Default::default()),
        node.delete_range(Default::default()),
        node.txn(Default::default()),
        node.compact(Default::default()),
        node.watch(stream::empty()).count(),
        node.grant(Default::default()),
        node.revoke(Default::default()),
        node.keep_alive(Default::default()),
        node.time_to_live(Default::default()),
        node.leases(Default::default()),
        node.lock(Default::default()),
        node.unlock(Default::default()),
        node.campaign(Default::default()),
        node.proclaim(Default::default()),
        node.resign(Default::default()),
        node.leader(Default::default()),
        node.observe(&Default::default()).count(),
        node.member_list(Default::default()),
        node.publish(Default::default()),
        node.set_membership(Vec::new()),
        node.usage(),
    );
}
