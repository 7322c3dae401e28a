//! Integration tests of the simulator's library and command line.

mod application;
#[cfg(madsim)]
mod audit;
#[cfg(madsim)]
mod cli;
#[cfg(madsim)]
mod cli_usability;
#[cfg(madsim)]
mod compatibility;
#[cfg(madsim)]
mod custom_host;
#[cfg(madsim)]
mod custom_log;
#[cfg(madsim)]
mod custom_store;
#[cfg(all(madsim, target_os = "linux"))]
mod custom_tokio;
#[cfg(madsim)]
mod events;
#[cfg(madsim)]
mod evidence;
mod failure_text;
#[cfg(madsim)]
mod file_campaign;
mod guard;
#[cfg(madsim)]
mod history;
#[cfg(madsim)]
mod installed;
mod layering;
#[cfg(madsim)]
mod own_parts;
#[cfg(madsim)]
mod questions;
#[cfg(madsim)]
mod roles;
#[cfg(madsim)]
mod scenarios;
#[cfg(madsim)]
mod shrink;
#[cfg(madsim)]
mod timeline;
