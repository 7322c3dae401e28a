//! Shows each member's transactions to the model.

use std::sync::{Arc, Mutex};

use lessor::backend::{Backend, BackendError, Stored};
use lessor::{LogIndex, StateAt, Transaction};
use lessor_etcd::{KeyStore, Replica};

use crate::lock;
use crate::model::Model;

pub(crate) struct ObservedStore {
    store: KeyStore<Box<dyn Backend>>,
    replica: Replica,
    model: Arc<Mutex<Model>>,
}

impl ObservedStore {
    pub(crate) fn new(inner: Box<dyn Backend>, replica: Replica, model: Arc<Mutex<Model>>) -> Self {
        Self { store: KeyStore::new(inner, replica.clone()), replica, model }
    }

    fn check(&self) {
        lock(&self.model)
            .check(|model| model.check_member(self.replica.applied(), self.replica.revision()));
    }
}

impl Backend for ObservedStore {
    fn load(&mut self) -> Result<Stored, BackendError> {
        self.store.load().inspect(|_| self.check())
    }

    /// The entries are committed in the log, so the model may take them even if this commit fails.
    fn commit(&mut self, transaction: Transaction) -> Result<(), BackendError> {
        if !transaction.reset {
            lock(&self.model).check(|model| model.follow(&transaction));
        }
        self.store.commit(transaction).inspect(|()| self.check())
    }

    fn take_replies(&mut self) -> Vec<(LogIndex, Vec<u8>)> {
        self.store.take_replies()
    }

    fn whole_state(&mut self) -> Result<StateAt, BackendError> {
        self.store.whole_state()
    }
}
