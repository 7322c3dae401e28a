//! A file in memory, for the tests of the crates that the simulator depends on. All others use the simulator's disk.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::{fmt, io};

use redb::StorageBackend;

/// A disk writes this many bytes whole or not at all.
pub const SECTOR_BYTES: usize = 512;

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
    /// A write is cut off at this offset, as by `RLIMIT_FSIZE`.
    SizeLimit(usize),
}

/// The power supply of a machine's files. It counts their writes, length changes and fsyncs. Clones share it.
#[derive(Clone, Default, Debug)]
pub struct Power(Arc<Mutex<Supply>>);

#[derive(Default, Debug)]
struct Supply {
    operations: u64,
    /// The first operation that fails.
    fails_from: Option<u64>,
}

#[derive(Default)]
struct State {
    written: Vec<u8>,
    synced_len: usize,
    /// The durable content of each sector that has changed since the last fsync.
    dirty: BTreeMap<usize, [u8; SECTOR_BYTES]>,
    fault: Option<Fault>,
    power: Power,
    operations: u64,
    fsyncs: u64,
}

impl Power {
    /// Lets this many more operations succeed, and fails all after them. `None` restores the power.
    pub fn fail_after(&self, operations: Option<u64>) {
        let mut supply = self.0.lock().unwrap();
        supply.fails_from = operations.map(|count| supply.operations + count + 1);
    }

    /// Whether an operation has failed.
    pub fn has_failed(&self) -> bool {
        let supply = self.0.lock().unwrap();
        supply.fails_from.is_some_and(|first| supply.operations >= first)
    }

    /// Counts an operation, and fails it if the power is off.
    pub fn operate(&self) -> io::Result<()> {
        self.0.lock().unwrap().operations += 1;
        if self.has_failed() { Err(io::Error::other("no power")) } else { Ok(()) }
    }
}

impl Disk {
    /// A file with these durable bytes.
    pub fn new(bytes: Vec<u8>, power: &Power) -> Self {
        let state = State {
            synced_len: bytes.len(),
            written: bytes,
            power: power.clone(),
            ..State::default()
        };
        Self(Arc::new(Mutex::new(state)))
    }

    /// Returns the bytes that a process would read, including those that are not fsynced.
    pub fn bytes(&self) -> Vec<u8> {
        self.state().written.clone()
    }

    /// Another disk, with only what was fsynced on this one.
    #[must_use]
    pub fn after_power_loss(&self) -> Self {
        Self::new(self.surviving_bytes(&mut || false), &Power::default())
    }

    /// The bytes after a power loss. `survives` decides on the unsynced length, and on each unsynced sector.
    pub fn surviving_bytes(&self, survives: &mut dyn FnMut() -> bool) -> Vec<u8> {
        let state = self.state();
        let mut bytes = state.written.clone();
        if !survives() {
            bytes.resize(state.synced_len, 0);
        }
        for (number, old) in &state.dirty {
            let is_cut_off = number * SECTOR_BYTES >= state.written.len();
            if let Some(sector) = bytes.chunks_mut(SECTOR_BYTES).nth(*number)
                && (is_cut_off || !survives())
            {
                sector.copy_from_slice(&old[..sector.len()]);
            }
        }
        bytes
    }

    /// Changes the bytes behind the back of the process.
    pub fn damage(&self, damage: impl FnOnce(&mut Vec<u8>)) {
        let state = &mut *self.state();
        damage(&mut state.written);
        state.synced_len = state.written.len();
        state.dirty.clear();
    }

    /// Starts a fault, or ends it.
    pub fn set_fault(&self, fault: Option<Fault>) {
        self.state().fault = fault;
    }

    /// How many writes, length changes and fsyncs this file has had.
    pub fn operations(&self) -> u64 {
        self.state().operations
    }

    /// How many fsyncs of this file have succeeded.
    pub fn fsyncs(&self) -> u64 {
        self.state().fsyncs
    }

    /// Whether both share one file.
    pub fn is(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap()
    }

    /// Begins an operation, which fails under this fault.
    fn operate(&self, fails_under: Fault) -> io::Result<MutexGuard<'_, State>> {
        let mut state = self.state();
        state.operations += 1;
        state.power.operate()?;
        match state.fault.filter(|fault| *fault == fails_under) {
            None => Ok(state),
            Some(Fault::Full) => Err(io::ErrorKind::StorageFull.into()),
            Some(_) => Err(io::Error::other("input/output error")),
        }
    }
}

impl State {
    fn range(&mut self, offset: u64, len: usize) -> io::Result<&mut [u8]> {
        let start = usize::try_from(offset).map_err(io::Error::other)?;
        let range = self.written.get_mut(start..start.saturating_add(len));
        range.ok_or(io::ErrorKind::UnexpectedEof.into())
    }

    /// Keeps the durable content of the sectors in a range of bytes, which is about to change.
    fn make_dirty(&mut self, start: usize, end: usize) {
        for number in start / SECTOR_BYTES..end.div_ceil(SECTOR_BYTES) {
            self.dirty.entry(number).or_insert_with(|| {
                let mut sector = [0; SECTOR_BYTES];
                let old = self.written.chunks(SECTOR_BYTES).nth(number).unwrap_or_default();
                sector[..old.len()].copy_from_slice(old);
                sector
            });
        }
    }
}

impl StorageBackend for Disk {
    fn len(&self) -> io::Result<u64> {
        Ok(self.state().written.len() as u64)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        // As with a real file, an empty read succeeds at any offset.
        if !out.is_empty() {
            out.copy_from_slice(self.state().range(offset, out.len())?);
        }
        Ok(())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        let len = usize::try_from(len).map_err(io::Error::other)?;
        let state = &mut *self.operate(Fault::Full)?;
        if len < state.synced_len {
            state.make_dirty(len, state.synced_len);
        }
        state.written.resize(len, 0);
        Ok(())
    }

    fn sync_data(&self) -> io::Result<()> {
        let state = &mut *self.operate(Fault::FailedFsync)?;
        state.fsyncs += 1;
        state.synced_len = state.written.len();
        state.dirty.clear();
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        let start = usize::try_from(offset).map_err(io::Error::other)?;
        let state = &mut *self.operate(Fault::Full)?;
        let room = match state.fault {
            Some(Fault::SizeLimit(limit)) => limit.saturating_sub(start),
            Some(Fault::Full | Fault::FailedFsync) | None => usize::MAX,
        };
        let (data, cut_off) = data.split_at(room.min(data.len()));
        // As with a real file, a write beyond the end extends it.
        if state.written.len() < start + data.len() {
            state.written.resize(start + data.len(), 0);
        }
        state.make_dirty(start, start + data.len());
        state.range(offset, data.len())?.copy_from_slice(data);
        if cut_off.is_empty() { Ok(()) } else { Err(io::ErrorKind::FileTooLarge.into()) }
    }
}

/// Omits the content.
impl fmt::Debug for Disk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Disk").finish_non_exhaustive()
    }
}
