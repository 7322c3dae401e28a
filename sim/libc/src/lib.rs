//! Keeps a simulated process away from the real machine. Only for `lessor-sim`, on Linux; not a stable API.
//!
//! The crate defines functions of libc, so the linker binds every call in the program to them, as it does for madsim's
//! clock. Each forwards to libc unless its thread has [entered](Process::enter) a [`Process`]. Inside one:
//!
//! | Function | Effect |
//! |---|---|
//! | `socket` | A TCP socket is one end of a Unix socket pair, so reads, writes and epoll need no override. Others fail. |
//! | `connect`, `listen` | Queue a [`Call`], with the other end. |
//! | `bind`, `accept4`, `getsockname`, `getpeername`, `getsockopt`, `setsockopt` | Use the simulated addresses and errors. |
//! | `close`, `fcntl` | Count a socket's descriptors, and shut it down with the last. |
//! | `getaddrinfo` | Knows only the simulated hosts. |
//! | `syscall(SYS_getrandom)` | Calls `getrandom`, which madsim seeds; also between the turns of a [simulation](enter_simulation). |
//! | `sigaction` | Installs nothing, and keeps the handler of SIGTERM for [`raise_sigterm`]. |
//! | `pthread_create` | Fails unless the thread is [admitted](Process::admit_thread). |
//! | `exit` | Reports the call, and fails the test program. |
//!
//! The kernel delivers to a socket pair within the `write`, and only one thread of a simulation runs at a time. So
//! readiness is deterministic. All `unsafe` code of the workspace is in `overrides.rs` and `sys.rs`.
#![cfg(target_os = "linux")]

mod overrides;
mod process;
mod socket;
mod sys;
mod wire;

pub use self::overrides::raise_sigterm;
pub use self::process::{Call, Entered, Process, Settings, enter_simulation};
pub use self::socket::{Attempt, Backlog};
pub use self::sys::fix_addresses;
pub use self::wire::Wire;
