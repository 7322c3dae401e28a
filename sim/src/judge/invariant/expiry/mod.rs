//! Deadlines and expiry on the primary.

mod earliest;
pub(super) mod early_expiry;
pub(super) mod rate_limit;
pub(super) mod renew_race;
pub(super) mod smoothing;
