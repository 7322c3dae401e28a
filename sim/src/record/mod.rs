//! What is written down of a run.

pub mod coverage;
pub mod events;
pub mod lanes;
pub mod picture;
pub mod reach;
pub mod recorder;
pub mod report;
pub(crate) mod source_path;
pub mod trace;
