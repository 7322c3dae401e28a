//! The disk of a system whose calls cannot be seen. It loses nothing.

use std::io;
use std::path::Path;
use std::sync::Arc;

use super::{Loss, Shared};

pub(super) struct Disk;

impl Disk {
    pub(super) fn is_supported() -> bool {
        false
    }

    pub(super) fn new(_: &Path) -> io::Result<Self> {
        Ok(Self)
    }

    pub(super) fn watch(&mut self, _: &Arc<Shared>) {}

    pub(super) fn freeze(&mut self) {}

    pub(super) fn cut(&mut self, _: u64) -> Vec<Loss> {
        Vec::new()
    }

    pub(super) fn rebuild(&mut self, _: bool) -> io::Result<()> {
        Ok(())
    }

    pub(super) fn without_random_names(&self, text: String) -> String {
        text
    }

    pub(super) fn was_written(&mut self) -> bool {
        true
    }

    pub(super) fn was_synced(&self) -> bool {
        true
    }
}

pub(super) fn remove_tree(path: &Path) -> io::Result<()> {
    std::fs::remove_dir_all(path)
}
