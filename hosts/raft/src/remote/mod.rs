//! Clients in processes that are not members. They have a port, credentials and a protocol of their own.

mod caller;
pub(crate) mod client;
mod connection;
mod link;
pub(crate) mod listener;
pub(crate) mod protocol;
mod resync;
mod router;
pub(crate) mod server;
#[cfg(test)]
mod tests;
