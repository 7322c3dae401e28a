//! Sources of randomness that must not change a run.

use std::sync::{Arc, Mutex};

use lessor::driver::Driver;

use crate::host::{Host, HostError, Seat, Testbed};
use crate::scenario::{PartName, Script};

/// A host that draws from rand 0.8, whose generator reseeds itself from the system after 64 KiB.
#[derive(Clone)]
struct Drawing {
    draws: usize,
    numbers: Arc<Mutex<Vec<u64>>>,
}

impl Host for Drawing {
    #[expect(clippy::disallowed_methods, reason = "a user's host may do this")]
    async fn run(&self, mut seat: Seat) -> Result<(), HostError> {
        self.numbers.lock().unwrap().extend((0..self.draws).map(|_| rand::random::<u64>()));
        let backend = seat.open_backend().await?;
        let (handle, driver) =
            Driver::open(&seat.config(), seat.runtime(), backend, seat.log()?).await?;
        seat.serve(handle);
        Ok(driver.observe(seat.tap()).run().await?)
    }
}

/// Returns the numbers that the host has drawn, and the trace's hash.
fn replay(seed: u64, draws: usize) -> (Vec<u64>, impl PartialEq + std::fmt::Debug) {
    let host = Drawing { draws, numbers: Arc::default() };
    let testbed = Testbed::new().host("own", host.clone());
    let text =
        format!("schema = 11\nseed = {seed}\nmembers = 1\nduration = \"5s\"\nhost = \"own\"");
    let script = Script::from_toml("drawing", &text).unwrap();
    assert_ne!(script.host, PartName::DRIVER);
    let hash = testbed.replay(&script).trace.hash();
    (host.numbers.lock().unwrap().clone(), hash)
}

#[test]
fn draws_follow_from_the_seed_and_move_no_schedule() {
    let (numbers, hash) = replay(1, 30_000);
    assert_eq!(numbers.len(), 30_000);
    assert!(numbers == replay(1, 30_000).0);
    assert!(numbers != replay(2, 30_000).0);
    assert_eq!(hash, replay(1, 0).1);
}
