//! The journal: the log's newest entries, in a file of fixed size beside the store. An append is usually one block and
//! one fsync, where a transaction of redb takes a dozen pages and two.
//!
//! A record is a run of entries. It starts on a block boundary, so that no write touches an acknowledged block. Each of
//! its sectors is, in little-endian:
//!
//! | bytes | field |
//! |---|---|
//! | 8 | the ID of the journal, drawn at each start of the member |
//! | 8 | the generation, which each checkpoint raises; 0 in a sector that no record has used |
//! | 4 | the number of the record's first sector |
//! | 4 | the length of the record |
//! | 483 | its next bytes |
//! | 4 | CRC-32 of the above, seeded with the number of this sector |
//! | 1 | zero |
//!
//! A disk writes a sector whole or not at all. So a torn record has valid sectors of an older generation, and a bad
//! CRC always means corruption.

use std::io;

use redb::StorageBackend;
use serde::{Deserialize, Serialize};

const SECTOR_BYTES: usize = 512;
const HEADER_BYTES: usize = 24;
const DATA_BYTES: usize = SECTOR_BYTES - HEADER_BYTES - 5;
const BLOCK_SECTORS: u32 = 8;

/// What the store knows of its journal. Stored in this layout.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub(crate) struct Label {
    id: u64,
    generation: u64,
    sectors: u32,
}

/// A journal that is being written.
pub(crate) struct Journal {
    storage: Box<dyn StorageBackend>,
    label: Label,
    /// The first free sector.
    end: u32,
    /// The header of the last write.
    written: Header,
}

/// Why the records cannot be read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReadError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("has {found} bytes instead of {expected}")]
    Length { found: u64, expected: u64 },
    #[error("has a bad checksum in sector {0}")]
    Checksum(u32),
    #[error("cannot be read in sector {0} ({1})")]
    Unreadable(u32, io::Error),
    #[error("is of another store, or of another start of this member")]
    Foreign,
    #[error("is newer than the store, which must be an old copy")]
    Newer,
    #[error("lacks the record at sector {0}")]
    Gap(u32),
}

#[derive(Clone, Copy, PartialEq, Eq, Default)]
struct Header {
    id: u64,
    generation: u64,
    first: u32,
    len: u32,
}

impl Journal {
    /// Fills the whole storage, so that an append needs neither space nor a change of metadata. The journal accepts
    /// records after the first [`restart`](Self::restart).
    pub(crate) fn create(storage: Box<dyn StorageBackend>, id: u64) -> io::Result<Self> {
        let sectors =
            u32::try_from(storage.len()? / SECTOR_BYTES as u64).map_err(io::Error::other)?;
        let label = Label { id, generation: 0, sectors };
        let mut journal = Self { storage, label, end: sectors, written: Header::default() };
        for first in (0..sectors).step_by(BLOCK_SECTORS as usize) {
            journal.write(first, 0, &[])?;
        }
        journal.storage.sync_data()?;
        Ok(journal)
    }

    /// Returns `true` when the record is durable, and `false` if it does not fit.
    pub(crate) fn append(&mut self, record: &[u8]) -> io::Result<bool> {
        let fits = |len: &u32| sectors_for(*len) <= self.label.sectors - self.end;
        let Some(len) = u32::try_from(record.len()).ok().filter(fits) else { return Ok(false) };
        // A file size limit can end a write inside a sector, which would look corrupt. This byte is always zero, so
        // writing it tests the limit and changes nothing.
        self.storage
            .write(u64::from(self.end + sectors_for(len)) * SECTOR_BYTES as u64 - 1, &[0])?;
        self.write(self.end, len, record)?;
        self.storage.sync_data()?;
        self.end += sectors_for(len);
        Ok(true)
    }

    /// Starts the next generation, which has no records. The store must have its label, and all earlier records, before
    /// the next append.
    pub(crate) fn restart(&mut self) -> Label {
        self.label.generation += 1;
        self.end = 0;
        self.label
    }

    /// Whether the file lacks the last write, because it was truncated or a copy was written over it.
    pub(crate) fn is_overwritten(&self) -> bool {
        let number = self.written.first;
        let mut sector = [0; SECTOR_BYTES];
        self.storage.read(u64::from(number) * SECTOR_BYTES as u64, &mut sector).is_err()
            || Header::decode(number, &sector).is_none_or(|(header, _)| header != self.written)
    }

    fn write(&mut self, first: u32, len: u32, record: &[u8]) -> io::Result<()> {
        let Label { id, generation, .. } = self.label;
        self.written = Header { id, generation, first, len };
        let mut bytes = vec![0; sectors_for(len) as usize * SECTOR_BYTES];
        let mut chunks = record.chunks(DATA_BYTES);
        for (sector, number) in bytes.as_chunks_mut().0.iter_mut().zip(first..) {
            let data = chunks.next().unwrap_or_default();
            self.written.encode(number, data, sector);
        }
        self.storage.write(u64::from(first) * SECTOR_BYTES as u64, &bytes)
    }
}

