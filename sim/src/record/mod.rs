//! The records of a run: report, trace, events, timeline and coverage.

pub(crate) mod basis;
pub(crate) mod breakpoint;
pub(crate) mod coverage;
pub(crate) mod events;
pub(crate) mod evidence;
pub(crate) mod fulfilment;
pub(crate) mod idle_faults;
#[cfg(feature = "cli")]
pub(crate) mod lanes;
pub(crate) mod own_use;
pub(crate) mod picture;
pub(crate) mod reach;
pub(crate) mod recorder;
pub mod report;
pub(crate) mod retries;
pub(crate) mod source_path;
pub(crate) mod tag;
pub mod trace;
