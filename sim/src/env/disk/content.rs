//! One file of a disk: its page cache, its durable data, and the operations between the two.

use std::io;
use std::ops::Range;

use super::media::Pages;
use super::operation::{Fate, Operation};

/// The files of a disk. An fsync covers one of them, and faults cover both.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum FileId {
    Store,
    /// Of the Raft log. It exists while it is not empty.
    Journal,
}

#[derive(Clone, Default)]
pub(super) struct Content {
    /// What a process sees: the durable data with all unsynced operations applied.
    pub(super) cache: Vec<u8>,
    pub(super) durable: Vec<u8>,
    /// Operations since the last fsync, in order, and their numbers.
    pub(super) unsynced: Vec<Operation>,
    pub(super) numbers: Vec<u64>,
    pub(super) pages: Pages,
    /// Whether the cache holds writes that a failed fsync has lost.
    pub(super) stale_cache: bool,
}

impl Content {
    /// A file whose bytes are all durable.
    pub(super) fn of(bytes: &[u8]) -> Self {
        let (cache, durable) = (bytes.to_vec(), bytes.to_vec());
        Self { cache, durable, pages: Pages::allocated(bytes.len()), ..Self::default() }
    }

    pub(super) fn submit(&mut self, number: u64, operation: Operation) {
        operation.apply(&mut self.cache, &Fate::Kept);
        self.unsynced.push(operation);
        self.numbers.push(number);
    }

    pub(super) fn make_durable(&mut self) {
        self.pages.handle_fsynced(&self.unsynced);
        self.numbers.clear();
        for operation in self.unsynced.drain(..) {
            operation.apply(&mut self.durable, &Fate::Kept);
        }
    }

    /// Whether the durable data differs from the cache in what these operations touched.
    pub(super) fn has_lost(&self, operations: &[Operation]) -> bool {
        self.durable.len() != self.cache.len()
            || operations.iter().any(|operation| {
                let range = operation.affected_range(self.cache.len());
                self.durable[range.clone()] != self.cache[range]
            })
    }

    /// After a failed fsync, the next open sees only durable data.
    pub(super) fn drop_stale_cache(&mut self) {
        if std::mem::take(&mut self.stale_cache) {
            self.cache.clone_from(&self.durable);
        }
    }

    /// Discards the cache.
    pub(super) fn reload(&mut self) {
        self.unsynced.clear();
        self.numbers.clear();
        self.cache.clone_from(&self.durable);
    }

    /// Bounds-checks a read or a write.
    pub(super) fn range(&self, offset: u64, len: usize) -> io::Result<Range<usize>> {
        let start = usize::try_from(offset).map_err(|_| out_of_range())?;
        let end = start.checked_add(len).ok_or_else(out_of_range)?;
        if end > self.cache.len() { Err(out_of_range()) } else { Ok(start..end) }
    }
}

pub(super) fn out_of_range() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, "the range lies past the end of the disk")
}
