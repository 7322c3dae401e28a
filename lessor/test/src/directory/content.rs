//! What is durable of one file, and what a power cut leaves of the rest.
//!
//! The unsynced writes are the differences between the real file and its durable data. So a write
//! counts however it is made, also through a mapping.

use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::mem::take;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng as _, SeedableRng as _};

use super::data::{Data, PAGE, size};
use crate::survival::{Fate, Operation, SECTOR, sample_fates};

/// An fsync reads all of a file up to this length. Of a longer one it reads only the pages whose
/// writes it has seen, if there are any.
const SMALL_FILE_BYTES: usize = 256 << 10;

#[derive(Default)]
pub(super) struct Content {
    durable: Data,
    /// The shortest length since the last fsync, if that is below the durable one.
    truncated: Option<usize>,
    /// What writes have added at the end since the last fsync. Any other growth is atomic.
    appended: Range<usize>,
    /// The pages whose writes were seen since the last fsync.
    written: BTreeSet<usize>,
    /// Whether an fsync has read only such pages. All others may then have durable writes that
    /// `durable` lacks, so they count as durable as they are found.
    is_partial: bool,
    /// What the file had when it lost its name or its process, if a cut could lose any of that.
    cached: Option<Data>,
}

impl Content {
    /// The file's data, as of its last [`freeze`](Self::freeze).
    pub(super) fn data(&self) -> &Data {
        self.cached.as_ref().unwrap_or(&self.durable)
    }

    pub(super) fn before_write(&mut self, path: &Path, range: &Range<usize>) -> io::Result<()> {
        let end = range.end.min(self.durable.len());
        let pages = (range.start / PAGE..end.div_ceil(PAGE)).filter(|_| self.is_partial);
        let unknown = Vec::from_iter(pages.filter(|page| !self.written.contains(page)));
        if !unknown.is_empty() {
            self.load(&File::open(path)?, unknown)?;
        }
        Ok(())
    }

    /// `len` is the file's length before the write.
    pub(super) fn handle_write(&mut self, range: &Range<usize>, len: usize) {
        if range.end > len {
            let start = if self.appended.end == len { self.appended.start } else { len };
            self.appended = start..range.end;
        }
        self.written.extend(range.start / PAGE..range.end.div_ceil(PAGE));
    }

    pub(super) fn before_resize(&mut self, path: &Path, len: usize) -> io::Result<()> {
        if self.is_partial && len < self.durable.len() {
            self.complete(&Data::read(&File::open(path)?)?);
        }
        Ok(())
    }

    pub(super) fn handle_resize(&mut self, len: usize) {
        if len < self.truncated.unwrap_or(self.durable.len()) {
            self.truncated = Some(len);
        }
    }

    /// Makes the file durable, or only these bytes and its length.
    pub(super) fn sync(&mut self, path: &Path, range: Option<Range<usize>>) -> io::Result<()> {
        let file = File::open(path)?;
        self.cached = None;
        self.appended = 0..0;
        if let Some(len) = self.truncated.take() {
            self.durable.set_len(len);
        }
        self.durable.set_len(size(file.metadata()?.len()));
        if let Some(range) = range {
            return self.durable.load(&file, range);
        }
        let written = take(&mut self.written);
        self.is_partial = self.durable.len() > SMALL_FILE_BYTES && !written.is_empty();
        if self.is_partial {
            self.load(&file, written)
        } else {
            self.durable.load(&file, 0..usize::MAX)
        }
    }

    /// Keeps the real file's data, which is about to be out of reach.
    pub(super) fn freeze(&mut self, file: &File) -> io::Result<()> {
        let data = Data::read(file)?;
        self.complete(&data);
        self.cached = Some(data).filter(|data| *data != self.durable || self.truncated.is_some());
        Ok(())
    }

    /// The real file has the data again.
    pub(super) fn thaw(&mut self) {
        self.cached = None;
    }

    /// Replaces the real file's data by what a cut would leave. The length stays, since it may be mapped.
    pub(super) fn fail_sync(&mut self, path: &Path, seed: u64) -> io::Result<()> {
        let file = File::options().read(true).write(true).open(path)?;
        self.freeze(&file)?;
        let cached = self.data().clone();
        self.cut(seed, 0);
        for number in cached.differences(&self.durable) {
            let len = PAGE.min(cached.len().saturating_sub(number * PAGE));
            file.write_all_at(&self.durable.page(number)[..len], (number * PAGE) as u64)?;
        }
        Ok(())
    }

