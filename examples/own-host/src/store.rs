//! The lease store: a journal of transactions, and their result in memory.

use std::io::ErrorKind;

use lessor::Transaction;
use lessor::backend::{Backend, BackendError, MemoryBackend, Stored};

use crate::{Disk, Journal};

pub struct Store {
    journal: Journal,
    state: MemoryBackend,
}

impl Store {
    pub fn open(disk: impl Disk) -> Result<Self, BackendError> {
        let (journal, transactions) = Journal::open(disk).map_err(|error| match error.kind() {
            ErrorKind::WouldBlock => BackendError::Locked { path: "leases".into() },
            _ => BackendError::other(error),
        })?;
        let mut state = MemoryBackend::new();
        for transaction in transactions {
            state.commit(transaction)?;
        }
        Ok(Self { journal, state })
    }
}

impl Backend for Store {
    fn load(&mut self) -> Result<Stored, BackendError> {
        self.state.load()
    }

    fn commit(&mut self, transaction: Transaction) -> Result<(), BackendError> {
        // The state goes first, because it rejects a transaction that is out of order.
        self.state.commit(transaction.clone())?;
        self.journal.append(&transaction).map_err(BackendError::other)
    }
}
