//! Keep-alives, on a paused clock.

use std::pin::pin;
use std::time::Duration;

use futures_util::FutureExt as _;
use lessor_etcd::proto::etcdserverpb::{LeaseKeepAliveRequest, LeaseTimeToLiveRequest};

#[tokio::test(start_paused = true)]
async fn delayed_keep_alive_ttl() {
    let node = crate::setup::node().await;
    for stalls in [1, 9] {
        let mut renew = pin!(node.keep_alive(LeaseKeepAliveRequest { id: 1 }));
        let mut polls = 0;
        let renewed = loop {
            if let Some(renewed) = renew.as_mut().now_or_never() {
                break renewed.unwrap();
            }
            polls += 1;
            tokio::time::sleep(Duration::from_millis(if polls <= stalls { 4_500 } else { 1 }))
                .await;
        };
        let left = node.time_to_live(LeaseTimeToLiveRequest { id: 1, keys: false }).await.unwrap();
        // Both TTLs are rounded down.
        assert!((left.ttl..=left.ttl + 1).contains(&renewed.ttl), "{renewed:?} with {left:?}");
    }
}
