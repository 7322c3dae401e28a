//! The watches of the audit's probes.

use lessor::driver::WatchEvent;
use lessor::{Item, MemberId};

use super::seat::{Service, Services};
use super::{RETRY_DELAY, Shared, lock};

/// Reports the holder of an item at a member until the run ends, across restarts of that member.
pub(super) async fn watch(
    shared: Shared,
    services: Services,
    probe: usize,
    member: MemberId,
    item: Item,
) {
    while !shared.world().has_ended() {
        let service = lock(&services).get(&member).cloned();
        if let Some(Service::Handle(handle)) = service
            && let Ok(mut watch) = handle.watch(item.clone()).await
        {
            while let Ok(event) = watch.recv().await {
                let holder = match event {
                    WatchEvent::Holders(holders) => holders.first().map(|(_, lease)| *lease),
                    WatchEvent::Attached(_, lease) => Some(lease),
                    WatchEvent::Detached(_) | WatchEvent::Revoked(..) => None,
                    WatchEvent::Lagged | _ => continue,
                };
                shared.update(|world| world.probe_watched(probe, holder));
            }
        }
        shared.time.sleep(RETRY_DELAY).await;
    }
}
