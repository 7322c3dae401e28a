//! The tests of the crate through its public interface.

mod aborted;
mod allocations;
mod concurrency;
mod conformance;
mod crash_driver;
mod crash_machine;
mod crash_planted;
mod creation;
mod disk;
mod docs;
mod driver;
mod flight_recorder;
mod group;
mod hang;
mod history;
mod host_commands;
mod ids;
mod kill;
mod laws;
mod ledger;
mod log_suite;
mod member;
mod member_machine;
mod member_planted;
mod metrics;
mod pieces;
mod random;
mod redb_backend;
mod released;
mod runtimes;
mod seed;
mod spawnable;
mod undeleted;
mod values;
mod watch;

/// By its name the first one, so that it watches all others.
#[test]
#[cfg(target_os = "linux")]
fn a_test_that_hangs_is_ended() {
    hang::watch_all("a_test_that_hangs_is_ended");
}
