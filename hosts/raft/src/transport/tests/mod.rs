//! The transport on an in-memory network, in tokio's paused time.

#[cfg(feature = "tls")]
mod caller_fuzzer;
mod flood;
mod growth;
pub(crate) mod network;
mod reconnect;
