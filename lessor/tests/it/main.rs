//! Integration tests through the crate's public API.

mod core;
mod docs;
mod driver;
mod epoch;
mod member;
mod properties;
mod recovered;
mod standalone;
mod store;

/// This test's name sorts first, so that it starts first and watches all other tests.
#[test]
#[cfg(target_os = "linux")]
fn a_test_that_hangs_is_ended() {
    test_support::hang::watch_all("a_test_that_hangs_is_ended");
}
