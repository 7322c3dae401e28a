//! The tests of `lessor-test`, in one program.

#[cfg(all(target_os = "linux", target_env = "gnu"))]
mod backends;
#[cfg(all(target_os = "linux", target_env = "gnu"))]
mod directory;
mod ecosystem;
mod hosts;
mod standby;
