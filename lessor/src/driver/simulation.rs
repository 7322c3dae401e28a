//! What `lessor-sim` replaces below a handle. Not a stable API.

pub use super::platform::{ExecutorPlatform, Milestone, Task};
pub use super::watchers::QUEUES;
