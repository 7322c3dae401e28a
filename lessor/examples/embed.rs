//! A minimal host, using only `std`. It keeps values in memory, and deletes them when their lease ends.
//!
//! Run it with `cargo run --example embed --features std`; it exits after three seconds.
#![expect(clippy::disallowed_methods, reason = "a host reads the clock, and sleeps")]

use std::collections::BTreeMap;
use std::thread::sleep;
use std::time::Duration;

use lessor::{Config, Instant, Item, Standalone, Start, Ttl};

fn main() -> Result<(), lessor::Error> {
    let started = std::time::Instant::now();
    let now = || Instant::ZERO + started.elapsed();
    let mut leases = Standalone::new(&Config::default(), Start::now());
    let mut values = BTreeMap::new();
    let mut ids = Vec::new();
    for key in ["service/web", "service/db"] {
        let id = leases.grant(now(), None, Ttl::from_secs(2))?.id;
        leases.attach(now(), id, [key])?;
        values.insert(Item::from(key), "10.0.0.7");
        ids.push(id);
    }
    sleep(Duration::from_secs(1));
    println!("{} lease {} is renewed for {}", now(), ids[1], leases.renew(now(), ids[1])?);

    while let Some(deadline) = leases.poll_timeout() {
        sleep(deadline.saturating_since(now()));
        leases.handle_timeout(now());
        for lease in leases.take_changes().ended {
            println!("{} lease {} has expired", now(), lease.id);
            for item in lease.items {
                println!("{} {item} is deleted: {:?}", now(), values.remove(&item));
            }
        }
    }
    Ok(())
}
