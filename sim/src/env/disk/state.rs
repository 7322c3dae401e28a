//! The page cache and the durable data, and how fsyncs and power cuts move bytes between them.

use std::io;
use std::ops::Range;

use super::directory::Directory;
use super::event::{Noted, OnPlatter};
use super::media::Media;
use super::operation::{Fate, Operation, sample_fates};
use super::power::{Fuse, FuseAt, PowerCut};
use crate::scenario::Unsynced;

/// Counts of the operations that took effect.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Counters {
    /// The number of reads.
    pub reads: u64,
    /// The number of writes.
    pub writes: u64,
    /// The total size of all writes.
    pub bytes_written: u64,
    /// The number of length changes.
    pub set_lens: u64,
    /// Fsyncs, including those directly followed by a power cut.
    pub syncs: u64,
    /// Power cuts, including those triggered by a fuse.
    pub power_cuts: u64,
}

type Rival = Box<dyn FnOnce() + Send>;

#[derive(Default)]
pub(super) struct DiskState {
    /// What a process sees: the durable data with all unsynced operations applied.
    pub(super) cache: Vec<u8>,
    pub(super) durable: Vec<u8>,
    /// Operations since the last fsync, in order.
    pub(super) unsynced: Vec<Operation>,
    /// `None` unless recording is on.
    pub(super) events: Option<Vec<Noted>>,
    pub(super) off: bool,
    /// Mounts of an earlier epoch are invalid.
    pub(super) epoch: u64,
    pub(super) fuse: Option<Fuse>,
    /// The mount that holds the file lock.
    pub(super) lock: Option<u64>,
    /// A countdown of lock acquisitions, and the callback that runs before the last one.
    pub(super) rival: Option<(u32, Rival)>,
    /// The ID of the latest mount.
    pub(super) mounts: u64,
    pub(super) counters: Counters,
    pub(super) last_cut: Option<PowerCut>,
    pub(super) media: Media,
    pub(super) directory: Directory,
    /// Whether the cache holds writes that a failed fsync has lost.
    stale_cache: bool,
    #[cfg(test)]
    pub(super) ignores_fsync: bool,
}

impl DiskState {
    /// Counts an attempt on the free lock, and returns the rival if it is due.
    pub(super) fn poll_rival(&mut self) -> Option<Rival> {
        let (left, _) = self.rival.as_mut().filter(|_| self.lock.is_none())?;
        *left = left.saturating_sub(1);
        self.rival.take_if(|(left, _)| *left == 0).map(|(_, rival)| rival)
    }

    /// Applies a write or a length change to the cache.
    pub(super) fn submit(&mut self, operation: Operation) -> io::Result<()> {
        if let Some(fuse) = self.tick_fuse(false) {
            self.cut_power(fuse.unsynced, fuse.seed);
            return Err(power_lost());
        }
        if !self.media.allocate(&operation, self.cache.len()) {
            self.record(Noted::NoRoom);
            return Err(io::Error::new(io::ErrorKind::StorageFull, "the disk is full"));
        }
        match &operation {
            Operation::Write(_, data) => {
                self.counters.writes += 1;
                self.counters.bytes_written += data.len() as u64;
            }
            Operation::SetLen(_) => self.counters.set_lens += 1,
        }
        operation.apply(&mut self.cache, &Fate::Kept);
        self.record_operation(&operation);
        self.unsynced.push(operation);
        Ok(())
    }

    pub(super) fn fsync(&mut self) -> io::Result<()> {
        let blown = self.tick_fuse(true);
        if blown.is_none()
            && let Some((unsynced, seed)) = self.media.poll_fsync_failure()
        {
            self.record(Noted::FailedSync(self.unsynced.len()));
            self.resolve_unsynced(unsynced, seed);
            self.stale_cache = true;
            return Err(io::Error::other("the disk failed to sync"));
        }
        if blown.is_none_or(|fuse| matches!(fuse.at, FuseAt::AfterSync(_))) {
            self.counters.syncs += 1;
            let count = self.unsynced.len();
            self.record(Noted::Sync(count));
            self.make_durable();
        }
        let Some(fuse) = blown else { return Ok(()) };
        self.cut_power(fuse.unsynced, fuse.seed);
        Err(power_lost())
    }

    fn make_durable(&mut self) {
        #[cfg(test)]
        if self.ignores_fsync {
            return;
        }
        self.media.handle_fsynced(&self.unsynced);
        for operation in self.unsynced.drain(..) {
            operation.apply(&mut self.durable, &Fate::Kept);
        }
    }

