//! Faults other than power cuts: a full disk, failed fsyncs, I/O errors and bit rot.

use std::collections::BTreeSet;
use std::ops::Range;

use lessor_test::internal::survival::Operation;
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};

use crate::scenario::Unsynced;

/// Counts of failed operations.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct DiskFailures {
    /// Writes and length changes rejected because the disk was full.
    pub refused: u64,
    /// Failed fsyncs.
    pub failed_syncs: u64,
}

#[derive(Default)]
pub(super) struct Media {
    pub(super) full: bool,
    /// How many fsyncs will fail, what happens to their writes, and the seed for that.
    pub(super) failing: Option<(u32, Unsynced, u64)>,
    pub(super) failures: DiskFailures,
    pub(super) io_error: IoError,
}

/// The state of an injected I/O error, which makes one operation of any kind fail without an effect.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum IoError {
    #[default]
    None,
    /// This many operations succeed before the error.
    After(usize),
    Happened,
}

/// The pages of one file.
#[derive(Clone, Default)]
pub(super) struct Pages {
    /// Which pages were ever written. The file is sparse, so a first write needs space.
    allocated: Vec<bool>,
    /// The pages of the last fsync that wrote any.
    recent: BTreeSet<usize>,
}

impl Media {
    /// Allocates space for an operation on a file of `len` bytes. Returns false if there is none.
    pub(super) fn allocate(&mut self, file: &mut Pages, operation: &Operation, len: usize) -> bool {
        let pages = pages_of(operation);
        if file.allocated.len() < pages.end {
            file.allocated.resize(pages.end, false);
        }
        let grows = matches!(operation, Operation::SetLen(to) if *to > len);
        if self.full && (grows || file.allocated[pages.clone()].contains(&false)) {
            self.failures.refused += 1;
            return false;
        }
        file.allocated[pages].fill(true);
        true
    }

    /// Counts an operation, and fails it if the injected error is due.
    pub(super) fn poll_io_error(&mut self) -> std::io::Result<()> {
        match &mut self.io_error {
            IoError::None | IoError::Happened => {}
            IoError::After(0) => {
                self.io_error = IoError::Happened;
                return Err(std::io::Error::other("input/output error"));
            }
            IoError::After(left) => *left -= 1,
        }
        Ok(())
    }

    /// If the current fsync must fail, returns the mode and the seed for its writes.
    pub(super) fn poll_fsync_failure(&mut self) -> Option<(Unsynced, u64)> {
        let (count, unsynced, seed) = self.failing.take()?;
        if count > 1 {
            self.failing = Some((count - 1, unsynced, seed.wrapping_add(1)));
        }
        self.failures.failed_syncs += 1;
        Some((unsynced, seed))
    }
}

impl Pages {
    /// Returns the pages of a file of which exactly the first `len` bytes are allocated.
    pub(super) fn allocated(len: usize) -> Self {
        Self { allocated: vec![true; len.div_ceil(PAGE)], recent: BTreeSet::new() }
    }

    pub(super) fn handle_fsynced(&mut self, operations: &[Operation]) {
        let pages: BTreeSet<usize> = operations.iter().flat_map(pages_of).collect();
        if !pages.is_empty() {
            self.recent = pages;
        }
    }

    /// Flips one bit in each of up to `pages` cold pages, and returns their number.
    pub(super) fn corrupt(&self, durable: &mut [u8], pages: u32, seed: u64) -> u32 {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        let used = durable.chunks(PAGE).enumerate().skip(1);
        let mut used: Vec<usize> = used
            .filter(|(page, _)| !self.recent.contains(page))
            .filter(|(_, bytes)| bytes.iter().any(|byte| *byte != 0))
            .map(|(page, _)| page)
            .collect();
        let mut flipped = 0;
        while flipped < pages && !used.is_empty() {
            let page = used.swap_remove(below(&mut random, used.len()));
            let len = PAGE.min(durable.len() - page * PAGE);
            let byte = page * PAGE + below(&mut random, len);
            let bit = random.next_u32() % 8;
            durable[byte] ^= 1 << bit;
            flipped += 1;
        }
        flipped
    }
}

fn pages_of(operation: &Operation) -> Range<usize> {
    match operation {
        Operation::Write(offset, data) => *offset / PAGE..(offset + data.len()).div_ceil(PAGE),
        Operation::SetLen(_) => 0..0,
    }
}

fn below(random: &mut ChaCha8Rng, end: usize) -> usize {
    let draw = random.next_u64() % (end as u64);
    usize::try_from(draw).unwrap_or_default()
}

pub(super) const PAGE: usize = 4_096;
