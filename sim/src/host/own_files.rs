//! Exposes the files of the user's code to a member's disk faults, wherever that code uses them.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::pin::pin;
use std::sync::{Arc, Mutex};
use std::task::Poll;
use std::time::Duration;

use lessor::MemberId;
use lessor_test::Directory;

use super::task::current_member;
use super::{Shared, lock};
use crate::env::disk::Mount;
use crate::scenario::PartName;
use crate::world::Sharing;

/// The disk of each member that has a directory. The mount is invalid once its process has ended.
pub(super) type Users = Arc<Mutex<BTreeMap<MemberId, Mount>>>;

impl Shared {
    /// Returns a member's directory.
    pub(super) fn directory(&self, member: MemberId, sharing: Sharing) -> Directory {
        if !self.world().has_directory(member) {
            self.mount_directories(member);
        }
        let users = self.directory_users.clone();
        let inject = move |operation| {
            // A thread of `spawn_blocking` has no node.
            let writer = madsim::runtime::Handle::try_current().ok().and_then(|_| current_member());
            let users = lock(&users);
            writer
                .and_then(|writer| users.get(&writer))
                .unwrap_or(&users[&member])
                .inject(operation)
        };
        self.world().directory(member, sharing, |directory| directory.set_injector(inject))
    }

    fn mount_directories(&self, member: MemberId) {
        let mount = self.world().disk(member).mount();
        lock(&self.directory_users).insert(member, mount);
    }

    /// Lets a new process use the member's directories, once the tasks of the last one were dropped. Their destructors
    /// release real locks, and must write nothing.
    pub(super) async fn remount_directories(&self, member: MemberId) {
        if self.world().has_directory(member) {
            self.time.sleep(Duration::from_millis(1)).await;
            self.mount_directories(member);
        }
    }
}

/// Runs a task of a member. If the host has files of its own, each poll that changes one is a commit, at which power
/// cuts are aimed.
pub(super) async fn with_commits<T>(
    shared: Shared,
    member: MemberId,
    task: impl Future<Output = T>,
) -> T {
    if shared.world().scenario().host == PartName::DRIVER {
        return task.await;
    }
    let mut task = pin!(task);
    let mut has_lost_power = false;
    poll_fn(|cx| {
        if has_lost_power {
            return Poll::Pending;
        }
        if !shared.world().before_poll(member) {
            return task.as_mut().poll(cx);
        }
        let polled = catch_unwind(AssertUnwindSafe(|| task.as_mut().poll(cx)));
        has_lost_power = shared.update(|world| world.after_poll(member));
        // A machine without power runs no code, so the errors and panics that follow the cut never happen.
        if has_lost_power {
            Poll::Pending
        } else {
            polled.unwrap_or_else(|panic| resume_unwind(panic))
        }
    })
    .await
}
