//! A file system with a page cache, after ext4: a failed fsync marks its pages clean, so they are read back but never
//! written, and changes of names become durable in their order.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

use crate::world::World;

pub(crate) const PAGE: usize = 4_096;
pub(crate) const SECTOR: usize = 512;

type Names = BTreeMap<PathBuf, usize>;

#[derive(Clone, Default)]
pub(crate) struct Disk {
    pub(crate) inodes: Vec<Inode>,
    pub(crate) names: Names,
    /// The earlier states of `names` that a power cut may bring back.
    unsynced: Vec<Names>,
}

#[derive(Clone, Default)]
pub(crate) struct Inode {
    pub(crate) cache: Vec<u8>,
    durable: Vec<u8>,
    dirty_pages: BTreeSet<usize>,
}

impl Disk {
    pub(crate) fn find(&self, path: &Path) -> io::Result<usize> {
        self.names.get(path).copied().ok_or(io::ErrorKind::NotFound.into())
    }

    pub(crate) fn find_or_create(&mut self, path: &Path) -> usize {
        self.find(path).unwrap_or_else(|_| {
            let inode = self.inodes.len();
            self.inodes.push(Inode::default());
            self.change_names().insert(path.to_owned(), inode);
            inode
        })
    }

    pub(crate) fn change_names(&mut self) -> &mut Names {
        self.unsynced.push(self.names.clone());
        &mut self.names
    }

    pub(crate) fn sync_names(&mut self) {
        self.unsynced.clear();
    }

    pub(crate) fn cut_power(&mut self, world: &World) {
        self.change_names();
        self.names = world.pick(&std::mem::take(&mut self.unsynced));
        for inode in &mut self.inodes {
            let len = world.pick(&[inode.durable.len(), inode.cache.len()]);
            inode.write_back_some(world, len);
            inode.cache.clone_from(&inode.durable);
        }
    }

    pub(crate) fn get(&self, path: &str) -> Option<Vec<u8>> {
        Some(self.inodes[self.find(path.as_ref()).ok()?].cache.clone())
    }

    /// Overwrites a file in place, or unlinks it, durably.
    pub(crate) fn put(&mut self, path: &str, content: Option<Vec<u8>>) {
        if let Some(cache) = content {
            let inode = self.find_or_create(path.as_ref());
            self.inodes[inode] = Inode { durable: cache.clone(), cache, ..Inode::default() };
        } else {
            self.names.remove(Path::new(path));
        }
        self.sync_names();
    }
}

impl Inode {
    pub(crate) fn set_len(&mut self, len: usize) {
        // Its blocks are freed, and come back as zeros.
        self.dirty_pages.extend(len / PAGE..self.cache.len().div_ceil(PAGE));
        resize(&mut self.cache, len);
    }

    pub(crate) fn write(&mut self, offset: usize, data: &[u8]) {
        let (end, len) = (offset + data.len(), self.cache.len());
        resize(&mut self.cache, len.max(end));
        self.cache[offset..end].copy_from_slice(data);
        self.dirty_pages.extend(offset / PAGE..end.div_ceil(PAGE));
    }

    pub(crate) fn fsync(&mut self) {
        self.write_back(self.cache.len(), PAGE, || true);
    }

    pub(crate) fn fail_fsync(&mut self, world: &World) {
        self.write_back_some(world, self.cache.len());
    }

    fn write_back_some(&mut self, world: &World, len: usize) {
        let quarters = world.below(5);
        self.write_back(len, SECTOR, || world.below(4) < quarters);
    }

    fn write_back(&mut self, len: usize, unit: usize, is_written: impl Fn() -> bool) {
        resize(&mut self.durable, len);
        let len = len.min(self.cache.len());
        for page in std::mem::take(&mut self.dirty_pages) {
            for start in
                (page * PAGE..len.min((page + 1) * PAGE)).step_by(unit).filter(|_| is_written())
            {
                let range = start..len.min(start + unit);
                self.durable[range.clone()].copy_from_slice(&self.cache[range]);
            }
        }
    }
}

/// Without optimisation, `Vec::resize` fills byte by byte.
fn resize(bytes: &mut Vec<u8>, len: usize) {
    bytes.truncate(len);
    bytes.append(&mut vec![0; len - bytes.len()]);
}

#[tokio::test]
async fn failed_fsync_leaves_bytes_in_the_cache() {
    let is_lost = |seed| {
        let (world, mut disk) = (World::new(seed), Disk::default());
        disk.put("/file", Some(b"old".into()));
        disk.inodes[0].write(0, b"new");
        disk.inodes[0].fail_fsync(&world);
        disk.inodes[0].fsync();
        assert_eq!(disk.get("/file").unwrap(), b"new");
        disk.cut_power(&world);
        disk.get("/file").unwrap() == b"old"
    };
    assert!((0..10).any(is_lost));
}
