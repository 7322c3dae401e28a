//! The transport on an in-memory network, in tokio's paused time.

mod flood;
pub(crate) mod network;
mod reconnect;
