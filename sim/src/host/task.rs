//! Spawns the simulator's own tasks, and knows which member runs the current one.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::pin::Pin;

use lessor::MemberId;
use madsim::task::{JoinHandle, NodeId};

thread_local! {
    /// Each replay has a thread of its own.
    static MEMBERS: RefCell<BTreeMap<NodeId, MemberId>> = RefCell::default();
}

pub(super) fn register_node(node: NodeId, member: MemberId) {
    MEMBERS.with_borrow_mut(|members| members.insert(node, member));
}

/// The member on whose node the current task runs.
pub(crate) fn current_member() -> Option<MemberId> {
    MEMBERS.with_borrow(|members| members.get(&madsim::plugin::node()).copied())
}

/// Spawns a task on the current node. The future is boxed, because madsim's executor would otherwise be compiled again for
/// each type of future.
#[track_caller]
pub(super) fn spawn<T: 'static>(task: impl Future<Output = T> + 'static) -> JoinHandle<T> {
    let task: Pin<Box<dyn Future<Output = T>>> = Box::pin(task);
    madsim::task::spawn_local(task)
}
