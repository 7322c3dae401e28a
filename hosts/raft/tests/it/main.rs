//! Groups of members over TCP on loopback, in one process and in many.

mod forwarding;
mod group;
mod members;
mod processes;
mod released;
mod spawnable;
mod strangers;
mod suite;
mod timing;
#[cfg(feature = "tls")]
mod tls;
mod values;
