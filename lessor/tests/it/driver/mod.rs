//! The driver on tokio, its handle and its logs.

mod aborted;
mod blocking;
mod bridge_fuzzer;
mod commit_faults;
mod concurrency;
mod contract;
mod deferral;
mod flight_recorder;
mod fuzzer;
mod group_suite;
mod ids;
mod lock_check;
mod log_suite;
mod metrics;
mod recovery;
mod refusals;
mod requests;
mod runtimes;
mod slow_disk;
mod spawnable;
mod start_fuzzer;
mod watch;
