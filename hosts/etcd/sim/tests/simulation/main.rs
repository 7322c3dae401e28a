//! `lessor-server` under the simulator. One program holds all of these tests, so the server is compiled into it once.

mod recovery;
mod server;
mod service;
