//! A client that keeps renewing and reading one lease at every member while its keys change, so that these calls meet
//! each outage, and each member that lags.

use futures_util::future::{join, join_all};
use lessor_etcd::proto::etcdserverpb::PutRequest;

use crate::server::client::Client;
use crate::server::connection::Connection;

pub(super) async fn run(client: &Client) {
    client.repeat_until_audit(async || _ = session(client).await).await;
}

async fn session(client: &Client) -> Option<()> {
    let lease = Connection::any(client).await.grant(0, 60).await?;
    let use_at = async |member| loop {
        let connection = Connection::open(client, member).await;
        while Box::pin(renew_or_read(&connection, lease)).await.is_some() {
            client.pause(600).await;
        }
    };
    let uses = join_all(client.process.members().into_iter().map(use_at));
    join(uses, move_keys(client, lease)).await.0.pop()
}

async fn renew_or_read(connection: &Connection<'_>, lease: i64) -> Option<()> {
    if connection.client.one_in(2) {
        connection.keep_alive(lease).await
    } else {
        connection.time_to_live(lease, true).await
    }
}

/// Each put changes which keys the lease has.
async fn move_keys(client: &Client, lease: i64) {
    let mut steps = [(b'e', lease), (b'f', lease), (b'e', 0), (b'f', 0)].into_iter().cycle();
    loop {
        let connection = Connection::any(client).await;
        for (key, lease) in steps.by_ref() {
            let put = PutRequest { key: vec![key], lease, ..PutRequest::default() };
            let put = client.executor().timeout(client.millis(1_000), connection.put(put));
            if Box::pin(put).await.flatten().is_none() {
                break;
            }
            client.pause(600).await;
        }
    }
}
