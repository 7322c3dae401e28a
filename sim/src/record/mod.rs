//! The records of a run: report, trace, events, timeline and coverage.

pub(crate) mod basis;
pub(crate) mod breakpoint;
#[cfg_attr(not(feature = "document-internals"), doc(hidden))]
pub mod coverage;
#[cfg_attr(not(feature = "document-internals"), doc(hidden))]
pub mod events;
pub(crate) mod evidence;
pub(crate) mod fulfilment;
pub(crate) mod idle_faults;
#[cfg(not(lessor_sim_no_cli))]
#[cfg_attr(not(feature = "document-internals"), doc(hidden))]
pub mod lanes;
#[cfg_attr(not(feature = "document-internals"), doc(hidden))]
pub mod picture;
#[cfg_attr(not(feature = "document-internals"), doc(hidden))]
pub mod reach;
#[cfg_attr(not(feature = "document-internals"), doc(hidden))]
pub mod recorder;
pub mod report;
pub(crate) mod retries;
pub(crate) mod source_path;
pub(crate) mod tag;
pub mod trace;
