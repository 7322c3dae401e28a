//! Integration tests of the simulator's library and command line.

mod application;
mod audit;
#[cfg(target_os = "linux")]
mod busy;
mod cli;
mod cli_usability;
mod compatibility;
mod custom_host;
mod custom_log;
mod custom_store;
#[cfg(target_os = "linux")]
mod custom_tokio;
mod events;
mod evidence;
mod explanations;
mod failure_text;
mod file_campaign;
mod files;
mod history;
mod installed;
mod layering;
#[cfg(target_os = "linux")]
mod own_files;
mod own_parts;
mod plain_output;
mod questions;
mod roles;
mod scenarios;
mod shrink;
#[cfg(target_os = "linux")]
mod test_host;
mod timeline;
mod timeline_truth;
