//! The tests of the simulator through its library and its command line.

mod application;
#[cfg(madsim)]
mod audit;
mod bank;
#[cfg(madsim)]
mod command_line;
#[cfg(madsim)]
mod compatibility;
#[cfg(madsim)]
mod custom_coverage;
#[cfg(madsim)]
mod custom_fault;
#[cfg(madsim)]
mod events;
#[cfg(madsim)]
mod first_hour;
mod guard;
#[cfg(madsim)]
mod guided;
#[cfg(madsim)]
mod installed;
mod laws;
#[cfg(madsim)]
mod own_checker;
#[cfg(madsim)]
mod own_host;
#[cfg(madsim)]
mod own_log;
#[cfg(madsim)]
mod own_store;
#[cfg(madsim)]
mod picture;
#[cfg(madsim)]
mod recipes;
#[cfg(madsim)]
mod recording;
mod rooms;
#[cfg(madsim)]
mod scenarios;
#[cfg(madsim)]
mod shrink;
#[cfg(madsim)]
mod why;
