//! Crash images: copies of a disk as a power cut could leave it.

use super::handle::FaultyDisk;
use super::state::DiskState;
use crate::scenario::Unsynced;

/// The images that are taken at future fsyncs.
#[derive(Default)]
pub(super) struct Images {
    left: u8,
    seed: u64,
    taken: Vec<FaultyDisk>,
}

impl FaultyDisk {
    /// Returns a new disk with what a power cut could leave of this one, or `None` if the cut leaves no store.
    pub(crate) fn crash_image(&self, seed: u64) -> Option<Self> {
        self.state().crash_image(seed)
    }

    /// Takes an image just before each of the next `count` fsyncs, when most writes are unsynced.
    pub(crate) fn image_fsyncs(&self, count: u8, seed: u64) {
        let images = &mut self.state().images;
        images.left = count;
        images.seed = seed;
    }

    pub(crate) fn has_images(&self) -> bool {
        !self.state().images.taken.is_empty()
    }

    pub(crate) fn take_images(&self) -> Vec<Self> {
        std::mem::take(&mut self.state().images.taken)
    }
}

impl DiskState {
    pub(super) fn image_before_fsync(&mut self) {
        let Some(left) = self.images.left.checked_sub(1) else { return };
        let image = self.crash_image(self.images.seed.wrapping_add(left.into()));
        self.images.left = left;
        self.images.taken.extend(image);
    }

    /// Drops the images taken so far. They belong to another history once the disk's content is replaced.
    pub(super) fn drop_images(&mut self) {
        self.images.taken.clear();
    }

    pub(super) fn copy_files_to(&self, other: &FaultyDisk) {
        let mut other = other.state();
        other.files.clone_from(&self.files);
        other.directory = self.directory.clone();
    }

    fn crash_image(&self, seed: u64) -> Option<FaultyDisk> {
        let image = FaultyDisk::new();
        self.copy_files_to(&image);
        image.cut_power(Unsynced::Tear, seed);
        image.power_on();
        let is_creating = image.state().directory.is_creating();
        (!is_creating && !image.state().store().cache.is_empty()).then_some(image)
    }
}
