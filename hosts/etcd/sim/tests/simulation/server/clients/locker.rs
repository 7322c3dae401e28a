//! A client that contends for locks and elections. It may give up, call twice with one lease, use a stale leader key,
//! or keep a lock until its lease ends.

use futures_util::future::{join, join_all, select};
use lessor_etcd::proto::v3electionpb::LeaderKey;

use crate::server::checkers::election::{self, Acquired};
use crate::server::client::Client;
use crate::server::connection::Connection;

pub(super) async fn run(client: &Client) {
    let contender = || client.repeat_until_audit(async || _ = contend(client).await);
    join(contender(), contender()).await;
}

/// Picks a lock name. One name is contended. It is a prefix of the others, whose queues are often empty.
pub(super) fn name(client: &Client) -> &'static [u8] {
    if client.one_in(3) { client.pick(&[b"L0", b"L1", b"L-"]) } else { b"L" }
}

async fn contend(client: &Client) -> Option<()> {
    client.pause(2_500).await;
    let connection = Connection::any(client).await;
    let name = name(client);
    let lease = match client.below(12) {
        0 => 0,
        1 => 404,
        2..5 => connection.grant(-100 - client.below(1_000), 3).await?,
        _ => connection.grant(0, 3).await?,
    };
    let held = if client.one_in(4) {
        Box::pin(hedge(&connection, name, lease)).await?
    } else if client.one_in(3) {
        let later = async {
            client.pause(300).await;
            acquire(&connection, name, lease).await
        };
        let (first, second) = join(acquire(&connection, name, lease), later).await;
        first.or(second)?
    } else {
        match acquire(&connection, name, lease).await {
            Some(held) => held,
            None => acquire(&connection, name, lease).await?,
        }
    };
    // Not even a lagging member may deny that there is a leader now.
    let ask = async |member| {
        Connection::open(client, member).await.leader(name).await;
    };
    client
        .executor()
        .timeout(client.millis(300), join_all(client.process.members().into_iter().map(ask)))
        .await;
    let leader = || match client.below(12) {
        0 => None,
        1 => held.leader.clone().map(|it| LeaderKey { rev: client.pick(&[0, it.rev - 1]), ..it }),
        _ => held.leader.clone(),
    };
    for _ in 0..client.below(4) {
        client.pause(300).await;
        match client.below(5) {
            0 => connection.keep_alive(lease).await,
            1 => acquire(&connection, name, lease).await.map(drop),
            2 => connection.leader(name).await,
            _ => connection.proclaim(leader()).await,
        };
    }
    match client.below(8) {
        0 => None,
        1 => connection.revoke(lease).await,
        _ if held.leader.is_some() => connection.resign(leader()).await,
        _ => connection.unlock(held.key.clone()).await,
    };
    if client.one_in(3) { connection.proclaim(leader()).await } else { None }
}

/// Repeats a Lock at any member as soon as its key is in the log, and cancels the slower call. The clean-up of that
/// call then races with the response to the other.
async fn hedge(connection: &Connection<'_>, name: &[u8], lease: i64) -> Option<Acquired> {
    let client = connection.client;
    let other = Connection::any(client).await;
    let key = election::key(name, lease);
    let repeat = async {
        while client.model(|model| model.latest().get(&key).is_none()) {
            client.pause(10).await;
        }
        other.lock(name, lease).await
    };
    let race = select(Box::pin(connection.lock(name, lease)), Box::pin(repeat));
    client.executor().timeout(client.millis(4_000), race).await?.factor_first().0
}

async fn acquire(connection: &Connection<'_>, name: &[u8], lease: i64) -> Option<Acquired> {
    let client = connection.client;
    let acquire = async {
        if client.one_in(2) {
            connection.lock(name, lease).await
        } else {
            connection.campaign(name, lease).await
        }
    };
    let timeout = client.millis(client.pick(&[40, 600, 4_000, 4_000]));
    client.executor().timeout(timeout, Box::pin(acquire)).await?
}
