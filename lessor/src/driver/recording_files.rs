//! The files of a flight recording, in a ring of limited size.

use std::collections::VecDeque;
use std::fmt;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};

use tracing::{error, warn};

use crate::private_file::create_private;
use crate::recording::Writer;

/// The sequentially numbered files of a recording, in a directory or simulated.
pub trait RecordingFiles: fmt::Debug + Send {
    /// The number and size in bytes of each file, oldest first.
    ///
    /// # Errors
    ///
    /// If the files cannot be listed.
    fn list(&self) -> io::Result<Vec<(u64, u64)>>;

    /// Creates the next file.
    ///
    /// # Errors
    ///
    /// If the file cannot be created, or already exists.
    fn create(&mut self, number: u64) -> io::Result<()>;

    /// Appends to the file that was created last.
    ///
    /// # Errors
    ///
    /// If the write fails.
    fn append(&mut self, bytes: &[u8]) -> io::Result<()>;

    /// Removes a file.
    ///
    /// # Errors
    ///
    /// If the file cannot be removed.
    fn remove(&mut self, number: u64) -> io::Result<()>;
}

/// Recording files in a directory.
pub(super) struct Directory {
    path: PathBuf,
    last: Option<File>,
}

impl Directory {
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        fs::create_dir_all(path)?;
        Ok(Self { path: path.to_owned(), last: None })
    }

    fn path_of(&self, number: u64) -> PathBuf {
        self.path.join(format!("{PREFIX}{number:08}{SUFFIX}"))
    }
}

impl fmt::Debug for Directory {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.path.fmt(f)
    }
}

impl RecordingFiles for Directory {
    fn list(&self) -> io::Result<Vec<(u64, u64)>> {
        let files = files_in(&self.path)?.into_iter();
        let numbered = files.filter_map(|path| Some((number(&path)?, path)));
        numbered.map(|(number, path)| Ok((number, fs::metadata(path)?.len()))).collect()
    }

    fn create(&mut self, number: u64) -> io::Result<()> {
        self.last = Some(create_private(&self.path_of(number))?);
        Ok(())
    }

    fn append(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.last.as_mut().map_or(Ok(()), |file| file.write_all(bytes))
    }

    fn remove(&mut self, number: u64) -> io::Result<()> {
        fs::remove_file(self.path_of(number))
    }
}

/// Keeps the files within their limit.
#[derive(Debug)]
pub(super) struct Ring {
    files: Box<dyn RecordingFiles>,
    pub(super) limit: u64,
    /// The number and the size in bytes of each file, oldest first.
    lengths: VecDeque<(u64, u64)>,
}

impl Ring {
    pub(super) fn open(files: impl RecordingFiles + 'static) -> io::Result<Self> {
        let lengths = files.list()?.into();
        Ok(Self { files: Box::new(files), limit: DEFAULT_LIMIT, lengths })
    }

    /// Writes the tails of finished files, then a block. Logs any failure.
    pub(super) fn write_batch(&mut self, ended: Vec<Vec<u8>>, block: &[u8]) -> io::Result<()> {
        let written = self.write_all(ended, block);
        if let Err(error) = &written {
            error!(target: TARGET, %error, folder = ?self.files, "recording stopped: write failed");
        }
        written
    }

    fn write_all(&mut self, ended: Vec<Vec<u8>>, block: &[u8]) -> io::Result<()> {
        for last in ended {
            self.write_block(&last)?;
            self.begin_file()?;
        }
        self.write_block(block)
    }

    fn begin_file(&mut self) -> io::Result<()> {
        let next = self.lengths.back().map_or(1, |(last, _)| last + 1);
        self.files.create(next)?;
        self.lengths.push_back((next, 0));
        self.write(Writer::HEADER)
    }

    fn write_block(&mut self, records: &[u8]) -> io::Result<()> {
        if records.is_empty() {
            return Ok(());
        }
        self.write(&Writer::head(records))?;
        self.write(records)
    }

    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.files.append(bytes)?;
        if let Some((_, length)) = self.lengths.back_mut() {
            *length += bytes.len() as u64;
        }
        while self.lengths.len() > 2
            && self.lengths.iter().map(|(_, bytes)| bytes).sum::<u64>() > self.limit
        {
            if let Some((oldest, _)) = self.lengths.pop_front()
                && let Err(error) = self.files.remove(oldest)
            {
                warn!(target: TARGET, %error, number = oldest, "cannot remove an old recording file");
            }
        }
        Ok(())
    }
}

/// The number of a file, if it is one of a recording.
fn number(path: &Path) -> Option<u64> {
    path.file_name()?.to_str()?.strip_prefix(PREFIX)?.strip_suffix(SUFFIX)?.parse().ok()
}

/// The recording files in a directory, in order.
pub(super) fn files_in(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let paths = fs::read_dir(directory)?.map(|entry| entry.map(|entry| entry.path()));
    let mut files = paths.collect::<io::Result<Vec<_>>>()?;
    files.retain(|path| number(path).is_some());
    files.sort_unstable_by_key(|path| number(path));
    Ok(files)
}

const PREFIX: &str = "flight-";
const SUFFIX: &str = ".rec";
pub(super) const DEFAULT_LIMIT: u64 = 64 << 20;
/// Log filters name the recorder.
const TARGET: &str = "lessor::driver::flight_recorder";
