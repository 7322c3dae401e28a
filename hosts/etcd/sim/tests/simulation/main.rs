//! `lessor-server` under the simulator. One program holds all of these tests, so the server is compiled into it once.

#[cfg(target_os = "linux")]
mod probes;
mod recovery;
mod server;
mod service;
