//! Streams a backup to a client: the file in chunks, and then its SHA-256.

use std::io;
use std::sync::Arc;

use futures_util::{StreamExt as _, stream};
use lessor_etcd::proto::etcdserverpb::SnapshotResponse;
use lessor_raft::internal::BackupSource;
use lessor_raft::redb::StorageBackend;
use ring::digest::{self, SHA256};
use tempfile::TempDir;
use tracing::info;

use crate::data_dir::SNAPSHOT_PREFIX;
use crate::knobs::SNAPSHOT_CHUNK_BYTES;
use crate::service::{Service, SnapshotChunks};

pub(super) async fn save(
    service: Arc<Service>,
    backups: &BackupSource,
) -> io::Result<SnapshotChunks> {
    let snapshot = Snapshot::save(&service, backups).await?;
    let chunks = stream::try_unfold(Some(snapshot), move |snapshot| {
        service.blocking(move || {
            let Some(snapshot) = snapshot else { return Ok(None) };
            let (blob, rest) = snapshot.read()?;
            let remaining_bytes = rest.as_ref().map_or(0, Snapshot::remaining_bytes);
            Ok(Some((SnapshotResponse { header: None, remaining_bytes, blob }, rest)))
        })
    });
    Ok(chunks.boxed())
}

struct Snapshot {
    file: Box<dyn StorageBackend>,
    /// The file's directory, which is removed when the snapshot is dropped. `None` on a simulated file system, which
    /// has no directories.
    _directory: Option<TempDir>,
    hash: digest::Context,
    sent: u64,
    len: u64,
}

impl Snapshot {
    async fn save(service: &Service, backups: &BackupSource) -> io::Result<Self> {
        let platform = &service.config.platform;
        let machine = service.process.machine.clone();
        let parent = service.config.directory().to_owned();
        let directory =
            service.blocking(move || machine.temporary_directory(&parent, SNAPSHOT_PREFIX)).await?;
        let path = match &directory {
            Some(directory) => directory.path().join("backup"),
            None => service
                .config
                .directory()
                .join(format!("{SNAPSHOT_PREFIX}{}", platform.unix_micros())),
        };
        let index = backups.save(path.clone()).await.map_err(io::Error::other)?;
        info!(index = index.0, "sending a snapshot to a client");
        let file = platform.files().open(&path)?;
        let hash = digest::Context::new(&SHA256);
        let len = file.len()?;
        Ok(Self { file, _directory: directory, hash, sent: 0, len })
    }

    /// Returns the next chunk, and the snapshot unless that was the hash. This blocks.
    fn read(mut self) -> io::Result<(Vec<u8>, Option<Self>)> {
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

    fn remaining_bytes(&self) -> u64 {
        self.len - self.sent
    }
}
