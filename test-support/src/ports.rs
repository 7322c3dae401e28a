//! Addresses for the members and servers that a test starts.

use std::net::TcpListener;
use std::sync::atomic::{AtomicU32, Ordering};

/// A loopback address that this process has not returned before. Its port is below the ephemeral range, so that no
/// outgoing connection takes it while its server is down.
#[expect(clippy::disallowed_methods, reason = "keeps concurrent test runs apart")]
pub fn free_address() -> String {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    // Each core runs a test, and their clusters together exceed the usual soft limits.
    crate::machine::raise_open_files();
    let first = std::process::id() % 40 * 500;
    let next_port = || 10_000 + (first + NEXT.fetch_add(1, Ordering::Relaxed)) % 20_000;
    let mut addresses = std::iter::repeat_with(|| format!("127.0.0.1:{}", next_port()));
    addresses.find(|address| TcpListener::bind(address).is_ok()).expect("the iterator is endless")
}
