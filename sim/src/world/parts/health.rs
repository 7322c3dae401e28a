//! The [health record](HealthRecord), and the samples that are derived from it.

use std::time::Duration;

use lessor::MemberId;

use crate::judge::Health;
use crate::judge::bound::{Bounds, Promise};
use crate::judge::health::{HealthRecord, Part};
use crate::scenario::Script;

pub(crate) struct HealthMonitor {
    record: HealthRecord,
    bounds: Bounds,
    /// When a membership change was last requested or completed.
    reconfigured_at: Duration,
    committed_bytes: u64,
    /// The start of the healthy period in which the cluster last settled, with its followers' disks left out.
    settled_in: Option<Duration>,
    last: Health,
}

impl HealthMonitor {
    pub(crate) fn new(scenario: &Script) -> Self {
        Self {
            record: HealthRecord::new(scenario.members),
            bounds: Bounds::new(scenario),
            reconfigured_at: Duration::ZERO,
            committed_bytes: 0,
            settled_in: None,
            last: Health::default(),
        }
    }

    pub(crate) fn record(&self) -> &HealthRecord {
        &self.record
    }

    pub(crate) fn record_mut(&mut self) -> &mut HealthRecord {
        &mut self.record
    }

    pub(crate) fn bounds(&self) -> &Bounds {
        &self.bounds
    }

    pub(crate) fn last_sample(&self) -> &Health {
        &self.last
    }

    pub(crate) fn reconfigure(&mut self, now: Duration) {
        self.reconfigured_at = now;
    }

    pub(crate) fn was_reconfigured(&self) -> bool {
        !self.reconfigured_at.is_zero()
    }

    /// Counts a committed entry towards the catch-up time, because a recovering Raft member may have to receive the
    /// whole log.
    pub(crate) fn count_committed(&mut self, entry_bytes: u64, message_bytes: u64) {
        self.committed_bytes += entry_bytes;
        let transfer = Promise::Transfer { bytes: self.committed_bytes, message_bytes };
        self.record.set_catch_up(self.bounds.of(transfer));
    }

    /// The time since which these members have been healthy with no membership change; `None` while a fault is active.
    pub(crate) fn healthy_since(&self, members: &[MemberId]) -> Option<Duration> {
        Some(self.record.healthy_since(members)?.max(self.reconfigured_at))
    }

    /// Takes a sample, adding the history to the `current` state. Returns whether the cluster has been healthy for long
    /// enough to replicate its addresses.
    pub(crate) fn sample(
        &mut self,
        now: Duration,
        members: &[MemberId],
        any_stopping: bool,
        current: Health,
    ) -> bool {
        let Self { record, bounds, last, .. } = &*self;
        let is_same =
            !last.quorum.is_empty() && last.quorum.iter().all(|it| current.quorum.contains(it));
        let quorum_since = if is_same { last.quorum_since.max(record.disturbed_at()) } else { now };

        let so_far = |since: Option<Duration>| since.filter(|since| !any_stopping && *since <= now);
        let calm_since = so_far(self.healthy_since(members)).filter(|_| current.changing == 0);
        let has_lasted = |promise| calm_since.is_some_and(|at| now >= at + bounds.of(promise));
        let is_settled = current.voters >= 3 && has_lasted(Promise::Settling);
        let has_addresses = has_lasted(Promise::Failover);

        let is_of_follower =
            |part| matches!(part, Part::Disk(member) if Some(member) != current.primary);
        let period = so_far(record.healthy_since_except(members, is_of_follower))
            .map(|since| since.max(self.reconfigured_at));
        let settled_in = if is_settled { period } else { self.settled_in };
        self.last = Health {
            quorum_since,
            disturbed_at: record.disturbed_at(),
            connected_since: so_far(record.connected_since(members)),
            unimpaired_since: so_far(record.healthy_since(members)),
            is_settled,
            is_stable: period.is_some() && period == settled_in,
            transfer: record.catch_up(),
            ..current
        };
        self.settled_in = settled_in;
        has_addresses
    }
}
