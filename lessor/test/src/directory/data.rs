//! The bytes of a file in memory, without its holes.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;

use rustix::fs::{SeekFrom, seek};
use rustix::io::Errno;

pub(super) const PAGE: usize = 4_096;
const ZEROS: [u8; PAGE] = [0; PAGE];

/// No page is all zeros, and the bytes beyond the length are zeros. So equal files are equal values.
#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct Data {
    pages: BTreeMap<usize, Box<[u8; PAGE]>>,
    len: usize,
}

impl Data {
    pub(super) fn read(file: &File) -> io::Result<Self> {
        let mut data = Self { pages: BTreeMap::new(), len: size(file.metadata()?.len()) };
        data.load(file, 0..usize::MAX)?;
        Ok(data)
    }

    /// Replaces the content of a file.
    pub(super) fn save(&self, file: &File) -> io::Result<()> {
        file.set_len(0)?;
        for (number, page) in &self.pages {
            let offset = number * PAGE;
            file.write_all_at(&page[..PAGE.min(self.len - offset)], offset as u64)?;
        }
        file.set_len(self.len as u64)
    }

    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn set_len(&mut self, len: usize) {
        self.clear(len..self.len);
        self.len = len;
    }

    pub(super) fn page(&self, number: usize) -> &[u8; PAGE] {
        self.pages.get(&number).map_or(&ZEROS, |page| page)
    }

    /// The numbers of the pages that differ, in order.
    pub(super) fn differences(&self, other: &Self) -> impl Iterator<Item = usize> + use<> {
        let numbers = self.pages.keys().chain(other.pages.keys()).copied();
        BTreeSet::from_iter(numbers.filter(|it| self.page(*it) != other.page(*it))).into_iter()
    }

    /// Writes as much as fits within the length.
    pub(super) fn write(&mut self, mut offset: usize, bytes: &[u8]) {
        let mut rest = &bytes[..bytes.len().min(self.len.saturating_sub(offset))];
        while let Some(part) = rest.split_off(..rest.len().min(PAGE - offset % PAGE))
            && !part.is_empty()
        {
            let page = self.pages.entry(offset / PAGE).or_insert_with(|| ZEROS.into());
            page[offset % PAGE..][..part.len()].copy_from_slice(part);
            if **page == ZEROS {
                self.pages.remove(&(offset / PAGE));
            }
            offset += part.len();
        }
    }

    /// Takes these bytes from a file, as far as they are within the length.
    pub(super) fn load(&mut self, file: &File, range: Range<usize>) -> io::Result<()> {
        let end = range.end.min(self.len);
        self.clear(range.start..end);
        let mut buffer = vec![0; end.saturating_sub(range.start).min(16 * PAGE)];
        let mut offset = range.start;
        while offset < end {
            offset = match seek(file, SeekFrom::Data(offset as u64)) {
                Err(Errno::NXIO) => break,
                start => size(start?).min(end),
            };
            let wanted = buffer.len().min(end - offset);
            let count = file.read_at(&mut buffer[..wanted], offset as u64)?;
            self.write(offset, &buffer[..count]);
            offset += count.max(1);
        }
        Ok(())
    }

    fn clear(&mut self, range: Range<usize>) {
        if range.is_empty() {
            return;
        }
        let pages = self.pages.range(range.start / PAGE..range.end.div_ceil(PAGE));
        for offset in Vec::from_iter(pages.map(|(number, _)| number * PAGE)) {
            let start = offset.max(range.start);
            self.write(start, &ZEROS[..(offset + PAGE).min(range.end) - start]);
        }
    }
}

pub(super) fn size(number: u64) -> usize {
    number.try_into().unwrap_or(usize::MAX)
}
