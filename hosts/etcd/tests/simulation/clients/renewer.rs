//! A client that keeps renewing one lease at every member, so that renews meet each outage.

use futures_util::future::join_all;
use lessor_sim::ClientError;

use crate::MEMBERS;
use crate::client::Client;
use crate::connection::{Connection, default_settings};

pub(crate) async fn run(client: &Client) -> Result<(), ClientError> {
    client.repeat_until_audit(async || _ = session(client).await).await;
    Ok(())
}

async fn session(client: &Client) -> Option<()> {
    let lease = Connection::any(client).await.grant(0, 60).await?;
    let renew_at = async |member| loop {
        let connection = Connection::open(client, default_settings(member)).await;
        while connection.keep_alive(lease).await.is_some() {
            client.pause(1_000).await;
        }
    };
    join_all(MEMBERS.map(renew_at)).await.pop()
}
