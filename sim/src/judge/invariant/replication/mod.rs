//! Agreement and leadership.

pub(super) mod agreement;
pub(super) mod fencing;
pub(super) mod primary;
pub(super) mod resurrection;
pub(super) mod stale_leader;
