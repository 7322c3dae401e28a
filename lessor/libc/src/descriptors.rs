//! Shares the test program's file descriptors among the runs of its simulations.

use std::sync::{Condvar, Mutex, PoisonError};

use crate::process::lock;
use crate::sys;

static RESERVED: Mutex<u64> = Mutex::new(0);
static RELEASED: Condvar = Condvar::new();

/// A run's share of the file descriptors. Dropping it releases them.
pub struct Reservation(u64);

/// Waits until `count` descriptors are free, or no other run has reserved any. Raises the soft limit if that helps.
#[must_use]
pub fn reserve_descriptors(count: u64) -> Reservation {
    let must_wait = |reserved: &mut u64| {
        // A quarter of the limit is left to the rest of the program.
        let needed = (*reserved + count) / 3 * 4;
        !sys::allow_open_files(needed) && *reserved > 0
    };
    let reserved = RELEASED.wait_while(lock(&RESERVED), must_wait);
    *reserved.unwrap_or_else(PoisonError::into_inner) += count;
    Reservation(count)
}

/// Whether a call has failed for lack of descriptors.
#[must_use]
pub fn is_out_of_descriptors(error: &std::io::Error) -> bool {
    matches!(error.raw_os_error(), Some(libc::EMFILE | libc::ENFILE))
}

impl Drop for Reservation {
    fn drop(&mut self) {
        *lock(&RESERVED) -= self.0;
        RELEASED.notify_all();
    }
}
