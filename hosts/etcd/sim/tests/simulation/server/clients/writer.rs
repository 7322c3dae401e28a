//! A client of the KV and Lease services.

use futures_util::future::join;
use lessor_etcd::proto::etcdserverpb::RangeRequest;
use test_support::etcd::requests;

use crate::server::checkers::lease::MAX_TTL;
use crate::server::client::Client;
use crate::server::connection::Connection;

pub(super) async fn run(client: &Client) {
    client.repeat_until_audit(async || session(client).await).await;
}

async fn session(client: &Client) {
    let connection = Connection::any(client).await;
    for _ in 0..client.below(25) {
        if client.one_in(4) {
            join(Box::pin(act(&connection)), Box::pin(act(&connection))).await;
        } else {
            Box::pin(act(&connection)).await;
        }
        let longest = if client.one_in(25) { 2_000 } else { client.pick(&[1, 1, 100]) };
        client.pause(longest).await;
    }
}

async fn act(connection: &Connection<'_>) -> Option<()> {
    let client = connection.client;
    let lease = requests::lease(client);
    let compacts = || client.one_in(client.profile().compacts_one_in);
    match client.below(48) {
        0..4 => {
            let ttl = client.pick(&[2, 2, 2, 2, 3, 0, -1, MAX_TTL + 1, MAX_TTL]);
            connection.grant(lease, ttl).await.map(drop)
        }
        4..6 => connection.revoke(lease).await,
        6 => connection.keep_alive(lease).await,
        7..9 => connection.time_to_live(lease, !client.one_in(3)).await,
        9 => connection.leases().await,
        10..19 => {
            let put = requests::put(client);
            connection.put(put.clone()).await?;
            // Read at once, when a follower has rarely applied the put yet.
            match put.lease {
                0 if client.one_in(2) => None,
                0 => {
                    connection
                        .range(RangeRequest { serializable: true, ..requests::range(client) })
                        .await
                }
                lease => connection.time_to_live(lease, true).await,
            }
        }
        19..23 => {
            connection.delete(requests::delete(client)).await?;
            // Tombstones at the revision of a compaction are a case of their own.
            let revision = client.model(|model| model.latest().revision());
            if client.one_in(2) && compacts() { connection.compact(revision).await } else { None }
        }
        23..34 => connection.txn(requests::txn(client)).await,
        34..36 if compacts() => connection.compact(requests::revision(client)).await,
        34..45 => connection.range(requests::range(client)).await,
        45 => connection.alarms().await,
        _ => connection.status().await.map(drop),
    }
}
