//! A simulated disk with power cuts and media faults. The real redb runs on it, through
//! [`redb::StorageBackend`].
//!
//! Fsynced data survives every power cut. What survives of the rest depends only on the cut's mode
//! and seed. The disk has no clock and no threads; the simulator adds latency.

mod content;
mod directory;
mod event;
mod handle;
mod image;
mod media;
mod mount;
mod power;
mod state;
pub(crate) mod volume;

pub use self::event::{Noted, OnPlatter};
pub use self::handle::FaultyDisk;
pub use self::media::DiskFailures;
pub use self::mount::Mount;
pub(crate) use self::mount::finish;
pub(crate) use self::power::directory_seed;
pub use self::power::{Fuse, FuseAt, PowerCut};
pub use self::state::Counters;
pub(crate) use self::volume::{DiskFiles, Volume};

#[cfg(test)]
mod tests {
    mod media;
    mod power;
    mod recovery;
}
