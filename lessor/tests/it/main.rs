//! Integration tests through the crate's public API.

mod aborted;
mod allocations;
mod backend_suite;
mod chunking;
mod concurrency;
mod conformance;
mod contract;
mod crash_bugs;
mod crash_driver;
mod crash_machine;
mod creation;
mod deferral;
mod disk;
mod docs;
mod driver;
mod failed_deletion;
mod flight_recorder;
mod group;
mod group_suite;
mod hang;
mod history;
mod host_commands;
mod ids;
mod kill;
mod laws;
mod ledger;
mod log_suite;
mod member;
mod member_bugs;
mod member_machine;
mod metrics;
mod random;
mod redb_backend;
mod refusals;
mod released;
mod runtimes;
mod seed;
mod spawnable;
mod values;
mod watch;

/// Its name sorts first, so that it starts first and watches all other tests.
#[test]
#[cfg(target_os = "linux")]
fn a_test_that_hangs_is_ended() {
    hang::watch_all("a_test_that_hangs_is_ended");
}
