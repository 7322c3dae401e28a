//! The simulator's handle to a disk, through which it injects faults.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::content::Content;
use super::directory::{JOURNAL, STORE};
use super::event::Noted;
use super::media::{DiskFailures, IoError};
use super::power::{Fuse, PowerCut};
use super::state::{Counters, DiskState};
use crate::scenario::Unsynced;

/// A disk whose power can be cut; a clone is another handle to the same disk.
///
/// It starts empty and powered on. A process accesses it through a [`Mount`](super::Mount), which a power cut or a kill
/// invalidates permanently, so that late destructors write nothing.
///
/// The bytes, [`Counters::reads`] and [`PowerCut::lossy`] depend on whether redb has debug
/// assertions: with them it fills fresh pages with 0xFF and reads more.
///
/// ```
/// use lessor_sim::env::disk::FaultyDisk;
/// use lessor_sim::scenario::Unsynced;
/// use redb::StorageBackend;
///
/// let disk = FaultyDisk::new();
/// let mount = disk.mount();
/// mount.set_len(4)?;
/// mount.sync_data()?;
/// mount.write(0, b"lost")?;
/// let cut = disk.cut_power(Unsynced::Drop, 0);
/// assert_eq!((cut.unsynced, cut.dropped, cut.lossy), (1, 1, true));
/// assert!(mount.sync_data().is_err());
/// disk.power_on();
/// assert_eq!(disk.platter(), [0; 4]);
/// # Ok::<(), std::io::Error>(())
/// ```
#[derive(Clone, Default)]
pub struct FaultyDisk(Arc<Mutex<DiskState>>);

impl FaultyDisk {
    /// Creates an empty disk with its power on.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates another disk of the same machine. This one's fuse counts its operations, and cuts the power of both.
    pub(crate) fn attached(&self) -> Self {
        Self(Arc::new(Mutex::new(DiskState {
            machine: Some(self.clone()),
            ..DiskState::default()
        })))
    }

    /// How many operations a fuse would have counted so far.
    pub(crate) fn operations(&self) -> u64 {
        self.state().operations
    }

    /// Whether the power is off because the fuse has blown.
    pub(crate) fn has_blown(&self) -> bool {
        self.state().has_blown
    }

    /// A write that the last power cut has lost, in words.
    pub(crate) fn loss(&self) -> Option<String> {
        self.state().loss.clone()
    }

    /// Arms a fuse that cuts the power at a future operation, replacing any other fuse.
    ///
    /// Any power cut disarms it; killing the process does not. A no-op while the power is off.
    pub fn set_fuse(&self, fuse: Fuse) {
        let mut state = self.state();
        if !state.off {
            state.fuse = Some(fuse);
        }
    }

    /// Disarms the fuse, if any.
    pub fn remove_fuse(&self) {
        self.state().fuse = None;
    }

    /// Cuts the power: keeps, drops or tears the unsynced operations, and invalidates all mounts.
    ///
    /// Only [`Unsynced::Tear`] uses `seed`. If the power is already off, this only returns the
    /// report of that cut.
    pub fn cut_power(&self, unsynced: Unsynced, seed: u64) -> PowerCut {
        let mut state = self.state();
        if !state.off {
            state.cut_power(unsynced, seed);
        }
        state.last_cut.expect("whatever turned the power off has left its report")
    }

    /// Restores the power. Processes then see only durable data.
    ///
    /// A no-op if the power is on.
    pub fn power_on(&self) {
        let mut state = self.state();
        if std::mem::take(&mut state.off) {
            state.has_blown = false;
            state.files.iter_mut().for_each(Content::reload);
            state.invalidate_mounts();
        }
    }

    /// Simulates a process kill: invalidates all mounts, but loses no data.
    ///
    /// Unsynced operations stay in the page cache, where the next process sees them.
    pub fn kill_process(&self) {
        self.state().invalidate_mounts();
    }

    /// Whether the power is off. The simulator polls this to detect a blown fuse.
    #[must_use]
    pub fn power_is_off(&self) -> bool {
        self.state().off
    }

    /// The report of the last power cut, if any.
    #[must_use]
    pub fn last_cut(&self) -> Option<PowerCut> {
        self.state().last_cut
    }

    /// Operation counts since the disk was created.
    #[must_use]
    pub fn counters(&self) -> Counters {
        self.state().counters
    }

    /// Turns recording for [`take_operations`](Self::take_operations) on or off.
    pub fn note_operations(&self, enabled: bool) {
        self.state().events = enabled.then(Vec::new);
    }

    /// The operations recorded since the last call.
    #[must_use]
    pub fn take_operations(&self) -> Vec<Noted> {
        self.take_file_operations().into_iter().map(|(_, operation)| operation).collect()
    }

    pub(crate) fn take_file_operations(&self) -> Vec<(&'static str, Noted)> {
        self.state().events.as_mut().map(std::mem::take).unwrap_or_default()
    }

    /// A copy of the durable data.
    #[must_use]
    pub fn platter(&self) -> Vec<u8> {
        self.state().store().durable.clone()
    }

    /// Runs `contender` just before the `after`-th acquisition of the free lock, to race for it. Both 0
    /// and 1 mean the next.
    pub fn set_contender(&self, after: u32, contender: impl FnOnce() + Send + 'static) {
        self.state().contender = Some((after, Box::new(contender)));
    }

