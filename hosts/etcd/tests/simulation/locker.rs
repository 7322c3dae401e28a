//! A client that contends for a lock, and sometimes gives up or keeps it until its lease ends.

use lessor_etcd::proto::etcdserverpb::LeaseGrantRequest;
use lessor_etcd::proto::v3lockpb::{LockRequest, UnlockRequest};
use lessor_sim::ClientError;

use crate::{Client, below, check, connect, millis};

pub(crate) async fn run(client: Client) -> Result<(), ClientError> {
    loop {
        let node = connect(&client).await;
        let Ok(granted) = node.grant(LeaseGrantRequest { ttl: 3, id: 0 }).await else { continue };
        let mut held = None;
        for _ in 0..2 {
            let lock = node.lock(LockRequest { name: "lock".into(), lease: granted.id });
            held = client
                .handle()
                .executor()
                .timeout(millis(&client, 3_000), lock)
                .await
                .and_then(Result::ok);
            if held.is_some() {
                break;
            }
        }
        let Some(held) = held else { continue };
        client.state(|state| state.locks += 1);
        check(&client, |model| model.check_lock(held.header.unwrap().revision, &held.key));
        client.sleep(millis(&client, 1_500)).await;
        if below(&client, 4) > 0 {
            let _ = node.unlock(UnlockRequest { key: held.key }).await;
        }
        client.sleep(millis(&client, 2_000)).await;
    }
}
