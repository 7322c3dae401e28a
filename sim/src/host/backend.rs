//! The store of a member, on its disk.

use std::sync::Arc;

use lessor::backend::{Backend, BackendError, LockCheck, Stored, Undeleted};
use lessor::{LogIndex, MemberId, StateAt, Transaction};

use super::deferring::Deferring;
use super::keys::KeyHost;
use super::testbed::Opener;
use super::{Shared, lock};
use crate::judge::Kind;
use crate::model::HostData;
use crate::model::recovery::{is_announced, retired};

/// A store on the disk of a member, which may lose its power around or inside a commit.
pub struct SimBackend {
    shared: Shared,
    member: MemberId,
    process: u64,
    store: Box<dyn Backend>,
    /// The number of commits in this process.
    commits: u64,
    _open: Arc<()>,
}

impl SimBackend {
    pub(super) fn mount(
        shared: Shared,
        member: MemberId,
        open: &Opener,
    ) -> Result<Self, BackendError> {
        let mount = shared.world().store_disk(member).mount();
        let store = open(mount, KeyHost::new(shared.clone(), member))?;
        let defers = shared.world().scenario().defers_commits();
        let store = if defers { Box::new(Deferring::new(store)) } else { store };
        let open = Arc::new(());
        lock(&shared.stores).insert(member, Arc::downgrade(&open));
        let process = shared.world().process_number(member);
        Ok(Self { shared, member, process, store, commits: 0, _open: open })
    }

    /// Compares the store's contents with the model.
    fn read_back(&mut self) {
        // On a streaming store, `whole_state` would spool a snapshot for the log.
        let has_streams = self.shared.world().has_streams();
        let state = if has_streams {
            self.store.load().map(StateAt::from)
        } else {
            self.store.whole_state()
        };
        if let Ok(state) = state {
            self.shared.world().read_back(self.member, &state);
        }
    }

    /// Applies a commit that an earlier engine saw fail, if it takes effect now.
    fn land_late_commit(&mut self, is_opening: bool) -> Result<(), BackendError> {
        let late = self.shared.world().take_late_commit(self.member, is_opening);
        let Some(transaction) = late else { return Ok(()) };
        self.store.load()?;
        self.store.commit(transaction)
    }

    /// The host's data, if it can be read.
    fn host_data(&mut self) -> Option<HostData> {
        let data = self.store.host_state().ok()?;
        Some(HostData::decode(&data).unwrap_or_default())
    }
}

impl Backend for SimBackend {
    fn load(&mut self) -> Result<Stored, BackendError> {
        let stored = self.land_late_commit(true).and_then(|()| self.store.load());
        let has_data = stored.is_ok() && self.shared.world().scenario().has_host_commands();
        let data = has_data.then(|| self.host_data()).flatten();
        self.shared.update(|world| match &stored {
            // The member starts from the state after a recovery, which its driver carries out first.
            Ok(stored) if is_announced(stored) => {
                world.loaded(self.member, &retired(stored.clone()), data.as_ref());
            }
            Ok(stored) => world.loaded(self.member, stored, data.as_ref()),
            Err(_) => world.unreadable(self.member),
        });
        stored
    }

    fn commit(&mut self, transaction: Transaction) -> Result<(), BackendError> {
        self.land_late_commit(false)?;
        let transaction =
            self.shared.world().send_commit(self.member, self.process, transaction)?;
        self.shared.world().before_commit(self.member);
        // The commits of a recovery keep the index, so no store can tell a repeat.
        let is_repeated = self.shared.world().scenario().commits_twice
            && (transaction.reset || transaction.after != transaction.applied);
        let again = is_repeated.then(|| transaction.clone());
        let replaces_all = transaction.reset;
        let result = self.store.commit(transaction);
        if let (Ok(()), Some(again)) = (&result, again) {
            let refused = matches!(self.store.commit(again), Err(BackendError::OutOfOrder { .. }));
            self.shared.world().emit(Some(self.member), Kind::CommittedAgain { refused });
        }
        self.shared.world().after_commit(self.member, result.is_ok());
        self.commits += 1;
        if result.is_ok() && (replaces_all || self.commits.is_power_of_two()) {
            self.read_back();
        }
        if replaces_all
            && result.is_ok()
            && self.shared.world().scenario().has_host_commands()
            && let Some(data) = self.host_data()
        {
            self.shared.world().check_host_data(self.member, &data);
        }
        result
    }

    fn lock_check(&mut self) -> Option<LockCheck> {
        let mut own = self.store.lock_check();
        if !self.shared.world().scenario().has_lock_checks() {
            return own;
        }
        let Self { member, process, .. } = *self;
        let shared = self.shared.clone();
        Some(LockCheck::new(move || {
            shared.world().check_lock(member, process)?;
            own.as_mut().map_or(Ok(()), LockCheck::run)
        }))
    }

    fn defer(&mut self, transaction: &Transaction) -> bool {
        self.store.defer(transaction)
    }

    fn flush(&mut self) -> Result<(), BackendError> {
        self.shared.world().begin_flush(self.member);
        self.shared.world().before_commit(self.member);
        let result = self.store.flush();
        self.shared.world().after_commit(self.member, result.is_ok());
        result
    }

    fn take_replies(&mut self) -> Vec<(LogIndex, Vec<u8>)> {
        self.store.take_replies()
    }

    /// Avoids [`load`](Self::load), which reports the start of a process.
    fn whole_state(&mut self) -> Result<StateAt, BackendError> {
        if self.shared.world().cannot_spool(self.member) {
            return Err(BackendError::other("no space to spool a snapshot"));
        }
        self.store.whole_state()
    }

    fn undeleted(&self) -> Vec<Undeleted> {
        let undeleted = self.store.undeleted();
        self.shared.world().report_undeleted(self.member, undeleted.len());
        undeleted
    }

    fn delete_again(&mut self) -> Result<(), BackendError> {
        self.shared.world().before_commit(self.member);
        let result = self.store.delete_again();
        self.shared.world().after_commit(self.member, result.is_ok());
        result
    }
}
