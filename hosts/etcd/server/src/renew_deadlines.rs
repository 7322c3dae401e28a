//! How long a renew may wait for a defragmentation. The other members go on expiring leases, so the client must fail
//! over to one of them in time.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use lessor::LeaseOrder;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

use crate::engine::Engine;
use crate::{knobs, lock};

/// A renew may wait for a third of the TTL. Clients renew after the first third, so the last is left to fail over.
const TTL_SHARE: u32 = 3;
/// Subtracted from the wait: etcd's Go client renews up to half a second late, and pauses as long before it reconnects.
const CLIENT_DELAY: Duration = Duration::from_secs(1);
const LIST_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(crate) struct RenewDeadlines {
    /// The TTL of each lease. `None` unless deadlines are enforced.
    ttls: Mutex<Option<BTreeMap<i64, Duration>>>,
    enforced: Notify,
}

/// Lifts the deadlines when it is dropped.
pub(crate) struct Enforced<'a>(&'a RenewDeadlines);

impl RenewDeadlines {
    /// Enforces the deadlines until the guard is dropped. Returns `None` if the other members have no quorum without
    /// this one, since no lease expires then.
    pub(crate) async fn enforce(&self, engine: &Engine) -> Option<Enforced<'_>> {
        let roster = engine.group.roster().await.ok()?;
        let voters =
            Vec::from_iter(roster.members.iter().filter(|it| it.votes).map(|it| it.member));
        if voters.len() <= 2 && voters.contains(&roster.member) {
            return None;
        }
        let mut ttls = BTreeMap::new();
        let mut after = None;
        let list = async {
            while let Ok(mut page) =
                engine.handle.leases(LeaseOrder::Id, after.take(), knobs::LISTED_LEASES.get()).await
                && !page.is_empty()
            {
                ttls.extend(
                    page.iter().map(|it| (it.record.id.get(), it.record.ttl.as_duration())),
                );
                after = page.pop();
            }
        };
        let _ = timeout(LIST_TIMEOUT, list).await;
        *lock(&self.ttls) = Some(ttls);
        self.enforced.notify_waiters();
        Some(Enforced(self))
    }

    pub(crate) fn are_enforced(&self) -> bool {
        lock(&self.ttls).is_some()
    }

    /// Returns when a renew of this lease has waited too long.
    pub(crate) async fn exceeded(&self, lease: i64) {
        loop {
            let enforced = self.enforced.notified();
            let Some(ttl) = self.ttl(lease) else {
                enforced.await;
                continue;
            };
            sleep((ttl / TTL_SHARE).saturating_sub(CLIENT_DELAY)).await;
            if self.are_enforced() {
                return;
            }
        }
    }

    /// Returns the lease's TTL while deadlines are enforced. It is zero for a lease that was not listed, which may be
    /// short.
    fn ttl(&self, lease: i64) -> Option<Duration> {
        Some(lock(&self.ttls).as_ref()?.get(&lease).copied().unwrap_or_default())
    }
}

impl Drop for Enforced<'_> {
    fn drop(&mut self) {
        *lock(&self.0.ttls) = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn deadline_follows_ttl() {
        let deadlines = RenewDeadlines::default();
        let is_exceeded = async |lease, seconds| {
            timeout(Duration::from_secs(seconds), deadlines.exceeded(lease)).await.is_ok()
        };
        *lock(&deadlines.ttls) = Some([(1, Duration::from_secs(30))].into());
        assert!(!is_exceeded(1, 8).await && is_exceeded(1, 10).await && is_exceeded(2, 1).await);
        drop(Enforced(&deadlines));
        assert!(!is_exceeded(1, 3_600).await);
    }
}
