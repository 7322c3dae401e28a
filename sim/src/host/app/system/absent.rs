//! Takes the place of `mod.rs` where libc is not overridden. A process then has no sockets, signals or threads.

use std::sync::Arc;

use super::application::Run;
use super::process::Process;
use crate::host::Shared;
use crate::host::time::WakerSlot;

pub(super) struct System;

pub(in crate::host) fn control_threads(_: &mut madsim::runtime::Runtime) {}

pub(in crate::host) fn enter_run(_: u64) {}

pub(in crate::host) fn take_refused_thread() -> bool {
    false
}

pub(in crate::host) fn reserve_descriptors(_: usize, _: u8) -> impl Sized {
    System
}

impl System {
    pub(super) fn new(_: &Shared, _: usize, _: &Arc<WakerSlot>, _: &Run) -> Self {
        Self
    }

    #[cfg(tokio_unstable)]
    pub(super) fn configure(&self, _: &mut tokio::runtime::Builder) {}

    pub(super) fn within<T>(&self, work: impl FnOnce() -> T) -> T {
        work()
    }

    pub(super) fn finish_turn(&self, _: &Process) {}

    pub(super) fn raise_sigterm(&self) {}

    pub(super) fn end(&self) {}
}

#[cfg(tokio_unstable)]
pub(super) struct MemberSystem;

#[cfg(tokio_unstable)]
impl MemberSystem {
    pub(super) fn new(_: &Shared, _: lessor::MemberId, _: &Arc<WakerSlot>) -> Self {
        Self
    }

    pub(super) fn configure(&self, _: &mut tokio::runtime::Builder) {}

    pub(super) fn within<T>(&self, work: impl FnOnce() -> T) -> T {
        work()
    }

    pub(super) fn finish_turn(&self) {}

    pub(super) fn end(&self) {}
}
