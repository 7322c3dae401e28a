//! Watches on tokio, in virtual time.

use lessor::driver::WatchEvent::{Attached, Detached, Holders, Lagged, Revoked};
use lessor::{Item, RequestError, Ttl};

use super::concurrency::engine;

#[tokio::test(start_paused = true)]
async fn watch_yields_holders_then_changes() {
    let leases = engine().await;
    let one = leases.grant(None, Ttl::from_secs(60)).await.unwrap().id;
    let two = leases.grant(None, Ttl::from_secs(5)).await.unwrap().id;
    let item = Item::from;
    leases.attach(one, ["ab", "a", "abc", "b"]).await.unwrap();
    let prefix = leases.watch_prefix("ab").await.unwrap();
    let single = leases.watch("ab").await.unwrap();
    leases.attach(two, ["a", "ab"]).await.unwrap();
    leases.detach(one, ["abc", "b"]).await.unwrap();
    let moved = Attached(item("ab"), two);
    let expired = Revoked(item("ab"), two);
    let holders =
        |keys: &[&'static str]| Holders(keys.iter().map(|key| (item(key), one)).collect());
    for (mut watch, events) in [
        (
            prefix,
            vec![holders(&["ab", "abc"]), moved.clone(), Detached(item("abc")), expired.clone()],
        ),
        (single, vec![holders(&["ab"]), moved, expired]),
    ] {
        for event in events {
            assert_eq!(watch.recv().await, Ok(event));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn slow_watcher_resynchronises() {
    let leases = engine().await;
    let id = leases.grant(None, Ttl::from_secs(60)).await.unwrap().id;
    let mut watch = leases.watch_prefix("").await.unwrap();
    let items: Vec<Item> = (0..5_000).map(|number| format!("{number:04}").into()).collect();
    let index = leases.attach(id, items.clone()).await.unwrap();
    assert_eq!(watch.recv().await, Ok(Holders(Vec::new())));
    for item in &items[..4_096] {
        assert_eq!(watch.recv().await, Ok(Attached(item.clone(), id)));
    }
    assert_eq!(watch.recv().await, Ok(Lagged));
    assert_eq!(watch.recv().await, Ok(Holders(items.into_iter().map(|item| (item, id)).collect())));
    assert_eq!(watch.index(), index);
    leases.stop().await.unwrap();
    assert_eq!(watch.recv().await, Err(RequestError::Stopped.into()));
}
