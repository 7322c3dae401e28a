//! A client that keeps renewing one lease at every member, so that renews meet each outage.

use futures_util::future::join_all;

use crate::client::Client;
use crate::connection::Connection;

pub(super) async fn run(client: &Client) {
    client.repeat_until_audit(async || _ = session(client).await).await;
}

async fn session(client: &Client) -> Option<()> {
    let lease = Connection::any(client).await.grant(0, 60).await?;
    let renew_at = async |member| loop {
        let connection = Connection::open(client, member).await;
        while connection.keep_alive(lease).await.is_some() {
            client.pause(1_000).await;
        }
    };
    join_all(client.process.members().into_iter().map(renew_at)).await.pop()
}