    /// Counts an operation, and returns the fuse if it blows.
    fn tick_fuse(&mut self, is_sync: bool) -> Option<Fuse> {
        let left = match &mut self.fuse.as_mut()?.at {
            FuseAt::Operation(left) => left,
            FuseAt::Sync(left) | FuseAt::AfterSync(left) if is_sync => left,
            FuseAt::Sync(_) | FuseAt::AfterSync(_) => return None,
        };
        *left = left.saturating_sub(1);
        if *left == 0 { self.fuse.take() } else { None }
    }

    pub(super) fn cut_power(&mut self, unsynced: Unsynced, seed: u64) {
        assert!(!self.off, "power is cut once");
        let (mut cut, operations) = self.resolve_unsynced(unsynced, seed);
        cut.lossy = self.durable.len() != self.cache.len()
            || operations.iter().any(|operation| {
                let range = operation.affected_range(self.cache.len());
                self.durable[range.clone()] != self.cache[range]
            });
        if self.directory.cut_power(unsynced, seed) {
            self.durable.clear();
        }
        self.off = true;
        self.fuse = None;
        self.last_cut = Some(cut);
        self.counters.power_cuts += 1;
    }

    /// Keeps, drops or tears each unsynced operation.
    fn resolve_unsynced(&mut self, unsynced: Unsynced, seed: u64) -> (PowerCut, Vec<Operation>) {
        let operations = std::mem::take(&mut self.unsynced);
        let fates = match unsynced {
            Unsynced::Keep => vec![Fate::Kept; operations.len()],
            Unsynced::Drop => vec![Fate::Dropped; operations.len()],
            Unsynced::Tear => sample_fates(&operations, seed),
        };
        self.record_fates(&operations, &fates);
        let mut cut = PowerCut { unsynced: operations.len() as u64, ..PowerCut::default() };
        for (operation, fate) in operations.iter().zip(&fates) {
            operation.apply(&mut self.durable, fate);
            *match fate {
                Fate::Kept => &mut cut.kept,
                Fate::Dropped => &mut cut.dropped,
                Fate::Torn(_) => &mut cut.torn,
            } += 1;
        }
        (cut, operations)
    }

    pub(super) fn invalidate_mounts(&mut self) {
        self.drop_stale_cache();
        self.epoch += 1;
        self.lock = None;
    }

    /// After a failed fsync, the next open sees only durable data.
    pub(super) fn drop_stale_cache(&mut self) {
        if std::mem::take(&mut self.stale_cache) {
            self.cache.clone_from(&self.durable);
        }
    }

    /// Bounds-checks a read or a write.
    pub(super) fn range(&self, offset: u64, len: usize) -> io::Result<Range<usize>> {
        let start = usize::try_from(offset).map_err(|_| out_of_range())?;
        let end = start.checked_add(len).ok_or_else(out_of_range)?;
        if end > self.cache.len() { Err(out_of_range()) } else { Ok(start..end) }
    }

    pub(super) fn erase(&mut self) {
        self.durable.clear();
        self.cache.clear();
        self.unsynced.clear();
        self.media.reset_allocation(0);
        self.directory = Directory::default();
    }

    /// Discards the cache and invalidates all mounts.
    pub(super) fn reload(&mut self) {
        self.unsynced.clear();
        self.cache.clone_from(&self.durable);
        self.invalidate_mounts();
    }

    fn record(&mut self, event: Noted) {
        if let Some(events) = &mut self.events {
            events.push(event);
        }
    }

    /// Records the operation that was just counted.
    fn record_operation(&mut self, operation: &Operation) {
        let number = self.operations();
        self.record(match operation {
            Operation::Write(offset, data) => {
                Noted::Write { number, offset: *offset, len: data.len() }
            }
            Operation::SetLen(len) => Noted::Length { number, len: *len },
        });
    }

    /// Records the fates of the latest operations.
    fn record_fates(&mut self, operations: &[Operation], fates: &[Fate]) {
        let before = self.operations() - fates.len() as u64;
        for ((number, operation), fate) in (before + 1..).zip(operations).zip(fates) {
            let offset = match operation {
                Operation::Write(offset, _) => Some(*offset),
                Operation::SetLen(_) => None,
            };
            let on_platter = match fate {
                Fate::Kept => OnPlatter::Kept,
                Fate::Dropped => OnPlatter::Dropped,
                Fate::Torn(sectors) => OnPlatter::Torn {
                    kept: sectors.iter().filter(|kept| **kept).count(),
                    of: sectors.len(),
                },
            };
            self.record(Noted::Fate { number, offset, on_platter });
        }
    }

    fn operations(&self) -> u64 {
        self.counters.writes + self.counters.set_lens
    }
}

pub(super) fn power_lost() -> io::Error {
    io::Error::other("the machine lost power")
}

pub(super) fn out_of_range() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, "the range lies past the end of the disk")
}
