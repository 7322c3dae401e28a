//! The state of a disk, and what writes, fsyncs and power cuts do to its files.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;

use lessor_test::internal::survival::{Fate, Operation, sample_fates};

use super::content::{Content, FileId};
use super::directory::Directory;
use super::event::{Noted, OnPlatter};
use super::handle::FaultyDisk;
use super::image::Images;
use super::media::Media;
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

type Callback = Box<dyn FnOnce() + Send>;

#[derive(Default)]
pub(super) struct DiskState {
    /// All files that were ever used, indexed by ID.
    pub(super) files: Vec<Content>,
    /// Whether the disk can hold several stores. Otherwise a new store replaces the one that injected faults target.
    pub(super) is_volume: bool,
    /// Whether the writes that a failed fsync has lost stay cached for later processes.
    pub(super) caches_failed_writes: bool,
    /// A countdown of fsyncs and changes of a length or a name, and the callback that runs when it is over.
    pub(super) trap: Option<(usize, Callback)>,
    /// The recorded events, each with the name of its file. `None` unless recording is on.
    pub(super) events: Option<Vec<(&'static str, Noted)>>,
    pub(super) off: bool,
    /// Mounts of an earlier epoch are invalid.
    pub(super) epoch: u64,
    pub(super) fuse: Option<Fuse>,
    /// The first disk of the same machine, whose fuse counts this one's operations too.
    pub(super) machine: Option<FaultyDisk>,
    /// The number of operations that the fuse has seen.
    pub(super) operations: u64,
    /// Whether the fuse has cut the power, and the first write that the cut has lost, until the power returns.
    pub(super) has_blown: bool,
    pub(super) loss: Option<String>,
    /// The mount that holds the lock of each file.
    pub(super) locks: BTreeMap<FileId, u64>,
    /// A countdown of lock acquisitions, and the callback that runs before the last one.
    pub(super) contender: Option<(u32, Callback)>,
    /// The ID of the latest mount.
    pub(super) mounts: u64,
    pub(super) counters: Counters,
    pub(super) last_cut: Option<PowerCut>,
    pub(super) media: Media,
    pub(super) directory: Directory,
    pub(super) images: Images,
    #[cfg(test)]
    pub(super) ignores_fsync: bool,
}

impl DiskState {
    pub(super) fn file(&mut self, file: FileId) -> &mut Content {
        if self.files.len() <= file.0 {
            self.files.resize_with(file.0 + 1, Content::default);
        }
        &mut self.files[file.0]
    }

    pub(super) fn store(&mut self) -> &mut Content {
        self.file(FileId::STORE)
    }

    pub(super) fn find_or_create(&mut self, path: &Path) -> FileId {
        self.directory.find(path).unwrap_or_else(|_| {
            let file = FileId(self.files.len()).max(FileId::FIRST_OTHER);
            self.file(file);
            self.directory.link(path, file);
            file
        })
    }

    /// The content of a file, as a process would read it.
    pub(super) fn get(&mut self, path: &Path) -> Option<Vec<u8>> {
        let file = self.directory.find(path).ok()?;
        Some(self.file(file).cache.clone())
    }

    /// Overwrites a file in place, or unlinks it, durably.
    pub(super) fn put(&mut self, path: &Path, content: Option<&[u8]>) {
        if let Some(content) = content {
            let file = self.find_or_create(path);
            *self.file(file) = Content::of(content);
        } else {
            let _ = self.directory.unlink(path);
        }
        self.directory.fsync();
    }

    /// Counts a step, and returns the trap's callback if it is due.
    pub(super) fn poll_trap(&mut self) -> Option<Callback> {
        if let Some((left @ 1.., _)) = &mut self.trap {
            *left -= 1;
            return None;
        }
        self.trap.take().map(|(_, callback)| callback)
    }

    /// Counts an attempt on the free lock, and returns the contender if it is due.
    pub(super) fn poll_contender(&mut self) -> Option<Callback> {
        let (left, _) = self.contender.as_mut().filter(|_| self.locks.is_empty())?;
        *left = left.saturating_sub(1);
        self.contender.take_if(|(left, _)| *left == 0).map(|(_, contender)| contender)
    }

    /// Applies a write or a length change to the cache.
    pub(super) fn submit(&mut self, file: FileId, operation: Operation) -> io::Result<()> {
        if let Some(fuse) = self.tick_fuse(false) {
            self.cut_power(fuse.unsynced, fuse.seed);
            return Err(power_lost());
        }
        let len = self.file(file).cache.len();
        if !self.media.allocate(&mut self.files[file.0].pages, &operation, len) {
            self.record(file, Noted::NoRoom);
            return Err(io::Error::new(io::ErrorKind::StorageFull, "the disk is full"));
        }
        match &operation {
            Operation::Write(_, data) => {
                self.counters.writes += 1;
                self.counters.bytes_written += data.len() as u64;
            }
            Operation::SetLen(_) => self.counters.set_lens += 1,
        }
        let number = self.counters.writes + self.counters.set_lens;
        let event = match &operation {
            Operation::Write(offset, data) => {
                Noted::Write { number, offset: *offset, len: data.len() }
            }
            Operation::SetLen(len) => Noted::Length { number, len: *len },
        };
        self.record(file, event);
        self.file(file).submit(number, operation);
        Ok(())
    }

