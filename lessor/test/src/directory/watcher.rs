//! Passes each disk operation to the model, and fails the directory before the one that its fuse names.

use lessor_sim_libc::{Errno, FileCall, Run, Watcher};

use super::{DiskOperation, Fault, Fuse, Injected, Shared, State};
use crate::lock;

const EIO: Errno = 5;
const ENOSPC: Errno = 28;

impl Watcher for Shared {
    fn handle(&self, call: FileCall<'_>, run: Run<'_>) -> Result<isize, Errno> {
        // The lock is held during the call, so that a cut on another thread comes before or after it.
        let mut state = lock(&self.state);
        self.inject(&mut state, &call)?;
        let is_sync = matches!(call, FileCall::Sync(..) | FileCall::SyncAll);
        match state.fuse.as_mut().filter(|fuse| is_sync || !fuse.counts_only_syncs) {
            Some(Fuse { operations: left @ 1.., .. }) => *left -= 1,
            Some(&mut Fuse { fault, .. }) => {
                state.interrupted = Some(state.disk.describe(&call));
                self.fail(&mut state, fault);
            }
            None => {}
        }
        if self.is_running() {
            state.disk.handle(&call, run)
        } else if state.image.is_some() {
            run()
        } else {
            Err(EIO)
        }
    }
}

impl Shared {
    fn inject(&self, state: &mut State, call: &FileCall<'_>) -> Result<(), Errno> {
        let Some(injector) = &state.injector else { return Ok(()) };
        let operation = match call {
            FileCall::Write { file, offset, .. }
                if file.metadata().is_ok_and(|it| it.len() <= *offset) =>
            {
                DiskOperation::Append
            }
            FileCall::Write { .. } | FileCall::Resize(_) | FileCall::Name => DiskOperation::Change,
            FileCall::Sync(..) | FileCall::SyncAll => DiskOperation::Sync,
        };
        match (injector(operation), call) {
            (None, _) => return Ok(()),
            (Some(Injected::NoSpace), _) => return Err(ENOSPC),
            (Some(Injected::FailedSync(seed)), FileCall::Sync(file, _)) => {
                state.disk.fail_sync(file, seed);
            }
            (Some(Injected::PowerCut(seed)), _) => self.fail(state, Fault::PowerCut { seed }),
            (Some(Injected::Refusal | Injected::FailedSync(_)), _) => {}
        }
        Err(EIO)
    }
}
