//! Streams a backup to a client: the file in chunks, and then its SHA-256.

use std::io;

use lessor_raft::machine::BackupSource;
use lessor_raft::redb::StorageBackend;
use ring::digest::{self, SHA256};
use tempfile::TempDir;
use tracing::info;

use crate::data_dir::SNAPSHOT_PREFIX;
use crate::knobs::SNAPSHOT_CHUNK_BYTES;
use crate::service::Service;

pub(crate) struct Snapshot {
    file: Box<dyn StorageBackend>,
    /// Removed with the snapshot. A simulated file system has no directories.
    _directory: Option<TempDir>,
    hash: digest::Context,
    sent: u64,
    len: u64,
}

impl Snapshot {
    pub(crate) async fn save(service: &Service, backups: &BackupSource) -> io::Result<Self> {
        let (parent, platform) = (service.config.directory().to_owned(), &service.config.platform);
        let mut path = parent.join(format!("{SNAPSHOT_PREFIX}{}", platform.unix_micros()));
        let mut directory = None;
        if service.process.is_real {
            let create =
                move || tempfile::Builder::new().prefix(SNAPSHOT_PREFIX).tempdir_in(parent);
            path = directory.insert(service.blocking(create).await?).path().join("backup");
        }
        let index = backups.save(path.clone()).await.map_err(io::Error::other)?;
        info!(index = index.0, "sending a snapshot to a client");
        let file = platform.files().open(&path)?;
        let (hash, len) = (digest::Context::new(&SHA256), file.len()?);
        Ok(Self { file, _directory: directory, hash, sent: 0, len })
    }

    /// Returns the next chunk, and the snapshot unless that was the hash. This blocks.
    pub(crate) fn read(mut self) -> io::Result<(Vec<u8>, Option<Self>)> {
        let left = usize::try_from(self.remaining_bytes()).unwrap_or(usize::MAX);
        if left == 0 {
            return Ok((self.hash.finish().as_ref().to_vec(), None));
        }
        let mut chunk = vec![0; left.min(SNAPSHOT_CHUNK_BYTES.get())];
        self.file.read(self.sent, &mut chunk)?;
        self.hash.update(&chunk);
        self.sent += chunk.len() as u64;
        Ok((chunk, Some(self)))
    }

    pub(crate) fn remaining_bytes(&self) -> u64 {
        self.len - self.sent
    }
}
