//! A node on tokio.

mod runtimes;
mod spawnable;
