//! The overrides of libc for `lessor-test` and `lessor-sim`, on Linux; not a stable API.
//!
//! The crate defines functions of libc, so the linker binds every call in the program to them, as it does for madsim's
//! clock. Those that write, name or sync a file forward to libc, unless the file is in a directory with a [`Watcher`].
//!
//! The feature `process` keeps a simulated process away from the real machine. Its overrides forward to libc unless
//! their thread has entered a `Process`. Inside one:
//!
//! | Function | Effect |
//! |---|---|
//! | `socket` | A TCP socket is one end of a Unix socket pair, so epoll needs no override. Others fail. |
//! | `connect`, `listen` | Queue a `Call`, with the other end. |
//! | `bind`, `accept4`, `getsockname`, `getpeername`, `getsockopt`, `setsockopt` | Use the simulated addresses, errors and `Timeouts`. |
//! | `recv`, `readv`, `send`, `writev` | Return the error that has ended a connection. |
//! | `poll` | Fails instead of waiting for a socket. |
//! | `close`, `fcntl` | Count a socket's descriptors, and shut it down with the last. |
//! | `getaddrinfo` | Knows only the simulated hosts. |
//! | `uname`, `getpid` | Return the simulated host name and process ID. |
//! | `syscall(SYS_getrandom)` | Calls `getrandom`, which madsim seeds. Outside a process, after `enter_run`, it draws from the run's seed. |
//! | `pthread_atfork` | Ignores the handler of rand 0.8. |
//! | `sigaction` | Installs nothing, and keeps the handler of SIGTERM for `raise_sigterm`. |
//! | `pthread_create` | Fails unless the thread is admitted. |
//! | `exit` | Reports the call, and fails the test program; also outside a process, after `enter_run`. |
//!
//! An allocator may call these functions, so outside a process none of them allocates.
//!
//! The kernel delivers to a socket pair within the `write`, and only one thread of a simulation runs at a time. So
//! readiness is deterministic. All `unsafe` code of the published crates is in this crate.
#![cfg(target_os = "linux")]
#![allow(
    unknown_lints,
    invalid_runtime_symbol_definitions,
    reason = "from Rust 1.99 on, this lint denies an `open` that is not variadic"
)]

#[cfg(feature = "process")]
mod descriptors;
mod files;
mod interpose;
mod locks;
#[cfg(feature = "process")]
mod options;
#[cfg(feature = "process")]
mod overrides;
#[cfg(feature = "process")]
mod process;
#[cfg(feature = "process")]
mod socket;
#[cfg(feature = "process")]
mod sys;
mod watch;
#[cfg(feature = "process")]
mod wire;

#[cfg(feature = "process")]
pub use self::descriptors::{Reservation, is_out_of_descriptors, reserve_descriptors};
pub use self::interpose::{Errno, HAS_OVERRIDES};
#[cfg(feature = "process")]
pub use self::options::{KeepAlive, Timeouts};
#[cfg(feature = "process")]
pub use self::overrides::raise_sigterm;
#[cfg(feature = "process")]
pub use self::process::{
    Call, Entered, Process, Settings, enter_run, enter_simulation, take_refused_thread,
};
#[cfg(feature = "process")]
pub use self::socket::{Attempt, Backlog};
#[cfg(feature = "process")]
pub use self::sys::{can_fix_addresses, fix_addresses, is_ignored};
pub use self::watch::{FileCall, Run, Watch, Watcher, unwatched, watch};
#[cfg(feature = "process")]
pub use self::wire::{Options, Wire};
