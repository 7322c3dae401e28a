//! The records of a run: report, trace, events, timeline and coverage.

#[doc(hidden)]
pub mod coverage;
#[doc(hidden)]
pub mod events;
#[cfg(feature = "cli")]
#[doc(hidden)]
pub mod lanes;
#[doc(hidden)]
pub mod picture;
#[doc(hidden)]
pub mod reach;
#[doc(hidden)]
pub mod recorder;
pub mod report;
pub(crate) mod source_path;
pub mod trace;
