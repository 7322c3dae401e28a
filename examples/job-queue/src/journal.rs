//! Keys and values in an append-only file, with one checksummed record for each transaction.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::path::{Path, PathBuf};

/// A key with its new value, or with `None` to delete it.
pub type Row = (Vec<u8>, Option<Vec<u8>>);
pub type Table = BTreeMap<Vec<u8>, Vec<u8>>;

/// A shorter file is not worth compacting. A real queue would take some megabytes.
const MIN_BYTES_TO_COMPACT: usize = 1024;

pub struct Journal {
    directory: PathBuf,
    _lock: File,
    file: File,
    length: usize,
    compacted_length: usize,
}

impl Journal {
    /// Locks the directory, and replays the file.
    pub fn open(directory: &Path) -> io::Result<(Self, Table)> {
        let lock = File::create(directory.join("lock"))?;
        lock.try_lock()?;
        let path = directory.join("journal");
        let mut file = File::options().read(true).append(true).create(true).open(path)?;
        let mut bytes = Vec::new();
        file.read_to_end(&mut bytes)?;
        let mut table = Table::new();
        let mut rest = &*bytes;
        while let Some((body, next)) = first_record(rest) {
            for (key, value) in postcard::from_bytes::<Vec<Row>>(body).map_err(io::Error::other)? {
                match value {
                    Some(value) => table.insert(key, value),
                    None => table.remove(&key),
                };
            }
            rest = next;
        }
        // Only the last record can be torn, because each is fsynced before the next is written.
        let length = bytes.len() - rest.len();
        if (1..rest.len()).any(|at| first_record(&rest[at..]).is_some()) {
            let message = format!("the journal is corrupt at byte {length}; restore a backup");
            return Err(io::Error::new(io::ErrorKind::InvalidData, message));
        }
        file.set_len(length as u64)?;
        // A killed process may have left a record or a name that is readable, but not yet durable.
        file.sync_data()?;
        File::open(directory)?.sync_all()?;
        let directory = directory.to_owned();
        Ok((Self { directory, _lock: lock, file, length, compacted_length: 0 }, table))
    }

    /// Stores the rows atomically and durably.
    pub fn commit(&mut self, rows: &[Row]) -> io::Result<()> {
        self.length += write_record(&mut self.file, rows)?;
        Ok(())
    }

    pub fn is_due_for_compaction(&self) -> bool {
        self.length > MIN_BYTES_TO_COMPACT.max(2 * self.compacted_length)
    }

    /// Replaces the file by one with only these rows.
    pub fn compact(&mut self, rows: &[Row]) -> io::Result<()> {
        let new = self.directory.join("journal.new");
        self.file = File::create(&new)?;
        self.length = write_record(&mut self.file, rows)?;
        self.compacted_length = self.length;
        fs::rename(new, self.directory.join("journal"))?;
        File::open(&self.directory)?.sync_all()
    }
}

/// Returns the record's length, once it is durable.
fn write_record(file: &mut File, rows: &[Row]) -> io::Result<usize> {
    let body = postcard::to_stdvec(rows).map_err(io::Error::other)?;
    let record = postcard::to_stdvec(&(crc32fast::hash(&body), body)).map_err(io::Error::other)?;
    file.write_all(&record)?;
    file.sync_data()?;
    Ok(record.len())
}

/// The body of the first record and what follows it, if that record is intact.
fn first_record(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let ((checksum, body), rest) = postcard::take_from_bytes::<(u32, &[u8])>(bytes).ok()?;
    (!body.is_empty() && checksum == crc32fast::hash(body)).then_some((body, rest))
}
