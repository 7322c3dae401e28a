//! The transport on an in-memory network, in tokio's paused time.

mod flood;
mod growth;
pub(crate) mod network;
mod reconnect;
