//! One directory of test disks, with hard links, locks, and names that a power loss can undo.

use std::ffi::{OsStr, OsString};
use std::io::{self, ErrorKind};
use std::ops::Bound;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::task::Poll;

use lessor::backend::{Files, OpenFile};
use redb::StorageBackend;
use test_support::directory::Entries;
use test_support::disk::{Disk, Power};

/// The name of the store's file.
pub(super) const STORE: &str = "leases";

#[derive(Clone, Default)]
pub(super) struct Directory(Arc<Mutex<State>>);

#[derive(Default)]
pub(super) struct State {
    pub(super) entries: Entries<Inode>,
    pub(super) power: Power,
    /// A call that fails, by its name.
    pub(super) failing: Option<(&'static str, ErrorKind)>,
    /// How many of the next new names another process has taken.
    pub(super) collisions: usize,
    /// Whether this is the working directory, or else its child `data`.
    pub(super) is_current: bool,
}

#[derive(Clone, Default, Debug)]
pub(super) struct Inode {
    pub(super) disk: Disk,
    lock_owner: Arc<Mutex<Weak<()>>>,
}

/// An open file. Dropping it releases its lock.
#[derive(Debug)]
pub(super) struct Descriptor(Inode, Arc<()>);

impl Directory {
    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap()
    }

    pub(super) fn find(&self, path: impl AsRef<Path>) -> io::Result<Inode> {
        self.state().entries.get(name_of(path.as_ref()))
    }

    /// Adds a file, whose name is not durable yet.
    pub(super) fn add(&self, name: impl AsRef<Path>, bytes: Vec<u8>) -> Inode {
        let mut state = self.state();
        let inode = Inode { disk: Disk::new(bytes, &state.power), ..Inode::default() };
        state.entries.insert(name, inode.clone());
        inode
    }

    pub(super) fn unlink(&self, path: impl AsRef<Path>) {
        self.state().entries.remove(name_of(path.as_ref()));
    }

    /// What a power loss leaves. It undoes every change to the names since the last fsync.
    pub(super) fn after_power_loss(&self, survives: &mut dyn FnMut() -> bool) -> Self {
        let after = Self::default();
        for (name, inode) in self.state().entries.surviving(&mut || false) {
            after.add(name, inode.disk.surviving_bytes(survives));
        }
        after.state().entries.sync();
        after
    }

    fn fail(&self, call: &str) -> io::Result<()> {
        self.state().failing.filter(|it| it.0 == call).map_or(Ok(()), |it| Err(it.1.into()))
    }

    async fn begin(&self, call: &str) -> io::Result<()> {
        switch().await;
        self.state().power.operate()?;
        self.fail(call)
    }

    async fn opened(&self, inode: Inode) -> OpenFile {
        // Another process may run before this one locks the file.
        switch().await;
        let this = self.clone();
        let content = Box::new(inode.open());
        let is_at = move |path: &Path| {
            this.fail("stat")?;
            Ok(this.find(path)?.disk.is(&inode.disk))
        };
        OpenFile { content, is_at: Box::new(is_at) }
    }

    fn link_unless_taken(&self, from: &Path, to: &Path) -> io::Result<bool> {
        let inode = self.find(from)?;
        let is_free = self.find(to).is_err();
        if is_free {
            self.state().entries.insert(name_of(to), inode);
        }
        Ok(is_free)
    }
}

impl Files for Directory {
    async fn open(&self, path: &Path) -> io::Result<OpenFile> {
        self.begin("open").await?;
        Ok(self.opened(self.find(path)?).await)
    }

    async fn create(&self, path: &Path) -> io::Result<OpenFile> {
        self.begin("create").await?;
        if self.state().collisions > 0 {
            self.state().collisions -= 1;
            return Err(ErrorKind::AlreadyExists.into());
        }
        assert!(self.find(path).is_err(), "expected a new temporary name, but got {path:?} again");
        Ok(self.opened(self.add(name_of(path), Vec::new())).await)
    }

    async fn exists(&self, path: &Path) -> bool {
        switch().await;
        self.find(path).is_ok()
    }

    async fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.begin("link").await?;
        self.link_unless_taken(from, to)?.then_some(()).ok_or(ErrorKind::AlreadyExists.into())
    }

    async fn rename_unless_taken(&self, from: &Path, to: &Path) -> io::Result<bool> {
        self.begin("rename").await?;
        let is_renamed = self.link_unless_taken(from, to)?;
        if is_renamed {
            self.unlink(from);
        }
        Ok(is_renamed)
    }

    async fn remove(&self, path: &Path) -> io::Result<()> {
        self.begin("remove").await?;
        self.find(path).map(|_| self.unlink(path))
    }

    async fn names(&self, _: &Path) -> io::Result<Vec<OsString>> {
        self.begin("names").await?;
        Ok(self.state().entries.names().map(OsString::from).collect())
    }

    async fn sync(&self, directory: &Path) -> io::Result<()> {
        self.begin("sync").await?;
        if directory == Path::new(if self.state().is_current { "." } else { "data" }) {
            self.state().entries.sync();
        }
        Ok(())
    }
}

fn name_of(path: &Path) -> &OsStr {
    path.file_name().unwrap_or_default()
}

/// Returns to the loop that polls the processes, which needs no waker.
async fn switch() {
    let mut has_switched = false;
    let poll = |_: &mut std::task::Context<'_>| {
        if std::mem::replace(&mut has_switched, true) { Poll::Ready(()) } else { Poll::Pending }
    };
    std::future::poll_fn(poll).await;
}

impl Inode {
    pub(super) fn open(&self) -> Descriptor {
        Descriptor(self.clone(), Arc::default())
    }
}

impl StorageBackend for Descriptor {
    fn len(&self) -> io::Result<u64> {
        self.0.disk.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.0.disk.read(offset, out)
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.0.disk.set_len(len)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.0.disk.sync_data()
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.0.disk.write(offset, data)
    }

    fn try_lock_range(&self, _: Bound<u64>, _: Bound<u64>) -> Result<bool, redb::BackendError> {
        let mut owner = self.0.lock_owner.lock().unwrap();
        if owner.strong_count() == 0 {
            *owner = Arc::downgrade(&self.1);
        }
        Ok(owner.ptr_eq(&Arc::downgrade(&self.1)))
    }

    fn unlock_range(&self, _: Bound<u64>, _: Bound<u64>) -> Result<(), redb::BackendError> {
        let mut owner = self.0.lock_owner.lock().unwrap();
        if owner.ptr_eq(&Arc::downgrade(&self.1)) {
            *owner = Weak::new();
        }
        Ok(())
    }
}
