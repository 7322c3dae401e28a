//! A file in memory, for the tests of the crates that the simulator depends on. All others use the simulator's disk.

use std::sync::{Arc, Mutex, MutexGuard};
use std::{fmt, io};

use redb::StorageBackend;

/// An in-memory file that distinguishes written bytes from fsynced ones, and can fail. Clones share the file.
#[derive(Clone, Default)]
pub struct Disk(Arc<Mutex<State>>);

/// What fails on a [`Disk`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fault {
    /// Writes and length changes fail.
    Full,
    /// Fsyncs fail. The writes stay in the page cache.
    FailedFsync,
}

#[derive(Default)]
struct State {
    written: Vec<u8>,
    synced: Vec<u8>,
    fault: Option<Fault>,
}

impl Disk {
    /// Returns the bytes that a process would read, including those that are not fsynced.
    pub fn bytes(&self) -> Vec<u8> {
        self.state().written.clone()
    }

    /// Another disk, with only what was fsynced on this one.
    #[must_use]
    pub fn after_power_loss(&self) -> Self {
        let synced = self.state().synced.clone();
        Self(Arc::new(Mutex::new(State { written: synced.clone(), synced, fault: None })))
    }

    /// Starts a fault, or ends it.
    pub fn set_fault(&self, fault: Option<Fault>) {
        self.state().fault = fault;
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap()
    }

    fn writable(&self) -> io::Result<MutexGuard<'_, State>> {
        let state = self.state();
        if state.fault == Some(Fault::Full) {
            return Err(io::ErrorKind::StorageFull.into());
        }
        Ok(state)
    }
}

impl State {
    fn range(&mut self, offset: u64, len: usize) -> io::Result<&mut [u8]> {
        let start = usize::try_from(offset).map_err(io::Error::other)?;
        let range = self.written.get_mut(start..start.saturating_add(len));
        range.ok_or(io::ErrorKind::UnexpectedEof.into())
    }
}

impl StorageBackend for Disk {
    fn len(&self) -> io::Result<u64> {
        Ok(self.state().written.len() as u64)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        out.copy_from_slice(self.state().range(offset, out.len())?);
        Ok(())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        let len = usize::try_from(len).map_err(io::Error::other)?;
        self.writable()?.written.resize(len, 0);
        Ok(())
    }

    fn sync_data(&self) -> io::Result<()> {
        let State { written, synced, fault } = &mut *self.state();
        if *fault == Some(Fault::FailedFsync) {
            return Err(io::Error::other("input/output error"));
        }
        synced.clone_from(written);
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.writable()?.range(offset, data.len())?.copy_from_slice(data);
        Ok(())
    }
}

/// Omits the content.
impl fmt::Debug for Disk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Disk").finish_non_exhaustive()
    }
}
