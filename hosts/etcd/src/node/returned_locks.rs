//! The Lock and Campaign calls that have succeeded at this member.

use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError};

use crate::knobs::RETURNED_LOCKS;

/// The revisions at which the latest successful calls wrote their keys. Forgetting one is safe: a repeat of that call
/// then writes its key again.
#[derive(Default)]
pub(super) struct ReturnedLocks(Mutex<VecDeque<i64>>);

impl ReturnedLocks {
    pub(super) fn insert(&self, written: i64) {
        let mut revisions = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        revisions.truncate(RETURNED_LOCKS.get() - 1);
        revisions.push_front(written);
    }

    pub(super) fn contains(&self, written: i64) -> bool {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).contains(&written)
    }
}
