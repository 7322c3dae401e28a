//! Samples the nanoseconds per lease of the lessor and the heap.
//!
//! The peers alternate, so that background load affects both alike.

use std::hint::black_box;
use std::time::{Duration, Instant};

use lessor::Ttl;
use lessor_peers::{
    Clocked, Heap, HeapWithItems, Ours, Peer, WithItems, at, grant_all, id, items_for, long_ttl,
    piled_ttl, short_ttl, shuffled,
};

fn main() {
    if std::env::args().any(|argument| argument == "--neighbour") {
        thrash_the_caches();
    }
    for (leases, samples) in [(1_000, 101), (10_000, 21), (100_000, 7), (1_000_000, 3)] {
        for _ in 0..samples {
            lifecycle::<Ours>(leases);
            expire::<Ours>(leases);
            promote::<Ours>("promote-piled", leases, piled_ttl);
            promote::<Ours>("promote-spread", leases, long_ttl);
            lifecycle::<Heap>(leases);
            expire::<Heap>(leases);
            promote::<Heap>("promote-spread", leases, long_ttl);
            for each in [1, 10].into_iter().filter(|each| leases * each <= 1_000_000) {
                with_items::<Ours>(leases, each);
                with_items::<HeapWithItems>(leases, each);
            }
        }
    }
    lifecycle::<Ours>(10_000_000);
    lifecycle::<Heap>(10_000_000);
}

/// Grants, renews and revokes all leases.
fn lifecycle<P: Peer>(leases: u64) {
    let mut peer = P::new();
    sample::<P>("grant", leases, || {
        grant_all(&mut peer, leases, short_ttl);
    });
    sample::<P>("renew", leases, || {
        for (call, number) in (leases..).zip(shuffled(leases)) {
            peer.renew(at(call), id(number));
        }
    });
    sample::<P>("revoke", leases, || {
        for (call, number) in (2 * leases..).zip(shuffled(leases)) {
            peer.revoke(at(call), id(number));
        }
    });
}

/// Gives each lease items, and then revokes them all.
fn with_items<P: WithItems>(leases: u64, each: u64) {
    let mut peer = P::new();
    grant_all(&mut peer, leases, short_ttl);
    let items = items_for::<P>(leases, each);
    let [attach, revoke] = match each {
        1 => ["attach", "revoke-item"],
        _ => ["attach-10", "revoke-10-items"],
    };
    sample::<P>(attach, leases, || {
        for (id, items) in items {
            peer.attach(at(leases), id, items);
        }
    });
    sample::<P>(revoke, leases, || {
        for number in shuffled(leases) {
            peer.revoke(at(leases), id(number));
        }
    });
}

/// A noisy neighbour, which writes to more memory than the caches hold.
fn thrash_the_caches() -> ! {
    let mut memory = vec![0_u64; (256 << 20) / size_of::<u64>()];
    loop {
        memory.iter_mut().step_by(8).for_each(|word| *word += 1);
        black_box(&memory);
    }
}

/// Revokes leases that have all expired, in one batch per half second of the peer's clock.
fn expire<P: Clocked>(leases: u64) {
    let mut peer = P::new();
    grant_all(&mut peer, leases, short_ttl);
    let mut now = at(leases).saturating_add(Duration::from_secs(3_600));
    let mut left = usize::try_from(leases).expect("a number of leases");
    sample::<P>("expire", leases, || {
        while left > 0 {
            let expired = peer.expire(now);
            assert!(expired > 0, "all have expired");
            left -= expired;
            now = now.saturating_add(Duration::from_millis(500));
        }
    });
}

fn promote<P: Clocked>(operation: &str, leases: u64, ttl: fn(u64) -> Ttl) {
    let mut peer = P::follower();
    grant_all(&mut peer, leases, ttl);
    sample::<P>(operation, leases, || peer.promote(at(leases)));
}

fn sample<P: Peer>(operation: &str, leases: u64, work: impl FnOnce()) {
    let begin = Instant::now();
    work();
    let taken = begin.elapsed().as_nanos();
    println!("{operation}\t{leases}\t{}\t{:.2}", P::NAME, taken as f64 / leases as f64);
}
