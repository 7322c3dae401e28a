//! The store's one file: the applied index, and the snapshot of the leases.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;

use lessor::{LogIndex, StateAt};

pub(crate) fn load(directory: &Path) -> io::Result<(LogIndex, Vec<u8>)> {
    // A killed process may have left a name that is not yet durable.
    File::open(directory)?.sync_all()?;
    let bytes = match fs::read(directory.join("snapshot")) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Default::default()),
        bytes => bytes?,
    };
    let (index, leases) = bytes.split_first_chunk().ok_or(io::ErrorKind::UnexpectedEof)?;
    Ok((LogIndex(u64::from_le_bytes(*index)), leases.into()))
}

pub(crate) fn save(directory: &Path, state: &StateAt) -> io::Result<()> {
    let mut file = File::create(directory.join("new"))?;
    file.write_all(&[&state.applied.0.to_le_bytes(), &state.host[..]].concat())?;
    file.sync_all()?;
    fs::rename(directory.join("new"), directory.join("snapshot"))?;
    File::open(directory)?.sync_all()
}
