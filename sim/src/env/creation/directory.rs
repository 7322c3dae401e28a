//! A volume on which several engines interleave their steps, and whose directory operations can fail.

use std::ffi::OsString;
use std::future::poll_fn;
use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Poll;

use lessor::backend::{Files, OpenFile};

use super::STORE;
use crate::env::disk::{FaultyDisk, Mount, Volume, finish};
use crate::scenario::Unsynced;

/// The directory in which the engines create the store. Clones share the volume and the faults.
#[derive(Clone, Default)]
pub(super) struct Directory {
    volume: Arc<Volume>,
    faults: Arc<Mutex<Faults>>,
}

#[derive(Default)]
pub(super) struct Faults {
    /// The cache size of the next opens, instead of the default.
    pub(super) cache_bytes: Option<usize>,
    /// The error for a hard link, if this file system has none.
    pub(super) link_error: Option<io::ErrorKind>,
    /// Whether running engines are denied access to the directory.
    pub(super) is_denied: bool,
    /// The error for opening something that is not a regular file.
    pub(super) open_error: Option<io::ErrorKind>,
}

impl Directory {
    pub(super) fn disk(&self) -> &FaultyDisk {
        &self.volume.0
    }

    pub(super) fn faults(&self) -> MutexGuard<'_, Faults> {
        self.faults.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the number of directory entries.
    pub(super) fn count(&self) -> usize {
        finish(self.names(Path::new("/"))).expect("the power is on").len()
    }

    pub(super) fn store(&self) -> Option<Vec<u8>> {
        self.volume.get(STORE)
    }

    /// Replaces the store with a new file, or removes it if `content` is `None`.
    pub(super) fn put_store(&self, content: Option<&[u8]>) {
        self.volume.put(STORE, None);
        self.volume.put(STORE, content);
    }

    pub(super) fn rename_copy_over_store(&self) {
        self.put_store(self.store().as_deref());
    }

    /// Writes over the beginning of the store's file.
    pub(super) fn overwrite_store(&self, content: &[u8]) {
        let file = finish(self.open(Path::new(STORE))).expect("the store exists");
        file.content.write(0, content).expect("the disk is sound");
    }

    pub(super) fn lose_power(&self, seed: u64) {
        self.disk().cut_power(Unsynced::Tear, seed);
        self.disk().power_on();
    }

    /// Lets other engines run first.
    async fn step(&self) -> Mount {
        let mut has_yielded = false;
        poll_fn(|_| {
            if std::mem::replace(&mut has_yielded, true) { Poll::Ready(()) } else { Poll::Pending }
        })
        .await;
        self.disk().mount()
    }

    /// Lets other engines run before the file is locked.
    async fn hand_out(&self, file: io::Result<OpenFile>) -> io::Result<OpenFile> {
        self.step().await;
        let OpenFile { content, is_at } = file?;
        let directory = self.clone();
        let is_at = move |path: &Path| {
            let is_denied = directory.faults().is_denied;
            if is_denied { Err(io::ErrorKind::PermissionDenied.into()) } else { is_at(path) }
        };
        Ok(OpenFile { content, is_at: Box::new(is_at) })
    }
}

impl Files for Directory {
    fn cache_bytes(&self) -> usize {
        self.faults().cache_bytes.unwrap_or_else(|| lessor::internal::knobs::CACHE_BYTES.get())
    }

    async fn open(&self, path: &Path) -> io::Result<OpenFile> {
        let mount = self.step().await;
        fail_with(self.faults().open_error)?;
        self.hand_out(mount.open(path).await).await
    }

    async fn create(&self, path: &Path) -> io::Result<OpenFile> {
        self.hand_out(self.step().await.create(path).await).await
    }

    async fn exists(&self, path: &Path) -> bool {
        self.step().await.exists(path).await
    }

    async fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mount = self.step().await;
        fail_with(self.faults().link_error)?;
        mount.link(from, to).await
    }

    async fn rename_unless_taken(&self, from: &Path, to: &Path) -> io::Result<bool> {
        self.step().await.rename_unless_taken(from, to).await
    }

    async fn remove(&self, path: &Path) -> io::Result<()> {
        self.step().await.remove(path).await
    }

    async fn names(&self, directory: &Path) -> io::Result<Vec<OsString>> {
        require_root(directory)?;
        self.step().await.names(directory).await
    }

    async fn sync(&self, directory: &Path) -> io::Result<()> {
        require_root(directory)?;
        self.step().await.sync(directory).await
    }
}

fn fail_with(error: Option<io::ErrorKind>) -> io::Result<()> {
    error.map_or(Ok(()), |error| Err(error.into()))
}

/// Only the root directory exists.
fn require_root(directory: &Path) -> io::Result<()> {
    fail_with((directory != Path::new("/")).then_some(io::ErrorKind::NotFound))
}
