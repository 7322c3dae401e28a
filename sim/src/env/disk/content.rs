//! One file of a disk: its page cache, its durable data, and the operations between the two.

use std::collections::BTreeSet;
use std::io;
use std::ops::Range;

use lessor_test::internal::survival::{Fate, Operation};

use super::media::{PAGE, Pages};

/// The ID of a file on a disk. An fsync covers one file, whereas faults affect all files.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct FileId(pub(super) usize);

impl FileId {
    pub(super) const STORE: Self = Self(0);
    /// A pseudo-file without content, whose fsync stands for the directory's.
    pub(super) const DIRECTORY: Self = Self(1);
    /// The first of the other files, such as the Raft log's journal.
    pub(super) const FIRST_OTHER: Self = Self(2);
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
    /// The pages that a failed fsync has marked as clean, if they stay cached. Only a new write makes one dirty again.
    falsely_clean: BTreeSet<usize>,
}

impl Content {
    /// A file whose bytes are all durable.
    pub(super) fn of(bytes: &[u8]) -> Self {
        let cache = bytes.to_vec();
        let durable = bytes.to_vec();
        Self { cache, durable, pages: Pages::allocated(bytes.len()), ..Self::default() }
    }

    pub(super) fn submit(&mut self, number: u64, mut operation: Operation) {
        operation.apply(&mut self.cache, &Fate::Kept);
        if let Operation::Write(offset, data) = &operation {
            let pages = offset / PAGE..(offset + data.len()).div_ceil(PAGE);
            if self.falsely_clean.extract_if(pages.clone(), |_| true).count() > 0 {
                // The kernel writes back whole pages.
                let range = pages.start * PAGE..self.cache.len().min(pages.end * PAGE);
                operation = Operation::Write(range.start, self.cache[range].to_vec());
            }
        }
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

    /// Keeps the pages that a failed fsync has lost in the cache, where they can still be read, and makes the new
    /// length durable. ext4 does the same.
    pub(super) fn keep_lost_pages(&mut self) {
        self.durable.resize(self.cache.len(), 0);
        let pages = self.cache.chunks(PAGE).zip(self.durable.chunks(PAGE)).enumerate();
        self.falsely_clean = pages
            .filter(|(_, (cached, durable))| cached != durable)
            .map(|(page, _)| page)
            .collect();
    }

    /// Discards the cache if an fsync has failed, so that the next open sees only durable data.
    pub(super) fn drop_stale_cache(&mut self) {
        if std::mem::take(&mut self.stale_cache) {
            self.cache.clone_from(&self.durable);
        }
    }

    /// Discards the cache.
    pub(super) fn reload(&mut self) {
        self.falsely_clean.clear();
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
