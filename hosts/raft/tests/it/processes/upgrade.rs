//! A rolling upgrade under load. Without a released build it is a rolling restart.

use std::sync::Arc;

use test_support::timing::assert_timely;

use super::cluster::{Cluster, current, released};
use super::member::Op;
use super::torture::recover;
use super::workload::Workload;

#[tokio::test(flavor = "multi_thread")]
async fn rolling_upgrade() {
    let cluster = Arc::new(Cluster::start(released(), false).await);
    let workload = Workload::start(&cluster);
    recover(&cluster, &[1, 2, 3]).await;
    // Enough for a snapshot of several chunks.
    assert_eq!(cluster.run(1, Op::Put { count: 300, size: 10_000, keys: 300 }).await, 0);
    // Each version leads the other, and sends it a snapshot. Member 2 first restarts with the old version.
    for (leader, member, program) in
        [(1, 3, current()), (3, 2, released()), (1, 2, current()), (2, 1, current())]
    {
        cluster.demote(member).await;
        cluster.promote(leader).await;
        let snapshots = cluster.run(leader, Op::Snapshots).await;
        cluster.stop(member).await;
        while cluster.status(cluster.leader().await).await.members.iter().all(|it| it.is_heard) {
            cluster.run(leader, Op::Fill(10)).await;
        }
        assert_eq!(cluster.run(leader, Op::Fill(14_000)).await, 0);
        cluster.set_program(program);
        cluster.launch(member);
        recover(&cluster, &[member]).await;
        let has_sent = cluster.run(leader, Op::Snapshots).await > snapshots;
        assert_timely(has_sent, format_args!("member {leader} sent no snapshot"));
        // In the first rounds, these two run different versions.
        for (client, server) in [(member, leader), (leader, member)] {
            let lock = Op::RemoteLock(cluster.spec(server).clients.unwrap());
            let token: Result<u64, String> = cluster.call(client, lock).await;
            assert!(token.is_ok(), "the client in member {client}, at member {server}: {token:?}");
        }
        println!("restarted member {member} under leader {leader}: {}", workload.check());
    }
    workload.finish().await;
}
