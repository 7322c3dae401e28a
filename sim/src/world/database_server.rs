//! The faults of a store on a database server: it can lose its lock, and a failed commit can still take effect.

use std::time::Duration;

use lessor::backend::BackendError;
use lessor::{MemberId, Transaction};

use super::World;
use super::parts::storage::LateCommit;
use crate::scenario::{Fault, FaultKind};

impl World {
    pub(super) fn lose_lock(&mut self, member: MemberId, until: Duration) {
        let healed = self.scenario.ending.as_ref().map_or(Duration::MAX, |ending| ending.at);
        self.observers.oracle_mut().lock_is_lost(member, self.run.now()..until.min(healed));
    }

    /// Runs the lock check of a member's store.
    pub(crate) fn check_lock(
        &mut self,
        member: MemberId,
        process: u64,
    ) -> Result<(), BackendError> {
        if !self.meets(member, FaultKind::LoseLock) {
            return Ok(());
        }
        Err(self.disconnect_store(member, process, "the store has lost its lock"))
    }

    /// Fails a commit if its connection breaks. The server then keeps the transaction, and applies it later.
    pub(crate) fn send_commit(
        &mut self,
        member: MemberId,
        process: u64,
        transaction: Transaction,
    ) -> Result<Transaction, BackendError> {
        let mut late = self.meet_conditions(member, |it| {
            let Fault::LateCommit { unfenced, .. } = it else { return None };
            Some(*unfenced)
        });
        let Some(unfenced) = late.next() else { return Ok(transaction) };
        self.machines.storage_mut(member).delay_commit(LateCommit { transaction, unfenced });
        Err(self.disconnect_store(member, process, "the connection broke during the commit"))
    }

    /// Returns the late commit, if it takes effect now. A store that is opening waits for it, unless it is unfenced.
    pub(crate) fn take_late_commit(
        &mut self,
        member: MemberId,
        is_opening: bool,
    ) -> Option<Transaction> {
        self.machines.storage_mut(member).take_late_commit(is_opening)
    }

    /// Returns the error with which the engine must exit.
    fn disconnect_store(&mut self, member: MemberId, process: u64, cause: &str) -> BackendError {
        if self.is_running(member, process) {
            self.machines.process_mut(member).disconnect_store();
            let role = self.with_role(member);
            self.observers.recorder_mut().record(
                self.run.now(),
                Some(role),
                "fault",
                cause.to_owned(),
            );
            self.update_health();
        }
        BackendError::other(cause)
    }
}