    /// Cancels [`set_contender`](Self::set_contender).
    pub fn remove_contender(&self) {
        self.state().contender = None;
    }

    /// Makes the disk full, or frees space.
    ///
    /// A full disk rejects growth, and the first write to each 4 KiB page, with
    /// [`io::ErrorKind::StorageFull`](std::io::ErrorKind::StorageFull). Overwrites succeed.
    pub fn set_full(&self, full: bool) {
        self.state().media.full = full;
    }

    /// Makes the next `count` fsyncs fail.
    ///
    /// As in real file systems, the writes are never retried. `unsynced` and `seed` decide which
    /// become durable. The process still sees them all; the next one sees only durable data.
    pub fn fail_syncs(&self, count: u32, unsynced: Unsynced, seed: u64) {
        self.state().media.failing = Some((count, unsynced, seed));
    }

    /// Lets the next `operations` reads, writes and other operations succeed, and fails the one after them.
    pub(crate) fn arm_io_error(&self, operations: usize) {
        self.state().media.io_error = IoError::After(operations);
    }

    /// Disarms the I/O error, and returns whether it has occurred.
    pub(crate) fn disarm_io_error(&self) -> bool {
        std::mem::take(&mut self.state().media.io_error) == IoError::Happened
    }

    /// From now on, writes that a failed fsync has lost stay visible to later processes too, until the power is cut.
    pub(crate) fn keep_failed_writes_cached(&self) {
        self.state().caches_failed_writes = true;
    }

    /// Runs `callback` just before a future step, once `steps` others have passed. A step is an fsync, or a change of a
    /// length or a name.
    pub(crate) fn set_trap(&self, steps: usize, callback: impl FnOnce() + Send + 'static) {
        self.state().trap = Some((steps, Box::new(callback)));
    }

    pub(crate) fn remove_trap(&self) {
        self.state().trap = None;
    }

    /// Flips one bit in each of up to `pages` durable 4 KiB pages, and returns their number.
    ///
    /// Skips zero pages, pages of the last fsync, and the first page: redb has no checksum for the
    /// header bit that selects the current commit, so a flip there silently rolls one back. The
    /// disk must not be mounted.
    pub fn rot(&self, pages: u32, seed: u64) -> u32 {
        self.rot_before(usize::MAX, pages, seed)
    }

    /// Like [`rot`](Self::rot), within the first `end` bytes.
    pub(crate) fn rot_before(&self, end: usize, pages: u32, seed: u64) -> u32 {
        let state = &mut *self.state();
        let Content { durable, pages: of_store, .. } = state.store();
        let end = end.min(durable.len());
        let flipped = of_store.corrupt(&mut durable[..end], pages, seed);
        state.store().reload();
        state.invalidate_mounts();
        flipped
    }

    /// Replaces the disk with an empty one. The disk must not be mounted.
    pub fn replace(&self) {
        let mut state = self.state();
        state.erase();
        state.invalidate_mounts();
    }

    /// Takes a live backup, including unsynced writes. Empty while the store is being created.
    #[must_use]
    pub fn copy(&self) -> Vec<u8> {
        let mut state = self.state();
        if state.directory.is_creating() { Vec::new() } else { state.store().cache.clone() }
    }

    /// Restores a [backup](Self::copy). The disk must not be mounted.
    pub fn put_back(&self, copy: &[u8]) {
        let mut state = self.state();
        state.drop_images();
        *state.store() = Content::of(copy);
        state.directory.name_store(Some(STORE).filter(|_| !copy.is_empty()));
        state.invalidate_mounts();
    }

    /// Like [`copy`](Self::copy), but copies the Raft log's journal. The result is empty if there is no journal.
    pub(crate) fn copy_journal(&self) -> Vec<u8> {
        self.state().get(JOURNAL.as_ref()).unwrap_or_default()
    }

    /// Restores a [copy of a journal](Self::copy_journal).
    pub(crate) fn put_back_journal(&self, copy: &[u8]) {
        self.state().put(JOURNAL.as_ref(), Some(copy).filter(|copy| !copy.is_empty()));
    }

    /// Cancels all pending faults.
    pub fn heal(&self) {
        let mut state = self.state();
        state.fuse = None;
        state.media.full = false;
        state.media.failing = None;
    }

    /// Returns and resets the counts of failed operations.
    pub fn take_met(&self) -> DiskFailures {
        std::mem::take(&mut self.state().media.failures)
    }

    /// Marks the disk's content as a store that is still being created.
    pub(crate) fn name_temporary(&self) {
        self.state().directory.name_store(Some("/temporary"));
    }

    /// Links the disk's content under the path of a member's store.
    pub(crate) fn name_store(&self) {
        self.state().directory.name_store(Some(STORE));
    }

    /// From now on, fsync returns `Ok` and persists nothing.
    #[cfg(test)]
    pub(super) fn ignore_fsync(&self) {
        self.state().ignores_fsync = true;
    }

    /// Locks the state. Poison is ignored, because a panic elsewhere may unwind through a database that still writes.
    pub(super) fn state(&self) -> MutexGuard<'_, DiskState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Omits the content, which may be tens of megabytes.
impl fmt::Debug for FaultyDisk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut state = self.state();
        f.debug_struct("FaultyDisk")
            .field("len", &state.store().cache.len())
            .field("unsynced", &state.store().unsynced.len())
            .field("off", &state.off)
            .field("fuse", &state.fuse)
            .finish_non_exhaustive()
    }
}
