//! A node on tokio.

mod runtimes;
