//! A random workload on the core. `run` compares its digests on wasm32 with the native ones.

use std::time::Duration;

use lessor::{Command, Config, Effect, Instant, Item, LeaseId, Lessor, Ticket, Ttl};

const STEPS: u64 = 20_000;

/// How many seeds to compare.
#[unsafe(no_mangle)]
pub extern "C" fn seeds() -> u32 {
    20
}

/// Combines the core's digest after each step with all its effects, in their order.
#[unsafe(no_mangle)]
pub extern "C" fn digest(seed: u32) -> u64 {
    let mut random = Mixer(seed.into());
    let mut digest = Mixer(0);
    let mut lessor = Lessor::new(&Config::default());
    let mut now = Instant::ZERO;
    lessor.promote(now, Duration::ZERO);
    for step in 0..STEPS {
        now = now.saturating_add(Duration::from_millis(random.below(500)));
        act(&mut lessor, now, Ticket(step), &mut random);
        lessor.handle_timeout(now);
        while let Some(effect) = lessor.poll_effect() {
            format!("{effect:?}").bytes().for_each(|byte| digest.add(byte.into()));
            carry_out(&mut lessor, now, effect);
        }
        digest.add(lessor.digest().as_u64());
    }
    digest.0
}

fn act(lessor: &mut Lessor, now: Instant, ticket: Ticket, random: &mut Mixer) {
    // The IDs and the TTLs need more than 32 bits.
    let id = LeaseId::new((random.below(200).cast_signed() - 100) << 40 | 1).expect("it is odd");
    let items = vec![Item::from(format!("item/{}", random.below(500)))];
    let command = match random.below(100) {
        0..25 => Command::Grant { id, ttl: Ttl::from_millis(1_000 << random.below(24)) },
        25..30 => Command::Revoke { id },
        30..45 => Command::Attach { id, items },
        45..55 => Command::Claim { id, items },
        55..60 => Command::Detach { id, items },
        60..99 => return lessor.renew(now, ticket, id),
        _ => {
            lessor.demote(now);
            return lessor.promote(now, Duration::from_secs(1));
        }
    };
    // Many commands are rejected, which changes nothing.
    let _ = lessor.apply(now, command);
}

fn carry_out(lessor: &mut Lessor, now: Instant, effect: Effect) {
    match effect {
        Effect::Expired(batch) => {
            for id in batch.leases {
                lessor.apply(now, Command::Revoke { id }).expect("it has just expired");
            }
        }
        Effect::Checkpoint(checkpoints) => {
            lessor.apply(now, Command::Checkpoint { checkpoints }).expect("it cannot fail");
        }
        Effect::Write(_) | Effect::RangeDelete(_) | Effect::Host(_) | Effect::Renewed { .. } => {}
    }
}

/// A bit mixer that serves both as a hash and as a random number generator.
struct Mixer(u64);

impl Mixer {
    fn add(&mut self, value: u64) {
        self.0 = (self.0 ^ value).wrapping_mul(0x9e37_79b9_7f4a_7c15).rotate_left(29);
    }

    fn below(&mut self, limit: u64) -> u64 {
        self.add(1);
        self.0 % limit
    }
}
