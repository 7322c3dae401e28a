//! A store that defers commits, so that campaigns cover what the driver and the log do for such a store.

use lessor::backend::{Backend, BackendError, Stored};
use lessor::{LogIndex, StateAt, Transaction};

pub(super) struct Deferring {
    store: Box<dyn Backend>,
    deferred: Vec<Transaction>,
}

impl Deferring {
    /// The store must have no range deleter.
    pub(super) fn new(store: Box<dyn Backend>) -> Self {
        Self { store, deferred: Vec::new() }
    }

    fn flushed(&mut self) -> Result<&mut dyn Backend, BackendError> {
        self.flush().map(|()| &mut *self.store as _)
    }
}

impl Backend for Deferring {
    fn load(&mut self) -> Result<Stored, BackendError> {
        self.flushed()?.load()
    }

    fn commit(&mut self, transaction: Transaction) -> Result<(), BackendError> {
        self.flushed()?.commit(transaction)
    }

    fn defer(&mut self, transaction: &Transaction) -> bool {
        let defers = crate::model::is_deferrable(transaction);
        self.deferred.extend(defers.then(|| transaction.clone()));
        defers
    }

    fn flush(&mut self) -> Result<(), BackendError> {
        self.deferred.drain(..).try_for_each(|transaction| self.store.commit(transaction))
    }

    fn take_replies(&mut self) -> Vec<(LogIndex, Vec<u8>)> {
        self.store.take_replies()
    }

    fn host_state(&mut self) -> Result<Vec<u8>, BackendError> {
        self.flushed()?.host_state()
    }

    fn whole_state(&mut self) -> Result<StateAt, BackendError> {
        self.flushed()?.whole_state()
    }
}
