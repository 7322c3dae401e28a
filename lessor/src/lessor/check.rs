//! The invariants that span two parts of a lessor.

use super::Lessor;
use super::timer_source::{Checkpoints, Expiries};
use crate::{Digest, Instant, Ttl};

impl Lessor {
    /// Verifies every invariant that spans two parts of the state, in time linear in its size.
    ///
    /// # Panics
    ///
    /// If an invariant is broken, which is a bug.
    pub fn check(&self) {
        self.table.check();
        self.check_leases();
        self.expiries.check(&Expiries(&self.table));
        self.checkpoints.check(&Checkpoints(&self.table));
        let leases = if self.primary { self.len() } else { 0 };
        assert!(self.expiries.len() == leases, "wrong number of expiry timers");
        assert!(self.checkpoints.len() <= leases, "too many checkpoint timers");
    }

    fn check_leases(&self) {
        let mut digest = Digest::default();
        for (slot, row) in (0..).zip(self.table.rows()) {
            let id = row.id;
            digest.add_lease(&row.record());
            assert!(row.ttl <= Ttl::MAX, "lease {id} exceeds the maximum TTL");
            assert!(row.ttl_at_promotion() <= row.ttl, "lease {id} has a checkpoint above its TTL");
            for item in row.items() {
                digest.add_item(item, id);
            }
            if self.primary {
                let armed = self.expiries.armed(slot);
                let latest = row.expiry().max(self.now.saturating_add(self.retry_interval));
                assert!(armed.is_some_and(|at| at <= latest), "lease {id} fires at {armed:?}");
            } else {
                assert!(row.expiry() == Instant::MAX, "lease {id} has an expiry on a non-primary");
                assert!(!row.has_waiters(), "lease {id} has waiting renews on a non-primary");
            }
            let waits_for = row.is_expired(self.now) || row.needs_reset();
            assert!(!row.has_waiters() || waits_for, "renews of lease {id} wait without cause");
        }
        assert!(digest == self.digest, "the digest does not match the state");
    }
}

#[cfg(test)]
mod tests {
    use core::time::Duration;

    use super::*;
    use crate::lessor::table::row::WaitingRenew;
    use crate::test_util::panic_message;
    use crate::{Command, Config, Item, LeaseId, Ticket};

    type Damage = fn(&mut Lessor);

    const LATE_RENEW: WaitingRenew = WaitingRenew { ticket: Ticket(1), is_timely: false };

    #[test]
    fn check_detects_corrupt_replicated_state() {
        let damages: [(&str, Damage); 4] = [
            ("lease 2 is indexed at None, not 1", |lessor| {
                lessor.table.row_mut(1).id = LeaseId::new(2).unwrap();
            }),
            ("lease 7 exceeds the maximum TTL", |lessor| {
                lessor.table.row_mut(0).ttl = Ttl::from_secs(9_000_000_001);
            }),
            ("lease 7 has a checkpoint above its TTL", |lessor| {
                lessor.table.row_mut(0).cold_mut().remaining = Some(Ttl::from_secs(11));
            }),
            ("the digest does not match the state", |lessor| {
                lessor.digest = Digest::default();
            }),
        ];
        for (what, damage) in damages {
            finds(what, sound(true), damage);
            finds(what, sound(false), damage);
        }
    }

    #[test]
    fn check_detects_corrupt_primary() {
        let damages: [(&str, Damage); 4] = [
            ("lease 7 fires at None", |lessor| lessor.expiries.clear(0, &Expiries(&lessor.table))),
            ("lease 7 fires at Some(11.000000000s)", |lessor| {
                lessor.expiries.set(0, Instant::from_secs(11), &Expiries(&lessor.table));
            }),
            ("renews of lease 7 wait without cause", |lessor| {
                lessor.table.row_mut(0).renewing_mut().waiting.push(LATE_RENEW);
            }),
            ("wrong number of expiry timers", |lessor| {
                lessor.expiries.set(2, Instant::MAX, &Expiries(&lessor.table));
            }),
        ];
        for (what, damage) in damages {
            finds(what, sound(true), damage);
        }
    }

    #[test]
    fn check_detects_corrupt_follower() {
        let damages: [(&str, Damage); 4] = [
            ("lease 7 has an expiry on a non-primary", |lessor| {
                lessor.table.set_expiry(0, Instant::from_secs(10));
            }),
            ("lease 7 has waiting renews on a non-primary", |lessor| {
                lessor.table.row_mut(0).renewing_mut().waiting.push(LATE_RENEW);
            }),
            ("wrong number of expiry timers", |lessor| {
                lessor.expiries.set(0, Instant::MAX, &Expiries(&lessor.table));
            }),
            ("too many checkpoint timers", |lessor| {
                lessor.checkpoints.set(0, Instant::MAX, &Checkpoints(&lessor.table));
            }),
        ];
        for (what, damage) in damages {
            finds(what, sound(false), damage);
        }
    }

    fn finds(what: &str, mut lessor: Lessor, damage: Damage) {
        lessor.check();
        damage(&mut lessor);
        let said = panic_message(|| lessor.check());
        assert!(said.contains(what), "{what}: {said}");
    }

    /// Two leases of ten seconds; the first one holds an item.
    fn sound(primary: bool) -> Lessor {
        let mut lessor = Lessor::new(&Config::default());
        if primary {
            lessor.promote(Instant::ZERO, Duration::ZERO);
        }
        for id in [7, 8] {
            let id = LeaseId::new(id).unwrap();
            let ttl = Ttl::from_secs(10);
            lessor.apply(Instant::ZERO, Command::Grant { id, ttl }).unwrap();
        }
        let id = LeaseId::new(7).unwrap();
        let items = alloc::vec![Item::from("a")];
        lessor.apply(Instant::ZERO, Command::Attach { id, items }).unwrap();
        lessor
    }
}
