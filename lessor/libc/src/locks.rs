//! Ends the `flock` of a watched file when this process closes its last descriptor.
//!
//! A child that any thread spawns has a copy of each descriptor until its `exec`. That moment is minutes of virtual time,
//! in which a host that was killed would keep its lock.

use std::collections::BTreeSet;
use std::fs;
use std::os::fd::RawFd;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::watch;

static MAY_HOLD: [AtomicBool; 1 << 16] = [const { AtomicBool::new(false) }; 1 << 16];

pub(crate) fn after_lock(fd: RawFd) {
    if watch::of_descriptor(fd).is_some() {
        mark(fd);
    }
}

pub(crate) fn before_close(fd: RawFd) {
    let may_hold = MAY_HOLD.get(fd as usize).is_some_and(|it| it.swap(false, Ordering::Relaxed));
    // A forked child would end its parent's lock.
    if !may_hold || !watch::is_watching() {
        return;
    }
    let others = other_holders(fd);
    if others.is_empty() {
        // SAFETY: the call takes no pointer.
        unsafe { libc::flock(fd, libc::LOCK_UN) };
    }
    others.into_iter().for_each(mark);
}

fn mark(fd: RawFd) {
    MAY_HOLD.get(fd as usize).inspect(|it| it.store(true, Ordering::Relaxed));
}

/// The other descriptors of the same file that have a lock, such as duplicates of `fd`.
fn other_holders(fd: RawFd) -> BTreeSet<RawFd> {
    let file = |fd: RawFd| fs::read_link(format!("/proc/self/fd/{fd}")).ok();
    let has_lock = |fd: RawFd| {
        fs::read_to_string(format!("/proc/self/fdinfo/{fd}")).is_ok_and(|it| it.contains("FLOCK"))
    };
    let own = file(fd);
    let entries = fs::read_dir("/proc/self/fd").into_iter().flatten().flatten();
    let all = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    all.filter(|other| *other != fd && file(*other) == own && has_lock(*other)).collect()
}
