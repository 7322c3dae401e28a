//! Passes each disk operation to the model, and fails the directory before the one that its fuse names.

use lessor_sim_libc::{Errno, FileCall, Run, Watcher};

use super::{DiskOperation, Fault, Fuse, Injected, Shared, State, this_thread};
use crate::lock;

const EIO: Errno = 5;
const ENOSPC: Errno = 28;

impl Watcher for Shared {
    fn handle(&self, call: FileCall<'_>, run: Run<'_>) -> Result<isize, Errno> {
        // The lock is held during the call, so that a cut on another thread comes before or after it.
        let mut state = lock(&self.state);
        // Each test has its own machine, whose threads are those that have used its directory.
        if matches!(call, FileCall::SyncMachine) && !state.threads.contains(&this_thread()) {
            return Ok(0);
        }
        state.threads.insert(this_thread());
        self.inject(&mut state, &call)?;
        let is_sync =
            matches!(call, FileCall::Sync(..) | FileCall::SyncFileSystem | FileCall::SyncMachine);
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
        } else if state.losses.is_some() {
            run()
        } else {
            Err(EIO)
        }
    }
}

impl Shared {
    fn inject(&self, state: &mut State, call: &FileCall<'_>) -> Result<(), Errno> {
        let Some(injector) = &state.injector else { return Ok(()) };
        match (injector(operation(call)), call) {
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

fn operation(call: &FileCall<'_>) -> DiskOperation {
    match call {
        FileCall::Write { file, range, .. }
            if file.metadata().is_ok_and(|it| it.len() <= range.start) =>
        {
            DiskOperation::Append
        }
        FileCall::Write { .. } | FileCall::Resize(..) | FileCall::Name { .. } => {
            DiskOperation::Change
        }
        FileCall::Sync(..) | FileCall::SyncFileSystem | FileCall::SyncMachine => {
            DiskOperation::Sync
        }
    }
}
