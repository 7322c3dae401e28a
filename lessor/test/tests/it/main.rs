//! The tests of `lessor-test`, in one program.

#[cfg(all(target_os = "linux", target_env = "gnu"))]
mod backends;
mod current;
#[cfg(all(target_os = "linux", target_env = "gnu"))]
mod directory;
#[cfg(all(target_os = "linux", target_env = "gnu"))]
mod directory_fuzzer;
mod ecosystem;
mod hosts;
mod lazy;
mod own_model;
mod reports;