    pub(super) fn fsync(&mut self, file: FileId) -> io::Result<()> {
        self.image_before_fsync();
        let count = self.file(file).unsynced.len();
        let blown = self.tick_fuse(true);
        if blown.is_none()
            && let Some((unsynced, seed)) = self.media.poll_fsync_failure()
        {
            self.record(file, Noted::FailedSync(count));
            self.resolve_unsynced(file, unsynced, seed, &mut PowerCut::default());
            if self.caches_failed_writes {
                self.file(file).keep_lost_pages();
            } else {
                self.file(file).stale_cache = true;
            }
            return Err(io::Error::other("the disk failed to sync"));
        }
        if blown.is_none_or(|fuse| matches!(fuse.at, FuseAt::AfterSync(_))) {
            self.counters.syncs += 1;
            self.record(file, Noted::Sync(count));
            self.make_durable(file);
        }
        let Some(fuse) = blown else { return Ok(()) };
        self.cut_power(fuse.unsynced, fuse.seed);
        Err(power_lost())
    }

    fn make_durable(&mut self, file: FileId) {
        #[cfg(test)]
        if self.ignores_fsync {
            return;
        }
        self.file(file).make_durable();
    }

    /// Counts an operation, and returns the fuse if it blows.
    pub(super) fn tick_fuse(&mut self, is_sync: bool) -> Option<Fuse> {
        if let Some(machine) = &self.machine {
            let mut machine = machine.state();
            return machine
                .tick_fuse(is_sync)
                .inspect(|fuse| machine.cut_power(fuse.unsynced, fuse.seed));
        }
        self.operations += 1;
        let left = match &mut self.fuse.as_mut()?.at {
            FuseAt::Operation(left) => left,
            FuseAt::Sync(left) | FuseAt::AfterSync(left) if is_sync => left,
            FuseAt::Sync(_) | FuseAt::AfterSync(_) => return None,
        };
        *left = left.saturating_sub(1);
        self.has_blown = *left == 0;
        self.fuse.take_if(|_| self.has_blown)
    }

    pub(super) fn cut_power(&mut self, unsynced: Unsynced, seed: u64) {
        assert!(!self.off, "power is cut once");
        let mut cut = PowerCut::default();
        self.loss = None;
        for file in (0..self.files.len()).map(FileId) {
            self.resolve_unsynced(file, unsynced, seed, &mut cut);
        }
        let was_named = self.directory.is_named(FileId::STORE);
        self.directory.cut_power(unsynced, seed);
        if was_named && !self.directory.is_named(FileId::STORE) {
            self.store().durable.clear();
        }
        self.off = true;
        self.fuse = None;
        self.last_cut = Some(cut);
        self.counters.power_cuts += 1;
    }

    /// Keeps, drops or tears each unsynced operation, and adds them to `cut`.
    fn resolve_unsynced(
        &mut self,
        file: FileId,
        unsynced: Unsynced,
        seed: u64,
        cut: &mut PowerCut,
    ) {
        let operations = std::mem::take(&mut self.file(file).unsynced);
        let numbers = std::mem::take(&mut self.file(file).numbers);
        let fates = match unsynced {
            Unsynced::Keep => vec![Fate::Kept; operations.len()],
            Unsynced::Drop => vec![Fate::Dropped; operations.len()],
            Unsynced::Tear => sample_fates(&operations, seed),
        };
        self.record_fates(file, &numbers, &operations, &fates);
        cut.unsynced += operations.len() as u64;
        for (operation, fate) in operations.iter().zip(&fates) {
            operation.apply(&mut self.file(file).durable, fate);
            *match fate {
                Fate::Kept => &mut cut.kept,
                Fate::Dropped => &mut cut.dropped,
                Fate::Torn(_) => &mut cut.torn,
            } += 1;
        }
        if self.file(file).has_lost(&operations) {
            cut.lossy = true;
            let lost =
                operations.iter().zip(&fates).filter(|(_, fate)| !matches!(fate, Fate::Kept));
            let write = lost.clone().find_map(|(operation, _)| match operation {
                Operation::Write(offset, data) => {
                    Some(format!("a write of {} bytes at byte {offset}", data.len()))
                }
                Operation::SetLen(_) => None,
            });
            self.loss = Some(write.unwrap_or("a change of its length".to_owned()));
        }
    }

    pub(super) fn invalidate_mounts(&mut self) {
        self.drop_stale_cache();
        self.epoch += 1;
        self.locks.clear();
    }

    pub(super) fn drop_stale_cache(&mut self) {
        self.files.iter_mut().for_each(Content::drop_stale_cache);
    }

    pub(super) fn erase(&mut self) {
        self.drop_images();
        self.files.clear();
        self.directory = Directory::default();
    }

    fn record(&mut self, file: FileId, event: Noted) {
        if let Some(events) = &mut self.events {
            events.push((if file < FileId::FIRST_OTHER { "store" } else { "journal" }, event));
        }
    }

    fn record_fates(&mut self, file: FileId, numbers: &[u64], all: &[Operation], fates: &[Fate]) {
        for ((&number, operation), fate) in numbers.iter().zip(all).zip(fates) {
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
            self.record(file, Noted::Fate { number, offset, on_platter });
        }
    }
}

pub(super) fn power_lost() -> io::Error {
    io::Error::other("the machine lost power")
}
