//! The checks behind the fuzz targets.
//!
//! libFuzzer detects only crashes, so each check is an assertion. A [`Canary`] shows that a check can fail.

mod canary;
pub mod records;
pub mod scenario;
pub mod stores;

pub use self::canary::Canary;
