//! The data of one file: what a process reads, and what is durable.
//!
//! The unsynced operations are the differences between the two. So writes count however they are made, also through a
//! mapping.

use std::fs::File;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use crate::survival::{Fate, Operation, SECTOR, sample_fates};

pub(super) struct Content {
    cached: Cached,
    durable: Vec<u8>,
}

enum Cached {
    /// The handle also keeps the inode's number from being reused.
    Open(File),
    /// The file has no name any more, and its handle would only use up a descriptor.
    Deleted(Vec<u8>),
}

impl Content {
    pub(super) fn new(file: File) -> Self {
        Self { cached: Cached::Open(file), durable: Vec::new() }
    }

    pub(super) fn handle_deleted(&mut self) {
        self.cached = Cached::Deleted(self.read(0..usize::MAX));
    }

    pub(super) fn len(&self) -> usize {
        match &self.cached {
            Cached::Open(file) => {
                file.metadata().map_or(0, |it| it.len().try_into().unwrap_or(usize::MAX))
            }
            Cached::Deleted(bytes) => bytes.len(),
        }
    }

    /// Makes the file durable, or only these bytes and a length that reaches them.
    pub(super) fn sync(&mut self, range: Option<Range<usize>>) {
        let Some(range) = range else {
            self.durable = self.read(0..usize::MAX);
            return;
        };
        let bytes = self.read(range.clone());
        if !bytes.is_empty() {
            self.durable.resize(self.durable.len().max(range.start + bytes.len()), 0);
            self.durable[range.start..][..bytes.len()].copy_from_slice(&bytes);
        }
    }

    /// Replaces the data at `path`, which is this file's, by what is durable. The length stays, since it may be mapped.
    pub(super) fn fail_sync(&mut self, path: &Path, seed: u64) {
        self.durable = self.survivor(seed, 0).0;
        let mut cached = self.durable.clone();
        cached.resize(self.len(), 0);
        // A file that cannot be written keeps its data, which hides a fault but causes no false alarm.
        let _ =
            File::options().write(true).open(path).and_then(|file| file.write_all_at(&cached, 0));
    }

    /// Returns what a power cut leaves, and the first thing that it has lost. `seed` is that of the cut, and `salt` tells
    /// the files apart.
    pub(super) fn survivor(&self, seed: u64, salt: u64) -> (Vec<u8>, Option<String>) {
        let cached = self.read(0..usize::MAX);
        let operations = differences(&self.durable, &cached);
        let fates = match seed {
            0 => vec![Fate::Dropped; operations.len()],
            1 => vec![Fate::Kept; operations.len()],
            _ => sample_fates(&operations, seed ^ salt),
        };
        let mut bytes = self.durable.clone();
        operations
            .iter()
            .zip(&fates)
            .for_each(|(operation, fate)| operation.apply(&mut bytes, fate));
        let first = bytes.iter().zip(&cached).position(|(left, written)| left != written);
        let loss = match first {
            Some(offset) if bytes.len() == cached.len() => {
                Some(format!("a write at byte {offset}"))
            }
            Some(offset) => Some(format!(
                "a write at byte {offset}, and has {} bytes instead of {}",
                bytes.len(),
                cached.len()
            )),
            None if bytes.len() == cached.len() => None,
            None if bytes.len() < cached.len() => {
                Some(format!("its last {} of {} bytes", cached.len() - bytes.len(), cached.len()))
            }
            None => Some(format!("its truncation to {} bytes", cached.len())),
        };
        (bytes, loss)
    }

    fn read(&self, range: Range<usize>) -> Vec<u8> {
        let len = self.len();
        let range = range.start.min(len)..range.end.min(len);
        match &self.cached {
            Cached::Deleted(bytes) => bytes[range].to_vec(),
            Cached::Open(file) => {
                let mut bytes = vec![0; range.len()];
                // A truncation by a raw system call on another thread leaves zeros.
                let _ = file.read_exact_at(&mut bytes, range.start as u64);
                bytes
            }
        }
    }
}

/// The changes of the length, and one write for each run of sectors that differ.
fn differences(durable: &[u8], cached: &[u8]) -> Vec<Operation> {
    let mut operations = Vec::new();
    // The length of an appended file may reach the disk sector by sector.
    let boundary = cached.len().saturating_sub(1) / SECTOR * SECTOR;
    if boundary > durable.len() {
        operations.push(Operation::SetLen(boundary));
    }
    if cached.len() != durable.len() {
        operations.push(Operation::SetLen(cached.len()));
    }
    for (offset, sector) in (0..).step_by(SECTOR).zip(cached.chunks(SECTOR)) {
        let old = durable.get(offset..).unwrap_or_default();
        let (kept, added) = sector.split_at(sector.len().min(old.len()));
        if old.starts_with(kept) && added == &[0; SECTOR][..added.len()] {
            continue;
        }
        match operations.last_mut() {
            Some(Operation::Write(start, data)) if *start + data.len() == offset => {
                data.extend(sector);
            }
            _ => operations.push(Operation::Write(offset, sector.to_vec())),
        }
    }
    operations
}
