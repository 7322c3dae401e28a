//! Request handling and subscriptions.

pub(super) mod admission;
pub(super) mod exit;
pub(super) mod forwarding;
pub(super) mod single_response;
pub(super) mod subscription;
