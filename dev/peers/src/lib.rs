//! The lessor and a plain heap, behind common traits.
//!
//! IDs, TTLs and the order of calls are the same for both, and for etcd in `etcd/peers_test.go`.
//!
//! The heap uses foldhash, since lessor has a fast keyed hash too. No peer preallocates.

use std::time::Duration;

use lessor::{Instant, LeaseId, Ttl};

mod heap;
mod items;
mod ours;
pub mod samples;

pub use heap::Heap;
pub use items::{HeapWithItems, WithItems};
pub use ours::Ours;

/// A lease table under comparison.
pub trait Peer: Sized {
    /// The heading of the peer's column in the table.
    const NAME: &str;

    /// An empty primary.
    fn new() -> Self;

    /// Adds a lease with an unused ID.
    fn grant(&mut self, now: Instant, id: LeaseId, ttl: Ttl);

    /// Restarts the TTL of an existing lease.
    fn renew(&mut self, now: Instant, id: LeaseId);

    /// Removes an existing lease.
    fn revoke(&mut self, now: Instant, id: LeaseId);
}

/// A peer that expires leases on the caller's clock.
pub trait Clocked: Peer {
    /// An empty follower. A peer without roles returns a primary.
    #[must_use]
    fn follower() -> Self {
        Self::new()
    }

    /// Revokes at most [`BATCH`] expired leases, and returns their number.
    fn expire(&mut self, now: Instant) -> usize;

    /// Gives every lease a new deadline: its TTL plus one second from now.
    fn promote(&mut self, now: Instant);
}

/// Grants the leases numbered `0..leases`.
pub fn grant_all(peer: &mut impl Peer, leases: u64, ttl: impl Fn(u64) -> Ttl) {
    for number in 0..leases {
        peer.grant(at(number), id(number), ttl(number));
    }
}

/// `each` items per lease, in shuffled order.
#[must_use]
pub fn items_for<P: WithItems>(leases: u64, each: u64) -> Vec<(LeaseId, Vec<P::Item>)> {
    let items = |number: u64| {
        let item = |item| format!("{:016x}", id(number * each + item).get()).as_str().into();
        (id(number), (0..each).map(item).collect())
    };
    shuffled(leases).map(items).collect()
}

/// An ID that is spread over 63 bits, like those that a lessor picks.
#[must_use]
pub fn id(number: u64) -> LeaseId {
    let id = (number + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15) << 1 >> 1 | 1;
    LeaseId::new(id.cast_signed()).expect("its lowest bit is set")
}

/// `0..leases`, in an order that defeats prefetching.
pub fn shuffled(leases: u64) -> impl Iterator<Item = u64> {
    (1..=leases).map(move |step| step * STRIDE % leases)
}

/// The time of a call. The clock advances, because on a frozen one a renew would not move its deadline.
#[must_use]
pub fn at(call: u64) -> Instant {
    START.saturating_add(Duration::from_micros(call))
}

/// A TTL that is too short for a checkpoint.
#[must_use]
pub fn short_ttl(number: u64) -> Ttl {
    Ttl::from_secs(60 + number % 240)
}

/// A TTL that is long enough for a checkpoint, and varied enough that a million leases do not pile up: 500 expire per
/// second.
#[must_use]
pub fn long_ttl(number: u64) -> Ttl {
    Ttl::from_secs(1_000 + number % 2_000)
}

/// The same TTL for every lease, so that all expire together.
#[must_use]
pub fn piled_ttl(_: u64) -> Ttl {
    Ttl::from_secs(60)
}

/// The clock when the first lease is granted.
pub const START: Instant = Instant::from_secs(1);
/// The size of an expired batch: half of etcd's revoke rate, and of ours.
pub const BATCH: usize = 500;
/// Coprime with every number of leases.
const STRIDE: u64 = 7_368_787;
/// What a promotion adds to every TTL.
const EXTEND: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks that a peer does the work: one that forgot its leases or their deadlines would be unfairly fast.
    fn keeps_leases<P: Clocked>() {
        let after = |secs| START.saturating_add(Duration::from_secs(secs));
        let mut peer = P::new();
        (0..3).for_each(|number| peer.grant(START, id(number), piled_ttl(number)));
        peer.revoke(START, id(0));
        peer.renew(after(30), id(1));
        let expired = [59, 61, 89, 91, 10_000].map(|secs| peer.expire(after(secs)));
        assert_eq!(expired, [0, 1, 0, 1, 0], "{}", P::NAME);

        let mut peer = P::follower();
        (0..2).for_each(|number| peer.grant(START, id(number), Ttl::from_secs(60 + 60 * number)));
        peer.promote(after(10));
        let expired = [70, 72, 130, 132].map(|secs| peer.expire(after(secs)));
        assert_eq!(expired, [0, 1, 0, 1], "{}", P::NAME);

        let mut peer = P::new();
        grant_all(&mut peer, 1_200, short_ttl);
        let expired = [1_000, 1_001, 1_002, 1_003].map(|secs| peer.expire(after(secs)));
        assert_eq!(expired, [500, 500, 200, 0], "{}", P::NAME);
    }

    #[test]
    fn peers_expire_leases_on_time() {
        keeps_leases::<Ours>();
        keeps_leases::<Heap>();
    }

    #[test]
    fn ids_are_unique_and_shuffle_is_a_permutation() {
        let sorted = |mut numbers: Vec<i64>| {
            numbers.sort_unstable();
            numbers.dedup();
            numbers
        };
        assert_eq!(sorted((0..100_000).map(|number| id(number).get()).collect()).len(), 100_000);
        let turns = shuffled(100_000).map(|number| i64::try_from(number).expect("small")).collect();
        assert_eq!(sorted(turns), (0..100_000).collect::<Vec<_>>());
    }
}
