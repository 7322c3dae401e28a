//! The disk of a system whose calls cannot be seen. It loses nothing.

use std::io;
use std::path::Path;
use std::sync::Arc;

use super::{Loss, Shared};

pub(super) struct Disk;

pub(super) struct Image {
    pub(super) losses: Vec<Loss>,
}

impl Disk {
    pub(super) fn is_supported() -> bool {
        false
    }

    pub(super) fn new(_: &Path) -> io::Result<Self> {
        Ok(Self)
    }

    pub(super) fn watch(&mut self, _: &Arc<Shared>) {}

    pub(super) fn survivors(&mut self, _: u64) -> Image {
        Image { losses: Vec::new() }
    }

    pub(super) fn rebuild(&mut self, image: Image) -> io::Result<Vec<Loss>> {
        Ok(image.losses)
    }

    pub(super) fn was_written(&mut self) -> bool {
        true
    }

    pub(super) fn was_synced(&self) -> bool {
        true
    }
}
