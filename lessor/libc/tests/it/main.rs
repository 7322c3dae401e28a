//! The tests of `lessor_test::Directory` that make raw calls, which only this package may.
#![cfg(all(target_os = "linux", target_env = "gnu"))]

mod calls;
mod fuzzer;
mod losses;
mod process;
