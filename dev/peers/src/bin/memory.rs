//! Samples the memory per lease of the lessor and the heap. It is apart from `times.rs`, because counting allocations
//! would distort the times.
//!
//! It counts the bytes requested and not freed, including spare capacity.

use lessor::Ttl;
use lessor_peers::{
    Heap, HeapWithItems, Ours, Peer, START, WithItems, grant_all, items_for, long_ttl, short_ttl,
};

fn main() {
    bytes::<Ours>("bytes", LEASES, short_ttl, |_| {});
    bytes::<Ours>("bytes-long", LEASES, long_ttl, |_| {});
    bytes_with_items::<Ours>();
    bytes_with_items::<HeapWithItems>();
    bytes::<Ours>("bytes", JUST_DOUBLED, short_ttl, |_| {});
    bytes::<Heap>("bytes", LEASES, short_ttl, |_| {});
}

fn bytes_with_items<P: WithItems>() {
    for (operation, leases, each) in [("bytes-item", LEASES, 1), ("bytes-10-items", FEWER, 10)] {
        bytes::<P>(operation, leases, short_ttl, |peer| {
            for (id, items) in items_for::<P>(leases, each) {
                peer.attach(START, id, items);
            }
        });
    }
}

fn bytes<P: Peer>(operation: &str, leases: u64, ttl: fn(u64) -> Ttl, more: impl FnOnce(&mut P)) {
    let mut kept = None;
    let counted = allocation_counter::measure(|| {
        let mut peer = P::new();
        grant_all(&mut peer, leases, ttl);
        more(&mut peer);
        kept = Some(peer);
    });
    drop(kept);
    let each = counted.bytes_current as f64 / leases as f64;
    println!("{operation}\t{leases}\t{}\t{each:.2}", P::NAME);
}

const LEASES: u64 = 1_000_000;
const FEWER: u64 = 100_000;
/// One above a power of two: the worst case for arrays that double.
const JUST_DOUBLED: u64 = (1 << 20) + 1;
