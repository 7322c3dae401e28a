//! Shows each member's transactions to the model, and reads in the middle of its commits.

use std::sync::{Arc, Mutex};

use futures_util::FutureExt as _;
use lessor::backend::{Backend, BackendError, Stored, Undeleted};
use lessor::{LogIndex, MemberId, StateAt, Transaction};
use lessor_etcd::proto::etcdserverpb::RangeRequest;
use lessor_etcd::{KeyStore, Replica};

use crate::server::model::Model;
use crate::server::{checkers, lock};

pub(crate) struct ObservedStore {
    store: KeyStore<ProbedStore>,
    model: Arc<Mutex<Model>>,
    process: usize,
}

impl ObservedStore {
    pub(crate) fn new(
        inner: Box<dyn Backend>,
        member: MemberId,
        model: &Arc<Mutex<Model>>,
    ) -> Self {
        let replica = Replica::new();
        let process = lock(model).add_process(member, replica.clone());
        let inner = ProbedStore { inner, model: model.clone(), process };
        let store = KeyStore::new(inner, replica);
        // Member 3 stores each commit, as an embedded key space does.
        let store = if member.0 == 3 { store } else { store.deferring() };
        Self { store, model: model.clone(), process }
    }

    fn note_stopped(&self) {
        lock(&self.model).process_mut(self.process).has_stopped = true;
    }

    fn check(&self) {
        lock(&self.model).check(|model| model.check_process(self.process));
    }
}

impl Backend for ObservedStore {
    fn load(&mut self) -> Result<Stored, BackendError> {
        let stored = self.store.load()?;
        lock(&self.model).note_loaded(self.process, false);
        self.check();
        Ok(stored)
    }

    /// The entries are committed in the log, so the model may take them even if this commit fails.
    fn commit(&mut self, transaction: Transaction) -> Result<(), BackendError> {
        let is_snapshot = transaction.reset;
        if !is_snapshot {
            lock(&self.model).check(|model| model.follow(&transaction));
        }
        self.store.commit(transaction).inspect_err(|_| self.note_stopped())?;
        lock(&self.model).note_loaded(self.process, is_snapshot);
        self.check();
        Ok(())
    }

    fn defer(&mut self, transaction: &Transaction) -> bool {
        let is_deferred = self.store.defer(transaction);
        if is_deferred {
            lock(&self.model).check(|model| model.follow(transaction));
            lock(&self.model).note_loaded(self.process, false);
            self.check();
        }
        is_deferred
    }

    fn flush(&mut self) -> Result<(), BackendError> {
        self.store.flush().inspect_err(|_| self.note_stopped())
    }

    fn take_replies(&mut self) -> Vec<(LogIndex, Vec<u8>)> {
        self.store.take_replies()
    }

    fn host_state(&mut self) -> Result<Vec<u8>, BackendError> {
        self.store.host_state()
    }

    fn whole_state(&mut self) -> Result<StateAt, BackendError> {
        self.store.whole_state()
    }

    fn undeleted(&self) -> Vec<Undeleted> {
        self.store.undeleted()
    }

    fn delete_again(&mut self) -> Result<(), BackendError> {
        self.store.delete_again()
    }
}

impl Drop for ObservedStore {
    fn drop(&mut self) {
        self.note_stopped();
    }
}

/// Reads in the middle of a commit, as the readers on a server's other threads do. A simulated commit is one step,
/// which no task can interrupt.
struct ProbedStore {
    inner: Box<dyn Backend>,
    model: Arc<Mutex<Model>>,
    process: usize,
}

impl Backend for ProbedStore {
    fn load(&mut self) -> Result<Stored, BackendError> {
        self.inner.load()
    }

    fn commit(&mut self, transaction: Transaction) -> Result<(), BackendError> {
        let probe = lock(&self.model).process(self.process).probe.upgrade();
        if let Some(node) = probe {
            let key = vec![0];
            let range_end = vec![0];
            let request = RangeRequest { key, range_end, serializable: true, ..Default::default() };
            // The read may also wait for the commit, and is then not checked.
            if let Some(Ok(response)) = node.range(request).now_or_never() {
                lock(&self.model).check(|model| {
                    // Deferred commits are visible before they are stored.
                    let visible = model.process(self.process).replica.applied();
                    checkers::kv::during_commit(model, visible, &response)
                });
            }
        }
        self.inner.commit(transaction)
    }

    fn host_state(&mut self) -> Result<Vec<u8>, BackendError> {
        self.inner.host_state()
    }

    fn whole_state(&mut self) -> Result<StateAt, BackendError> {
        self.inner.whole_state()
    }

    fn undeleted(&self) -> Vec<Undeleted> {
        self.inner.undeleted()
    }

    fn delete_again(&mut self) -> Result<(), BackendError> {
        self.inner.delete_again()
    }
}
