//! Progress, mostly after faults end.

pub(super) mod bounded_lifetime;
pub(super) mod convergence;
pub(super) mod progress;
pub(super) mod prompt_expiry;
pub(super) mod revocation;
pub(super) mod timer_storm;
