//! What the tests of several crates share. A module with large dependencies is behind a feature of its name.

#[cfg(feature = "certificates")]
pub mod certificates;
pub mod directory;
#[cfg(feature = "disk")]
pub mod disk;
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
#[cfg(feature = "timing")]
pub mod timing;

// The simulator builds only with `--cfg madsim`, so the other crates' tests share these files instead of depending on it.
#[path = "../../../sim/src/model/harness.rs"]
#[allow(dead_code, reason = "the simulator uses the rest")]
mod harness;
#[path = "../../../sim/src/model/shell.rs"]
#[allow(dead_code, reason = "the simulator uses the rest")]
mod shell;
