//! What the tests of several crates share. A module with large dependencies is behind a feature of its name.

#[cfg(feature = "certificates")]
pub mod certificates;
pub mod directory;
#[cfg(feature = "disk")]
pub mod disk;
#[cfg(feature = "etcd")]
pub mod etcd;
#[cfg(feature = "fuzz")]
pub mod fuzz;
#[cfg(target_os = "linux")]
pub mod hang;
pub mod imports;
pub mod machine;
pub mod ports;
pub mod printed;
#[cfg(feature = "properties")]
pub mod properties;
pub mod seeds;
#[cfg(feature = "standby")]
pub mod standby;
#[cfg(feature = "timing")]
pub mod timing;
