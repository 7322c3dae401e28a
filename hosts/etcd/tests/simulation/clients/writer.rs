//! A client of the KV, Lease and Cluster services.

use futures_util::future::join;
use lessor_etcd::proto::etcdserverpb::Member;
use lessor_sim::ClientError;

use crate::checkers::lease::MAX_TTL;
use crate::client::Client;
use crate::connection::Connection;
use crate::requests;

pub(crate) async fn run(client: &Client) -> Result<(), ClientError> {
    client.repeat_until_audit(async || session(client).await).await;
    Ok(())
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
    match client.below(50) {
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
            // A follower has rarely applied it yet.
            if put.lease == 0 { None } else { connection.time_to_live(put.lease, true).await }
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
        45..47 => connection.usage().await,
        47 => connection.member_list(client.one_in(2)).await,
        _ => change_members(connection).await,
    }
}

async fn change_members(connection: &Connection<'_>) -> Option<()> {
    let client = connection.client;
    let member = |id| Member { id, is_learner: client.one_in(3), ..Member::default() };
    if client.one_in(2) {
        let (name, client_ur_ls) = (client.below(100).to_string(), vec![client.name().to_owned()]);
        connection
            .publish(Member { name, client_ur_ls, ..member(client.pick(&[1, 2, 3])) })
            .await?;
    } else {
        let ids = [3, 1, 2].into_iter().filter(|_| !client.one_in(4));
        connection.set_membership(ids.map(member).collect()).await?;
    }
    connection.member_list(true).await
}
