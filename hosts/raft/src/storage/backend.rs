//! The lease store of a member, which streams the host's tables to and from spool files.

use std::io::{BufReader, BufWriter, Write as _};
use std::path::Path;
use std::sync::{Arc, Mutex};

use lessor::backend::{Backend, BackendError, RedbBackend, Stored, Undeleted};
use lessor::{LogIndex, StateAt, Transaction};

use super::snapshot::{self, Exchange, Spools};
use super::spool::Spool;
use crate::knobs;
use crate::lock;

/// A store whose snapshots go through spools.
pub struct StreamingBackend {
    store: RedbBackend,
    exchange: Arc<Exchange>,
}

impl StreamingBackend {
    /// The log of the same member must use the returned spools. Without a directory they are in memory.
    pub fn new(store: RedbBackend, directory: Option<&Path>) -> (Self, Spools) {
        let exchange = Arc::new(Exchange {
            directory: directory.map(Path::to_owned),
            outgoing: Mutex::default(),
            incoming: Mutex::default(),
        });
        (Self { store, exchange: exchange.clone() }, Spools::shared(exchange))
    }
}

impl Backend for StreamingBackend {
    fn load(&mut self) -> Result<Stored, BackendError> {
        self.store.load()
    }

    fn commit(&mut self, transaction: Transaction) -> Result<(), BackendError> {
        let host_state = lock(&self.exchange.incoming).take_if(|_| transaction.reset);
        match host_state {
            Some(spool) => self.store.commit_snapshot(
                transaction,
                BufReader::with_capacity(knobs::SPOOL_BUFFER_BYTES.get(), spool),
            ),
            None => self.store.commit(transaction),
        }
    }

    /// Leaves the snapshot in the exchange, and returns only its index.
    fn whole_state(&mut self) -> Result<StateAt, BackendError> {
        let directory = self.exchange.directory.as_deref();
        let failed = |error| {
            BackendError::other(format!(
                "{}: cannot spool a snapshot: {error}",
                directory.unwrap_or(Path::new("memory")).display()
            ))
        };
        let spool = Spool::new(directory);
        let mut image = snapshot::encode(&self.store.load()?.into(), spool).map_err(failed)?;
        let mut out =
            BufWriter::with_capacity(knobs::SPOOL_BUFFER_BYTES.get(), image.spool.clone());
        self.store.write_host_state(&mut out)?;
        out.flush().map_err(failed)?;
        image.len = image.spool.len().map_err(failed)?;
        let applied = LogIndex(image.index);
        *lock(&self.exchange.outgoing) = Some(image);
        Ok(StateAt { applied, ..StateAt::default() })
    }

    fn host_state(&mut self) -> Result<Vec<u8>, BackendError> {
        self.store.host_state()
    }

    fn take_replies(&mut self) -> Vec<(LogIndex, Vec<u8>)> {
        self.store.take_replies()
    }

    fn undeleted(&self) -> Vec<Undeleted> {
        self.store.undeleted()
    }

    fn delete_again(&mut self) -> Result<(), BackendError> {
        self.store.delete_again()
    }
}
