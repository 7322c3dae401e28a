//! A minimal host for the bare core, using only `std`. It stores values, and deletes them when their lease ends.
//!
//! The host has no log and no disk, so it immediately applies whatever the core requests. Run it with
//! `cargo run --example embed`; it exits after three seconds.

use std::collections::BTreeMap;
use std::time::Duration;

use lessor::{Command, Config, Effect, Instant, Item, LeaseId, Lessor, Ticket, Ttl};

#[derive(Default)]
struct Host {
    values: BTreeMap<Item, &'static str>,
}

impl Host {
    /// Executes the core's pending effects. Call it after calls to the core.
    fn drain(&mut self, lessor: &mut Lessor, now: Instant) -> Result<(), lessor::Error> {
        while let Some(effect) = lessor.poll_effect() {
            match effect {
                Effect::Write(_) => {} // a durable host commits this before it responds
                Effect::RangeDelete(gone) => gone.items.iter().for_each(|item| {
                    println!("{now} {item} is deleted: {:?}", self.values.remove(item));
                }),
                Effect::Expired(batch) => {
                    for id in batch.leases {
                        println!("{now} lease {id} has expired");
                        lessor.apply(now, Command::Revoke { id })?;
                    }
                }
                Effect::Checkpoint(checkpoints) => {
                    lessor.apply(now, Command::Checkpoint { checkpoints })?;
                }
                Effect::Renewed { ticket, result } => println!("{now} {ticket:?}: {result:?}"),
                Effect::Host(_) => {} // this host has no commands of its own
            }
        }
        Ok(())
    }
}

fn main() -> Result<(), lessor::Error> {
    let clock = start();
    let mut host = Host::default();
    let mut lessor = Lessor::new(&Config::default());
    let now = || Instant::ZERO.saturating_add(clock.elapsed());
    lessor.promote(now(), Duration::ZERO);
    for (id, key, secs) in [(1, "service/web", 1), (2, "service/db", 2)] {
        let id = LeaseId::new(id).expect("not zero");
        let item = Item::from(key);
        lessor.apply(now(), Command::Grant { id, ttl: Ttl::from_secs(secs) })?;
        lessor.apply(now(), Command::Attach { id, items: vec![item.clone()] })?;
        host.values.insert(item, "10.0.0.7");
    }
    sleep(Duration::from_millis(900));
    lessor.renew(now(), Ticket(42), LeaseId::new(2).expect("not zero"));
    host.drain(&mut lessor, now())?;
    while let Some(deadline) = lessor.poll_timeout() {
        sleep(deadline.saturating_since(now()));
        lessor.handle_timeout(now());
        host.drain(&mut lessor, now())?;
    }
    Ok(())
}

#[expect(clippy::disallowed_methods, reason = "a host is where the clock is read")]
fn start() -> std::time::Instant {
    std::time::Instant::now()
}

#[expect(clippy::disallowed_methods, reason = "this host has one thread and nothing else to do")]
fn sleep(span: Duration) {
    std::thread::sleep(span);
}