    /// Leaves what a power cut does of a frozen file, and returns the first thing that it has lost.
    /// `seed` is that of the cut, and `salt` tells the files apart.
    pub(super) fn cut(&mut self, seed: u64, salt: u64) -> Option<String> {
        let Self { durable, truncated, appended, cached, .. } = take(self);
        self.durable = durable;
        let cached = cached?;
        if seed == 1 {
            self.durable = cached;
            return None;
        }
        let left = &mut self.durable;
        if seed != 0 {
            let mut random = ChaCha8Rng::seed_from_u64(seed ^ salt);
            if let Some(len) = truncated.filter(|_| random.next_u64().is_multiple_of(2)) {
                left.set_len(len);
            }
            let operations = operations(left, &cached, &appended);
            let mut fates = sample_fates(&operations, random.next_u64());
            // Writeback in order is common, and leaves an append that ends at a sector.
            if let [Operation::SetLen(_), Operation::SetLen(_), ..] = operations[..]
                && random.next_u64().is_multiple_of(2)
            {
                fates.fill(Fate::Kept);
                fates[1] = Fate::Dropped;
            }
            for (operation, fate) in operations.iter().zip(fates) {
                if let (Operation::SetLen(len), Fate::Kept) = (operation, &fate) {
                    left.set_len(*len);
                }
                operation.for_each_kept(&fate, |offset, bytes| left.write(offset, bytes));
            }
        }
        describe_loss(left, &cached)
    }

    fn load(&mut self, file: &File, pages: impl IntoIterator<Item = usize>) -> io::Result<()> {
        pages
            .into_iter()
            .try_for_each(|page| self.durable.load(file, page * PAGE..(page + 1) * PAGE))
    }

    /// Takes the pages that a partial fsync may have missed from the file's present data.
    fn complete(&mut self, data: &Data) {
        if take(&mut self.is_partial) {
            for page in data.differences(&self.durable) {
                if !self.written.contains(&page) && page * PAGE < data.len() {
                    self.durable.write(page * PAGE, data.page(page));
                }
            }
        }
    }
}

/// The changes of the length, and one write for each run of sectors that differ.
fn operations(durable: &Data, cached: &Data, appended: &Range<usize>) -> Vec<Operation> {
    let mut operations = Vec::new();
    // The length of an appended file may reach the disk sector by sector.
    let boundary = cached.len().saturating_sub(1) / SECTOR * SECTOR;
    if boundary > durable.len() && appended.contains(&boundary) {
        operations.push(Operation::SetLen(boundary));
    }
    if cached.len() != durable.len() {
        operations.push(Operation::SetLen(cached.len()));
    }
    for page in durable.differences(cached) {
        let sectors = cached.page(page).chunks(SECTOR).zip(durable.page(page).chunks(SECTOR));
        for (offset, (new, old)) in (page * PAGE..cached.len()).step_by(SECTOR).zip(sectors) {
            let new = &new[..SECTOR.min(cached.len() - offset)];
            match operations.last_mut() {
                _ if old.starts_with(new) => {}
                Some(Operation::Write(start, data)) if *start + data.len() == offset => {
                    data.extend(new);
                }
                _ => operations.push(Operation::Write(offset, new.to_vec())),
            }
        }
    }
    operations
}

fn describe_loss(left: &Data, cached: &Data) -> Option<String> {
    let first = left.differences(cached).next().and_then(|page| {
        let mut bytes = left.page(page).iter().zip(cached.page(page));
        Some(page * PAGE + bytes.position(|(left, written)| left != written)?)
    });
    let [left, written] = [left.len(), cached.len()];
    match first.filter(|offset| *offset < left.min(written)) {
        Some(offset) if left == written => Some(format!("a write at byte {offset}")),
        Some(offset) => {
            Some(format!("a write at byte {offset}, and has {left} bytes instead of {written}"))
        }
        None if left == written => None,
        None if left < written => Some(format!("its last {} of {written} bytes", written - left)),
        None => Some(format!("its truncation to {written} bytes")),
    }
}
