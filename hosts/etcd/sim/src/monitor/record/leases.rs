//! The leases that a process uses, and whether it still wants them to live.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};
use std::time::Duration;

use crate::monitor::{CallEnd, CallId};

#[derive(Default)]
pub(in crate::monitor) struct Leases {
    all: BTreeMap<i64, Lease>,
    /// The keys that the process has held or sought, by the time at which it got their lease, and that lease.
    used: BTreeMap<(Duration, i64), BTreeSet<Vec<u8>>>,
}

pub(in crate::monitor) struct Lease {
    pub(in crate::monitor) renewal: Renewal,
    /// When the process got the lease, or first named it.
    pub(in crate::monitor) granted_at: Duration,
    /// When the process sent the grant, or the last renew that succeeded. The lease was alive after that.
    pub(in crate::monitor) alive_at: Duration,
    /// When the TTL of the last successful renew ends.
    pub(in crate::monitor) renewed_until: Duration,
    /// When the process last learnt whether the lease is alive.
    pub(in crate::monitor) checked_at: Duration,
    /// The call that carried the last renew.
    pub(in crate::monitor) stream: Option<CallId>,
    pub(in crate::monitor) renews: u64,
    /// When a response first reported the lease as expired.
    pub(in crate::monitor) expiry_told_at: Option<Duration>,
    /// When the process sent the first renew that has no response.
    unanswered_since: Option<Duration>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::monitor) enum Renewal {
    /// No renew is outstanding. If none follows, the process has let the lease go.
    Settled,
    /// The last renew has no response, or its stream has failed.
    InDoubt,
    /// A response has reported the lease as expired. The process has renewed it this often since, last at this time.
    Expired(u64, Duration),
}

impl Leases {
    pub(super) fn handle_grant(&mut self, now: Duration, sent_at: Duration, id: i64) {
        // A process can choose the ID of a lease that has ended.
        self.all.remove(&id);
        self.entry(now, id).alive_at = sent_at;
    }

    /// The process holds or seeks a key under this lease. With the ID 0, the server grants a new one.
    pub(super) fn handle_use(&mut self, now: Duration, id: i64, key: &[u8]) {
        let granted_at = if id == 0 { now } else { self.entry(now, id).granted_at };
        self.used.entry((granted_at, id)).or_default().insert(key.to_vec());
    }

    pub(super) fn handle_renew(&mut self, now: Duration, id: i64, stream: CallId) {
        let lease = self.entry(now, id);
        lease.stream = Some(stream);
        lease.renews += 1;
        lease.unanswered_since.get_or_insert(now);
        lease.renewal = match lease.renewal {
            Renewal::Settled | Renewal::InDoubt => Renewal::InDoubt,
            Renewal::Expired(renews, _) => Renewal::Expired(renews + 1, now),
        };
    }

    pub(super) fn handle_renewed(&mut self, now: Duration, id: i64, ttl: i64) {
        let Some(lease) = self.all.get_mut(&id) else { return };
        lease.checked_at = now;
        if ttl > 0 {
            lease.alive_at = lease.unanswered_since.take().unwrap_or(lease.alive_at);
            lease.renewed_until = now.saturating_add(Duration::from_secs(ttl.unsigned_abs()));
        } else {
            lease.expiry_told_at.get_or_insert(now);
        }
        lease.renewal = match lease.renewal {
            _ if ttl > 0 => Renewal::Settled,
            expired @ Renewal::Expired(..) => expired,
            Renewal::Settled | Renewal::InDoubt => Renewal::Expired(0, Duration::ZERO),
        };
    }

    pub(super) fn handle_check(&mut self, now: Duration, id: i64) {
        if let Some(lease) = self.all.get_mut(&id) {
            lease.checked_at = now;
        }
    }

    /// Whether a response has reported the lease as expired.
    pub(super) fn is_expired(&self, id: i64) -> bool {
        self.get(id).is_some_and(|lease| matches!(lease.renewal, Renewal::Expired(..)))
    }

    pub(super) fn handle_stream_end(&mut self, stream: CallId, end: CallEnd) {
        for lease in self.all.values_mut().filter(|lease| lease.stream == Some(stream)) {
            if end == CallEnd::Failed && lease.renewal == Renewal::Settled {
                lease.renewal = Renewal::InDoubt;
            }
        }
    }

    pub(in crate::monitor) fn get(&self, id: i64) -> Option<&Lease> {
        self.all.get(&id)
    }

    pub(in crate::monitor) fn iter(&self) -> impl Iterator<Item = (i64, &Lease)> {
        self.all.iter().map(|(id, lease)| (*id, lease))
    }

    /// The leases that the process got after this one was last known to be alive, and has used. They come oldest first,
    /// with their keys.
    pub(in crate::monitor) fn later_than(
        &self,
        lease: &Lease,
    ) -> impl Iterator<Item = (&(Duration, i64), &BTreeSet<Vec<u8>>)> {
        self.used.range((Excluded((lease.alive_at.max(lease.granted_at), i64::MAX)), Unbounded))
    }

    fn entry(&mut self, now: Duration, id: i64) -> &mut Lease {
        self.all.entry(id).or_insert(Lease {
            renewal: Renewal::Settled,
            granted_at: now,
            alive_at: now,
            renewed_until: Duration::ZERO,
            checked_at: Duration::ZERO,
            stream: None,
            renews: 0,
            expiry_told_at: None,
            unanswered_since: None,
        })
    }
}
