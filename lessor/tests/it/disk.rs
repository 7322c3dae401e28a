//! Fake disks that expose their crash images, for the memory store and for redb.

use std::fmt;
use std::io;
use std::sync::{Arc, Mutex};

use lessor::Transaction;
use lessor::backend::{Backend, BackendError, MemoryBackend, RedbBackend, Stored};
use redb::StorageBackend;

use super::crash_bugs::Bug;
use super::host_commands::Texts;

/// A store's storage, from which a test can take crash images.
pub(crate) trait Disk: Sized {
    type Store: Backend;

    fn new(bug: Bug) -> Self;

    /// Opens the store.
    fn mount(&self) -> Self::Store;

    /// A copy of the durable content.
    fn durable(&self) -> Self;

    /// Each durable state since the last call, oldest first.
    fn images(&mut self) -> Vec<Self>;
}

/// A memory store whose commits are immediately durable.
#[derive(Clone, Default)]
pub(crate) struct Memory(Arc<Mutex<MemoryState>>);

#[derive(Clone, Default)]
pub(crate) struct MemoryState {
    store: MemoryBackend,
    images: Vec<MemoryBackend>,
    bug: Bug,
}

impl Memory {
    fn with(store: MemoryBackend, bug: Bug) -> Self {
        Self(Arc::new(Mutex::new(MemoryState { store, images: Vec::new(), bug })))
    }
}

impl Disk for Memory {
    type Store = Self;

    fn new(bug: Bug) -> Self {
        Self::with(MemoryBackend::new(), bug)
    }

    fn mount(&self) -> Self {
        self.clone()
    }

    fn durable(&self) -> Self {
        let state = self.0.lock().unwrap();
        Self::with(state.store.clone(), state.bug)
    }

    fn images(&mut self) -> Vec<Self> {
        let mut state = self.0.lock().unwrap();
        let bug = state.bug;
        state.images.drain(..).map(|store| Self::with(store, bug)).collect()
    }
}

impl Backend for Memory {
    fn load(&mut self) -> Result<Stored, BackendError> {
        self.0.lock().unwrap().store.load()
    }

    fn commit(&mut self, mut transaction: Transaction) -> Result<(), BackendError> {
        let mut state = self.0.lock().unwrap();
        if state.bug == Bug::TakenAgain {
            transaction.after = state.store.load()?.applied;
        }
        state.store.commit(transaction)?;
        let image = state.store.clone();
        state.images.push(image);
        Ok(())
    }
}

/// A disk for redb that keeps only what was synced.
#[derive(Clone, Default)]
pub(crate) struct SyncedDisk(Arc<Mutex<SyncedDiskState>>);

#[derive(Default)]
pub(crate) struct SyncedDiskState {
    written: Vec<u8>,
    synced: Vec<u8>,
    images: Vec<Vec<u8>>,
    bug: Bug,
}

impl SyncedDisk {
    fn with(synced: Vec<u8>, bug: Bug) -> Self {
        let written = synced.clone();
        Self(Arc::new(Mutex::new(SyncedDiskState { written, synced, images: Vec::new(), bug })))
    }
}

impl Disk for SyncedDisk {
    type Store = RedbBackend;

    fn new(bug: Bug) -> Self {
        Self::with(Vec::new(), bug)
    }

    fn mount(&self) -> RedbBackend {
        let store = RedbBackend::with_storage(self.clone()).expect("what is synced can be opened");
        store.host_tables(Texts)
    }

    fn durable(&self) -> Self {
        let state = self.0.lock().unwrap();
        Self::with(state.synced.clone(), state.bug)
    }

    fn images(&mut self) -> Vec<Self> {
        let mut state = self.0.lock().unwrap();
        let bug = state.bug;
        state.images.drain(..).map(|image| Self::with(image, bug)).collect()
    }
}

impl StorageBackend for SyncedDisk {
    fn len(&self) -> io::Result<u64> {
        Ok(self.0.lock().unwrap().written.len() as u64)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        let from = usize::try_from(offset).expect("it fits into memory");
        out.copy_from_slice(&self.0.lock().unwrap().written[from..from + out.len()]);
        Ok(())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        let len = usize::try_from(len).expect("it fits into memory");
        self.0.lock().unwrap().written.resize(len, 0);
        Ok(())
    }

    fn sync_data(&self) -> io::Result<()> {
        let mut state = self.0.lock().unwrap();
        if state.bug != Bug::LyingSync && state.synced != state.written {
            state.synced = state.written.clone();
            let image = state.synced.clone();
            state.images.push(image);
        }
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        let from = usize::try_from(offset).expect("it fits into memory");
        self.0.lock().unwrap().written[from..from + data.len()].copy_from_slice(data);
        Ok(())
    }
}

impl fmt::Debug for SyncedDisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Platter").finish_non_exhaustive()
    }
}
