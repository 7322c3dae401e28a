//! The hooks through which `lessor-sim` replaces tokio below a handle. Not a stable API.

pub use super::platform::{ExecutorPlatform, Milestone, Task};
pub use super::watchers::QUEUES;
