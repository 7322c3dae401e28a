//! The wait for the holders of locks that this member's store lacks: after a recovery, and after it has stood back for
//! a cluster that may have granted some. The member neither campaigns nor votes meanwhile.

use std::time::Duration;

use raft::INVALID_ID;
use tracing::warn;

use super::Peer;
use crate::Wait;

/// How often the time waited is saved, so that a supervisor that restarts the process cannot prolong the wait forever.
const SAVE_INTERVAL: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(crate) struct HolderWait {
    /// How long another cluster's clients may rely on their locks.
    pub(crate) length: Duration,
    /// How much each tick counts.
    pub(crate) tick: Duration,
    /// The time since the last cause, over all starts. `None` once this member's own group has served.
    pub(crate) waited: Option<Duration>,
    /// The value of `waited` in the last batch.
    pub(super) saved: Option<Duration>,
    /// The last batch that starts the wait again.
    restart_batch: u64,
}

impl HolderWait {
    fn left(&self) -> Duration {
        self.waited.map_or(Duration::ZERO, |waited| self.length.saturating_sub(waited))
    }
}

impl Peer {
    /// The first election of restored founders needs them all, so their wait counts from the last one's start, when the
    /// old group has stopped.
    pub(super) fn start_holder_wait(&mut self) {
        let last = self.node.store().last();
        let is_recovered = self.founding.origin.is_some_and(|origin| origin.index == last);
        let wait = &mut self.founding.holders;
        wait.saved = wait.waited;
        wait.waited = wait.waited.or(is_recovered.then_some(Duration::ZERO));
        let left = wait.left();
        if !left.is_zero() {
            warn!(
                "this store may lack locks, so it serves in {left:?} at the earliest, when their holders have given up; --lock-ttl or `lock_ttl` sets that time"
            );
        }
    }

    /// Starts the wait again, because a conflicting cluster may have granted a lock just now.
    pub(super) fn restart_holder_wait(&mut self) {
        if !self.founding.holders.length.is_zero() {
            self.founding.holders.waited = Some(Duration::ZERO);
            self.save_holder_wait();
        }
    }

    pub(super) fn count_holder_wait(&mut self) {
        let has_leader = self.node.raft.leader_id != INVALID_ID && !self.is_waiting();
        let wait = &mut self.founding.holders;
        let Some(waited) = wait.waited else { return };
        if has_leader {
            wait.waited = None;
            return self.save_holder_wait();
        }
        if waited < wait.length {
            let waited = waited.saturating_add(wait.tick);
            wait.waited = Some(waited);
            if waited - wait.saved.unwrap_or_default() >= SAVE_INTERVAL {
                self.save_holder_wait();
            }
        }
    }

    pub(super) fn waits_for_holders(&self) -> bool {
        !self.founding.holders.left().is_zero()
    }

    /// Why this member has no leader, if it waits for something other than an election.
    pub(super) fn wait(&self) -> Option<Wait> {
        // An operator may restart a member as soon as it reports a wait, and the next process must wait too.
        let is_saved = self.persistence.is_durable(self.founding.holders.restart_batch);
        if self.known_leader().is_some() || !is_saved {
            return None;
        }
        let absent = self.absent_founders();
        if self.is_waiting() {
            Some(Wait::Conflict)
        } else if !absent.is_empty() {
            Some(Wait::Founders { absent })
        } else {
            let left = self.founding.holders.left();
            let seconds = left.as_secs().saturating_add((left.subsec_nanos() > 0).into());
            (seconds > 0).then_some(Wait::Holders { seconds })
        }
    }

    fn save_holder_wait(&mut self) {
        let wait = &mut self.founding.holders;
        if std::mem::replace(&mut wait.saved, wait.waited) != wait.waited {
            self.persistence.write().waited = Some(wait.waited);
            if wait.waited == Some(Duration::ZERO) {
                wait.restart_batch = self.persistence.required();
            }
        }
    }
}
