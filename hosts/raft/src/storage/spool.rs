//! Temporary bytes: a snapshot or a backup in transit. Nothing here needs to survive a crash.

use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use lessor::driver::{Runtime, TokioRuntime};

use crate::lock;

/// Writes append, and each clone reads from a position of its own. Both may block.
#[derive(Clone)]
pub(crate) struct Spool {
    content: Arc<Mutex<Content>>,
    position: u64,
}

enum Content {
    Memory(Vec<u8>),
    /// An unnamed file, created on first use.
    File {
        directory: PathBuf,
        file: Option<File>,
    },
}

impl Spool {
    /// An empty spool in a directory, or else in memory. This does no I/O.
    pub(crate) fn new(directory: Option<&Path>) -> Self {
        let content = match directory {
            Some(directory) => Content::File { directory: directory.to_owned(), file: None },
            None => Content::Memory(Vec::new()),
        };
        Self { content: Arc::new(Mutex::new(content)), position: 0 }
    }

    pub(crate) fn at(&self, position: u64) -> Self {
        Self { content: self.content.clone(), position }
    }

    pub(crate) fn len(&self) -> io::Result<u64> {
        self.with(|content| content.seek(SeekFrom::End(0)))
    }

    /// Reads `len` bytes at `offset`, or fewer if the spool ends first.
    pub(crate) fn read_at(&self, offset: u64, len: u64) -> io::Result<Vec<u8>> {
        let len = len.min(self.len()?.saturating_sub(offset));
        let mut bytes = vec![0; usize::try_from(len).map_err(io::Error::other)?];
        self.at(offset).read_exact(&mut bytes)?;
        Ok(bytes)
    }

    fn with<T>(&self, work: impl FnOnce(&mut dyn Medium) -> io::Result<T>) -> io::Result<T> {
        match &mut *lock(&self.content) {
            Content::Memory(bytes) => work(&mut io::Cursor::new(bytes)),
            Content::File { file: Some(file), .. } => work(file),
            Content::File { directory, file } => {
                work(file.insert(tempfile::tempfile_in(directory)?))
            }
        }
    }
}

trait Medium: Read + Write + Seek {}

impl<T: Read + Write + Seek> Medium for T {}

impl Read for Spool {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.with(|content| {
            content.seek(SeekFrom::Start(self.position))?;
            content.read(buffer)
        })?;
        self.position += read as u64;
        Ok(read)
    }
}

impl Write for Spool {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.with(|content| {
            content.seek(SeekFrom::End(0))?;
            content.write(bytes)
        })
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Drop for Content {
    /// Closing the file frees its blocks, which must not delay a heartbeat.
    fn drop(&mut self) {
        if let Self::File { file, .. } = self
            && let Some(file) = file.take()
            && tokio::runtime::Handle::try_current().is_ok()
        {
            drop(TokioRuntime::new().run_blocking(move || drop(file)));
        }
    }
}

/// The directory that holds a file.
pub(crate) fn directory_of(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}
