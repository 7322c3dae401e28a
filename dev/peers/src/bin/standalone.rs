//! Compares `Standalone`, with its rows encoded, with the bare core, and times `open`.

use std::hint::black_box;
use std::time::Instant as Clock;

use lessor::{Config, Instant, LeaseId, Standalone, Start, Ttl};
use lessor_peers::{Ours, Peer, at, grant_all, id, short_ttl, shuffled};

/// It encodes its rows after every `CALLS` calls, as a host does once in a turn.
struct Durable<const CALLS: u32>(Standalone, u32);

impl<const CALLS: u32> Durable<CALLS> {
    fn end_call(&mut self) {
        self.1 += 1;
        if self.1.is_multiple_of(CALLS) {
            let changes = self.0.take_changes();
            if !changes.is_empty() {
                changes.rows().for_each(|row| drop(black_box(row)));
            }
        }
    }
}

impl<const CALLS: u32> Peer for Durable<CALLS> {
    const NAME: &str = "Standalone";

    fn new() -> Self {
        Self(open(&[]), 0)
    }

    fn grant(&mut self, now: Instant, id: LeaseId, ttl: Ttl) {
        self.0.grant(now, Some(id), ttl).expect("the ID is unused");
        self.end_call();
    }

    fn renew(&mut self, now: Instant, id: LeaseId) {
        black_box(self.0.renew(now, id).expect("the lease exists"));
        self.end_call();
    }

    fn revoke(&mut self, now: Instant, id: LeaseId) {
        self.0.revoke(now, id).expect("the lease exists");
        self.end_call();
    }
}

fn main() {
    println!("| leases | calls in a turn | grant | renew | revoke | ns to open a lease |");
    println!("|---|---|---|---|---|---|");
    for leases in [100_000, 1_000_000] {
        compare::<1>(leases);
        compare::<100>(leases);
    }
}

/// Prints the median times as multiples of the core's. The two alternate, so that background load
/// affects both alike.
fn compare<const CALLS: u32>(leases: u64) {
    let samples = [(); 7].map(|()| {
        let [core, ours] = [lifecycle::<Ours>(leases), lifecycle::<Durable<CALLS>>(leases)];
        let mut peer = Durable::<CALLS>::new();
        grant_all(&mut peer, leases, short_ttl);
        let mut rows = peer.0.rows();
        rows.sort_unstable();
        let opening = time(|| _ = black_box(open(&rows))) / leases as f64;
        [ours[0] / core[0], ours[1] / core[1], ours[2] / core[2], opening]
    });
    let [grant, renew, revoke, opening] = std::array::from_fn(|column| {
        let mut values = samples.map(|sample| sample[column]);
        values.sort_by(f64::total_cmp);
        values[values.len() / 2]
    });
    println!("| {leases} | {CALLS} | {grant:.1} | {renew:.1} | {revoke:.1} | {opening:.0} |");
}

fn lifecycle<P: Peer>(leases: u64) -> [f64; 3] {
    let mut peer = P::new();
    let calls = |first| (first..).map(at).zip(shuffled(leases).map(id));
    [
        time(|| grant_all(&mut peer, leases, short_ttl)),
        time(|| calls(leases).for_each(|(now, id)| peer.renew(now, id))),
        time(|| calls(2 * leases).for_each(|(now, id)| peer.revoke(now, id))),
    ]
}

fn open(rows: &[(Vec<u8>, Vec<u8>)]) -> Standalone {
    let rows = rows.iter().map(|(key, value)| (key, value));
    Standalone::open(&Config::default(), rows, Start::new(0, 0)).expect("the rows are its own")
}

fn time(work: impl FnOnce()) -> f64 {
    let begin = Clock::now();
    work();
    begin.elapsed().as_nanos() as f64
}