/// Collects the records since the checkpoint that stored `label`, without a torn last one. Damage behind them is
/// ignored. After an error, `records` has those before the damage.
pub(crate) fn read(
    storage: &dyn StorageBackend,
    label: Label,
    records: &mut Vec<Vec<u8>>,
) -> Result<(), ReadError> {
    let found = storage.len()?;
    let len = label.sectors as usize * SECTOR_BYTES;
    let mut bytes = vec![0; usize::try_from(found).map_or(len, |found| found.min(len))];
    let mut damage =
        (bytes.len() < len).then_some(ReadError::Length { found, expected: len as u64 });
    if storage.read(0, &mut bytes).is_err() {
        for (sector, number) in bytes.chunks_mut(SECTOR_BYTES).zip(0_u32..) {
            if let Err(error) = storage.read(u64::from(number) * SECTOR_BYTES as u64, sector) {
                damage = damage.or(Some(ReadError::Unreadable(number, error)));
                sector.fill(0);
            }
        }
    }
    // A corrupt sector is `None`.
    let mut sectors = Vec::new();
    let mut mismatch = None;
    for (sector, number) in bytes.as_chunks().0.iter().zip(0..) {
        let sector = Header::decode(number, sector);
        match sector {
            None => damage = damage.or(Some(ReadError::Checksum(number))),
            Some((header, _)) if header.id != label.id => mismatch = Some(ReadError::Foreign),
            Some((header, _)) if header.generation > label.generation => {
                mismatch = Some(ReadError::Newer);
            }
            Some(_) => {}
        }
        sectors.push(sector);
    }
    let is_current =
        |header: &Header| (header.id, header.generation) == (label.id, label.generation);
    let mut rest = &sectors[..];
    let mut end = 0;
    while let Some(Some((head, _))) = rest.first()
        && is_current(head)
        && let Some((record, later)) = rest.split_at_checked(sectors_for(head.len) as usize)
        && record.iter().all(|sector| sector.is_some_and(|(header, _)| header == *head))
    {
        let data = record.iter().flatten().flat_map(|(_, data)| *data);
        records.push(data.take(head.len as usize).copied().collect());
        rest = later;
        end += sectors_for(head.len);
    }
    mismatch.map_or(Ok(()), Err)?;
    // An acknowledged record would fill the next block, so one older sector there proves that none follows.
    let mut next_block = rest.iter().take(BLOCK_SECTORS as usize).flatten();
    if let Some(damage) = damage.filter(|_| next_block.all(|(header, _)| is_current(header))) {
        return Err(damage);
    }
    // One record is in flight at a time, so one that has a successor was acknowledged.
    if rest.iter().flatten().any(|(header, _)| is_current(header) && header.first != end) {
        return Err(ReadError::Gap(end));
    }
    Ok(())
}

/// Returns the number of sectors for a record of `len` bytes, rounded up to whole blocks, and at least one block.
fn sectors_for(len: u32) -> u32 {
    let sectors = (len as usize).div_ceil(DATA_BYTES).max(1);
    u32::try_from(sectors).expect("it is less than `len`").next_multiple_of(BLOCK_SECTORS)
}

impl Header {
    fn encode(self, number: u32, data: &[u8], sector: &mut [u8; SECTOR_BYTES]) {
        sector[..8].copy_from_slice(&self.id.to_le_bytes());
        sector[8..16].copy_from_slice(&self.generation.to_le_bytes());
        sector[16..20].copy_from_slice(&self.first.to_le_bytes());
        sector[20..24].copy_from_slice(&self.len.to_le_bytes());
        sector[HEADER_BYTES..][..data.len()].copy_from_slice(data);
        let (content, crc) = sector.split_at_mut(HEADER_BYTES + DATA_BYTES);
        crc[..4].copy_from_slice(&checksum(number, content).to_le_bytes());
    }

    fn decode(number: u32, sector: &[u8; SECTOR_BYTES]) -> Option<(Self, &[u8])> {
        let (content, crc) = sector[..SECTOR_BYTES - 1].split_last_chunk()?;
        let (id, rest) = content.split_first_chunk()?;
        let (generation, rest) = rest.split_first_chunk()?;
        let (first, rest) = rest.split_first_chunk()?;
        let (len, data) = rest.split_first_chunk()?;
        let header = Self {
            id: u64::from_le_bytes(*id),
            generation: u64::from_le_bytes(*generation),
            first: u32::from_le_bytes(*first),
            len: u32::from_le_bytes(*len),
        };
        (checksum(number, content) == u32::from_le_bytes(*crc)).then_some((header, data))
    }
}

/// The seed detects a sector that was written to the wrong place.
fn checksum(number: u32, content: &[u8]) -> u32 {
    let mut hasher = crc32fast::Hasher::new_with_initial(number);
    hasher.update(content);
    hasher.finalize()
}

#[cfg(test)]
mod tests {
    use redb::backends::InMemoryBackend;

    use super::*;

    /// Fails each read that includes one offset.
    #[derive(Debug)]
    struct BadSector(Box<dyn StorageBackend>, u64);

    impl StorageBackend for BadSector {
        fn len(&self) -> io::Result<u64> {
            self.0.len()
        }

        fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
            let is_hit = (offset..offset + out.len() as u64).contains(&self.1);
            if is_hit { Err(io::Error::other("bad sector")) } else { self.0.read(offset, out) }
        }

        fn set_len(&self, len: u64) -> io::Result<()> {
            self.0.set_len(len)
        }

        fn sync_data(&self) -> io::Result<()> {
            self.0.sync_data()
        }

        fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
            self.0.write(offset, data)
        }
    }

    #[test]
    fn unreadable_sector() {
        for (block, is_harmless, kept) in [(3, true, 2), (1, false, 1)] {
            let storage = Box::new(InMemoryBackend::new());
            storage.set_len(4 << 12).unwrap();
            let mut journal = Journal::create(storage, 7).unwrap();
            let label = journal.restart();
            let mut records = Vec::new();
            assert!(journal.append(b"one").unwrap() && journal.append(b"two").unwrap());
            let result = read(&BadSector(journal.storage, block << 12), label, &mut records);
            assert_eq!((result.is_ok(), records.len()), (is_harmless, kept));
        }
    }
}
