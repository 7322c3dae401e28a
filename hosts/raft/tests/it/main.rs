//! Clusters over TCP on loopback, in one process and in several.

mod authentication;
mod epoch_store;
mod forwarding;
mod group;
mod log_contract;
mod membership;
mod own_transport;
#[cfg(all(target_os = "linux", target_env = "gnu"))]
mod power_cuts;
mod processes;
mod released;
mod remote;
mod spawnable;
#[cfg(feature = "tls")]
mod tls;
mod values;
