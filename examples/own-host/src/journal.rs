//! An append-only file of records. It is never compacted, which a real host would do.

use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};

use serde::Serialize;
use serde::de::DeserializeOwned;

/// A real file, or a simulated one.
pub trait Disk: Send + 'static {
    /// Locks the file until it is dropped. Fails with `WouldBlock` if it is already locked.
    fn lock(&mut self) -> io::Result<()>;
    /// Releases the lock, if dropping the file may not.
    fn unlock(&mut self) {}
    fn read(&mut self) -> io::Result<Vec<u8>>;
    fn truncate(&mut self, length: u64) -> io::Result<()>;
    fn append(&mut self, bytes: &[u8]) -> io::Result<()>;
    fn sync(&mut self) -> io::Result<()>;
}

impl Disk for File {
    fn lock(&mut self) -> io::Result<()> {
        Ok(self.try_lock()?)
    }

    /// A child process that another thread is starting shares the open file, and so its lock.
    fn unlock(&mut self) {
        let _ = File::unlock(self);
    }

    fn read(&mut self) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        self.read_to_end(&mut bytes)?;
        Ok(bytes)
    }

    fn truncate(&mut self, length: u64) -> io::Result<()> {
        self.set_len(length)
    }

    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.seek(SeekFrom::End(0))?;
        self.write_all(bytes)
    }

    fn sync(&mut self) -> io::Result<()> {
        self.sync_data()
    }
}

pub struct Journal(Box<dyn Disk>);

impl Journal {
    /// Locks the file and returns its records. A record that a power cut has torn ends the file, and is dropped.
    /// Damage before the last record is an error, and leaves the file as it is.
    pub fn open<T: DeserializeOwned>(disk: impl Disk) -> io::Result<(Self, Vec<T>)> {
        let mut journal = Self(Box::new(disk));
        let disk = &mut journal.0;
        disk.lock()?;
        let bytes = disk.read()?;
        let mut rest = &*bytes;
        let mut records = Vec::new();
        while let Some((body, next)) = first_record(rest) {
            records.push(postcard::from_bytes(body).map_err(io::Error::other)?);
            rest = next;
        }
        let end = bytes.len() - rest.len();
        // Only the last record can be torn, because each is fsynced before the next is written.
        if (1..rest.len()).any(|at| first_record(&rest[at..]).is_some()) {
            let message = format!("the journal is corrupt at byte {end}; replace this member");
            return Err(io::Error::new(io::ErrorKind::InvalidData, message));
        }
        disk.truncate(end as u64)?;
        // The last process may have died between a write and its fsync.
        disk.sync()?;
        Ok((journal, records))
    }

    /// Returns once the record is durable.
    pub fn append(&mut self, record: &impl Serialize) -> io::Result<()> {
        let body = postcard::to_stdvec(record).map_err(io::Error::other)?;
        let header = (crc32fast::hash(&body), body.len());
        let header = postcard::to_stdvec(&header).map_err(io::Error::other)?;
        self.0.append(&[header, body].concat())?;
        self.0.sync()
    }
}

impl Drop for Journal {
    fn drop(&mut self) {
        self.0.unlock();
    }
}

/// The body of the first record and what follows it, if that record is intact.
fn first_record(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let ((checksum, body), rest) = postcard::take_from_bytes::<(u32, &[u8])>(bytes).ok()?;
    (!body.is_empty() && checksum == crc32fast::hash(body)).then_some((body, rest))
}
