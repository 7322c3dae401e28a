//! Progress, mostly after faults end.

pub(super) mod bounded_lifetime;
pub(crate) mod obligation;
