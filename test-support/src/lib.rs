//! What the tests of several crates share. A module that has dependencies is behind a feature of its name.

#[cfg(feature = "certificates")]
pub mod certificates;
#[cfg(feature = "disk")]
pub mod disk;
#[cfg(feature = "fuzz")]
pub mod fuzz;
#[cfg(target_os = "linux")]
pub mod hang;
pub mod imports;
#[cfg(feature = "laws")]
pub mod laws;
pub mod ports;
#[cfg(feature = "timing")]
pub mod timing;
