//! The workloads. Each makes its calls through the checked ones of [`calls`].

pub(crate) mod auditor;
mod calls;
pub(crate) mod locker;
pub(crate) mod observer;
pub(crate) mod renewer;
pub(crate) mod watcher;
pub(crate) mod writer;
