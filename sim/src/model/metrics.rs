//! An engine's metrics.

use std::ops::{Index, IndexMut};

use strum::{EnumString, IntoStaticStr, VariantArray};

/// An engine metric. Converts to its exported name.
#[expect(missing_docs, reason = "docs/operate/monitoring.md describes each")]
#[derive(Clone, Copy, PartialEq, Eq, Debug, EnumString, IntoStaticStr, VariantArray)]
pub enum Metric {
    #[strum(serialize = "lessor_lease_granted_total")]
    Granted,
    #[strum(serialize = "lessor_lease_revoked_total")]
    Revoked,
    #[strum(serialize = "lessor_lease_renewed_total")]
    Renewed,
    #[strum(serialize = "lessor_lease_expired_total")]
    Expired,
    #[strum(serialize = "lessor_expired_batches_missed_total")]
    Missed,
    #[strum(serialize = "lessor_lease_ttl_seconds")]
    Ttl,
    #[strum(serialize = "lessor_backend_commit_duration_seconds")]
    Commit,
    #[strum(serialize = "lessor_leases")]
    Leases,
    #[strum(serialize = "lessor_leases_undeleted")]
    Undeleted,
    #[strum(serialize = "lessor_renews_waiting")]
    Waiting,
    #[strum(serialize = "lessor_requests_pending")]
    Pending,
    #[strum(serialize = "lessor_expired_batches_held")]
    Held,
    #[strum(serialize = "lessor_is_primary")]
    Primary,
}

/// A value for each metric; for a histogram, the sum of its samples.
#[derive(Clone, Copy, PartialEq, Default, Debug)]
pub struct Metrics([f64; Metric::VARIANTS.len()]);

impl Index<Metric> for Metrics {
    type Output = f64;

    fn index(&self, metric: Metric) -> &f64 {
        &self.0[metric as usize]
    }
}

impl IndexMut<Metric> for Metrics {
    fn index_mut(&mut self, metric: Metric) -> &mut f64 {
        &mut self.0[metric as usize]
    }
}
