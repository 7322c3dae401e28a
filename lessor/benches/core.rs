//! Times the core's operations, from a thousand leases to ten million, with memory baselines of the same size.
//!
//! `cargo bench -p lessor --all-features --bench core`, or `-- renew` for one path. All effects are drained, as
//! a host would. Where "item/s" is shown, an item is a lease.

use std::num::NonZeroU32;
use std::time::Duration;

use divan::counter::ItemsCount;
use divan::{Bencher, black_box};
use lessor::{Command, Config, Instant, Item, LeaseOrder, LeaseRecord, Lessor, Snapshot, Ttl};

use self::ids::id;

mod ids;

fn main() {
    divan::main();
}

/// Renews a random lease.
#[divan::bench(args = LEASES, sample_size = 1_000)]
fn renew(bencher: Bencher<'_, '_>, leases: u64) {
    let mut lessor = primary(leases, short);
    let mut random = Random::default();
    bencher
        .bench_local(|| lessor.try_renew(NOW, id(random.below(leases))).expect("the lease exists"));
}

/// Renews a random lease while a listing keeps the expiry index.
#[divan::bench(args = LEASES, sample_size = 1_000)]
fn renew_while_listed(bencher: Bencher<'_, '_>, leases: u64) {
    let mut lessor = in_order(leases, LeaseOrder::Expiry);
    let mut random = Random::default();
    let mut now = NOW;
    bencher.bench_local(|| {
        now += Duration::from_micros(1);
        lessor.try_renew(now, id(random.below(leases))).expect("the lease exists")
    });
}

/// Grants all leases, starting from an empty table.
#[divan::bench(args = LEASES, sample_count = SAMPLES, sample_size = 1)]
fn grant(bencher: Bencher<'_, '_>, leases: u64) {
    all(
        bencher,
        leases,
        || primary(0, short),
        |lessor| {
            for number in 0..leases {
                let id = id(number);
                let ttl = short(number);
                lessor.apply(NOW, Command::Grant { id, ttl }).expect("the ID is unused");
                drain(lessor);
            }
        },
    );
}

/// Revokes all leases in shuffled order.
#[divan::bench(args = LEASES, sample_count = SAMPLES, sample_size = 1)]
fn revoke(bencher: Bencher<'_, '_>, leases: u64) {
    all(
        bencher,
        leases,
        || primary(leases, short),
        |lessor| {
            for number in (0..leases).map(|number| number * STRIDE % leases) {
                lessor.apply(NOW, Command::Revoke { id: id(number) }).expect("it was granted");
                drain(lessor);
            }
        },
    );
}

/// Attaches a second item to a random lease, and detaches it.
#[divan::bench(args = LEASES, sample_size = 1_000)]
fn attach_and_detach(bencher: Bencher<'_, '_>, leases: u64) {
    let mut lessor = with_items(leases);
    let mut random = Random::default();
    bencher.bench_local(|| {
        let number = random.below(leases);
        let id = id(number);
        let items = vec![Item::from(format!("{number:08}/b"))];
        lessor.apply(NOW, Command::Attach { id, items: items.clone() }).expect("the lease exists");
        lessor.apply(NOW, Command::Detach { id, items }).expect("the lease exists");
        drain(&mut lessor);
    });
}

/// Lists 1,000 leases by ID, from a random position.
#[divan::bench(args = LEASES, sample_size = 1)]
fn page_by_id(bencher: Bencher<'_, '_>, leases: u64) {
    page(bencher, leases, LeaseOrder::Id);
}

/// Lists 1,000 leases by expiry, from a random position.
#[divan::bench(args = LEASES, sample_size = 1)]
fn page_by_expiry(bencher: Bencher<'_, '_>, leases: u64) {
    page(bencher, leases, LeaseOrder::Expiry);
}

fn page(bencher: Bencher<'_, '_>, leases: u64, order: LeaseOrder) {
    let lessor = in_order(leases, order);
    let mut random = Random::default();
    bencher.bench_local(|| {
        let after = lessor.lookup(id(random.below(leases)));
        black_box(lessor.leases(order, after.as_ref(), 1_000))
    });
}

fn in_order(leases: u64, order: LeaseOrder) -> Lessor {
    let mut lessor = primary(leases, short);
    while !lessor.prepare_listing(NOW, order) {
        lessor.handle_timeout(NOW);
    }
    lessor
}

/// Attaches all items to one lease in one command.
#[divan::bench(args = ITEMS, sample_count = SAMPLES, sample_size = 1)]
fn attach_many(bencher: Bencher<'_, '_>, items: u64) {
    bencher
        .counter(ItemsCount::new(items))
        .with_inputs(|| (primary(1, short), many(items)))
        .bench_local_values(|(mut lessor, items)| {
            lessor.apply(NOW, Command::Attach { id: id(0), items }).expect("the lease exists");
            drain(&mut lessor);
            lessor
        });
}

/// One chunk of an attach of a million items. The slowest chunk bounds the delay of other requests.
#[divan::bench(sample_count = 900, sample_size = 1)]
fn attach_chunk(bencher: Bencher<'_, '_>) {
    let mut lessor = primary(1, short);
    lessor
        .begin(NOW, Command::Attach { id: id(0), items: many(1_000_000) })
        .expect("the lease exists");
    drain(&mut lessor);
    bencher.bench_local(|| {
        assert!(lessor.resume_apply(NOW) == Ok(false), "there are a thousand chunks");
        drain(&mut lessor);
    });
}

/// One chunk of a revoke of a million items.
#[divan::bench(sample_count = 900, sample_size = 1)]
fn revoke_chunk(bencher: Bencher<'_, '_>) {
    let mut lessor = primary(1, short);
    lessor
        .apply(NOW, Command::Attach { id: id(0), items: many(1_000_000) })
        .expect("the lease exists");
    drain(&mut lessor);
    lessor.begin(NOW, Command::Revoke { id: id(0) }).expect("the lease exists");
    bencher.bench_local(|| {
        assert!(lessor.resume_apply(NOW) == Ok(false), "there are a thousand chunks");
    });
}

/// Revokes one lease with all items.
#[divan::bench(args = ITEMS, sample_count = SAMPLES, sample_size = 1)]
fn revoke_many(bencher: Bencher<'_, '_>, items: u64) {
    let set_up = || {
        let mut lessor = primary(1, short);
        let attach = Command::Attach { id: id(0), items: many(items) };
        lessor.apply(NOW, attach).expect("the lease exists");
        drain(&mut lessor);
        lessor
    };
    let work = |lessor: &mut Lessor| {
        lessor.apply(NOW, Command::Revoke { id: id(0) }).expect("the lease exists");
        drain(lessor);
    };
    all(bencher, items, set_up, work);
}

fn many(items: u64) -> Vec<Item> {
    let key = |number: u64| Item::from(format!("{:08}", number * STRIDE % items));
    (0..items).map(key).collect()
}

/// Expires all leases in one batch, without a rate limit.
#[divan::bench(args = LEASES, sample_count = SAMPLES, sample_size = 1)]
fn expire(bencher: Bencher<'_, '_>, leases: u64) {
    all(
        bencher,
        leases,
        || primary(leases, short),
        |lessor| {
            lessor.handle_timeout(NOW.saturating_add(Duration::from_secs(3_600)));
            drain(lessor);
        },
    );
}

/// A promotion that smooths a pile-up of all leases at etcd's rate.
#[divan::bench(args = LEASES, sample_count = SAMPLES, sample_size = 1)]
fn promote_with_a_pile_up(bencher: Bencher<'_, '_>, leases: u64) {
    all(
        bencher,
        leases,
        || recovered(leases, |_| Ttl::from_secs(60)),
        |lessor| {
            lessor.promote(NOW, Duration::from_secs(1));
        },
    );
}

/// A promotion that needs no smoothing.
#[divan::bench(args = LEASES, sample_count = SAMPLES, sample_size = 1)]
fn promote_without_a_pile_up(bencher: Bencher<'_, '_>, leases: u64) {
    all(
        bencher,
        leases,
        || recovered(leases, |number| Ttl::from_millis(60_000 + 2 * number)),
        |lessor| {
            lessor.promote(NOW, Duration::from_secs(1));
        },
    );
}

#[divan::bench(args = LEASES, sample_count = SAMPLES, sample_size = 1)]
fn demote(bencher: Bencher<'_, '_>, leases: u64) {
    all(bencher, leases, || primary(leases, short), |lessor| lessor.demote(NOW));
}

/// The first checkpoint of all leases, which are due at once, at the core's rate limit.
#[divan::bench(args = LEASES, sample_count = SAMPLES, sample_size = 1)]
fn checkpoint_pass(bencher: Bencher<'_, '_>, leases: u64) {
    // The pass ends long before any lease is due for its next checkpoint.
    let end = NOW.saturating_add(Config::default().checkpoint_interval + Duration::from_secs(60));
    all(
        bencher,
        leases,
        || primary(leases, |_| Ttl::from_secs(3_600)),
        |lessor| {
            while let Some(due) = lessor.poll_timeout().filter(|due| *due < end) {
                lessor.handle_timeout(due);
                drain(lessor);
            }
        },
    );
}

/// Builds the state from a loaded snapshot.
#[divan::bench(args = LEASES, sample_count = SAMPLES, sample_size = 1)]
fn recover(bencher: Bencher<'_, '_>, leases: u64) {
    let snapshot = snapshot(leases, short);
    all(
        bencher,
        leases,
        || Lessor::new(&Config::default()),
        |lessor| {
            lessor.recover(NOW, &snapshot).expect("the snapshot is valid");
        },
    );
}

/// Two dependent memory reads over 64 bytes per lease. A renew needs as many: one of the index and one of the row.
#[divan::bench(args = LEASES, sample_size = 1_000)]
fn baseline_dependent_reads(bencher: Bencher<'_, '_>, leases: u64) {
    let mut order: Vec<usize> = (0..usize::try_from(leases).expect("it fits")).collect();
    order.sort_unstable_by_key(|position| Random(*position as u64).next());
    let mut lines = vec![[0_usize; 8]; order.len()];
    for (position, next) in order.iter().zip(order.iter().cycle().skip(1)) {
        lines[*position][0] = *next;
    }
    let mut position = 0;
    bencher.bench_local(|| {
        position = lines[lines[position][0]][0];
        black_box(position)
    });
}

/// A read-modify-write pass over 64 bytes per lease, which is the least that a promotion needs.
#[divan::bench(args = LEASES, sample_count = SAMPLES, sample_size = 1)]
fn baseline_sequential_pass(bencher: Bencher<'_, '_>, leases: u64) {
    let lines = || vec![[1_u64; 8]; usize::try_from(leases).expect("it fits")];
    all(bencher, leases, lines, |lines| {
        for line in lines {
            line[0] = line[0].wrapping_add(line[1]);
        }
    });
}

/// Times one operation on all leases, excluding set-up and drop.
fn all<T>(bencher: Bencher<'_, '_>, leases: u64, set_up: impl Fn() -> T, work: impl Fn(&mut T)) {
    bencher.counter(ItemsCount::new(leases)).with_inputs(set_up).bench_local_values(|mut value| {
        work(&mut value);
        value
    });
}

fn drain(lessor: &mut Lessor) {
    while let Some(effect) = lessor.poll_effect() {
        black_box(effect);
    }
}

/// A primary without a revoke rate limit.
fn primary(leases: u64, ttl: impl Fn(u64) -> Ttl) -> Lessor {
    let mut lessor = Lessor::new(&Config::default().with_revoke_rate(NonZeroU32::MAX));
    lessor.recover(NOW, &snapshot(leases, ttl)).expect("the snapshot is valid");
    lessor.promote(NOW, Duration::ZERO);
    lessor
}

/// A follower with etcd's revoke rate.
fn recovered(leases: u64, ttl: impl Fn(u64) -> Ttl) -> Lessor {
    let mut lessor = Lessor::new(&Config::default());
    lessor.recover(NOW, &snapshot(leases, ttl)).expect("the snapshot is valid");
    lessor
}

/// A primary with one item per lease.
fn with_items(leases: u64) -> Lessor {
    let mut lessor = primary(leases, short);
    for number in 0..leases {
        let id = id(number);
        let items = vec![Item::from(format!("{number:08}/a"))];
        lessor.apply(NOW, Command::Attach { id, items }).expect("the lease exists");
        drain(&mut lessor);
    }
    lessor
}

fn snapshot(leases: u64, ttl: impl Fn(u64) -> Ttl) -> Snapshot {
    let lease = |number| LeaseRecord { id: id(number), ttl: ttl(number), remaining: None };
    Snapshot { leases: (0..leases).map(lease).collect(), items: Vec::new() }
}

/// One to five minutes, too short for a checkpoint.
fn short(number: u64) -> Ttl {
    Ttl::from_secs(60 + number % 240)
}

/// The splitmix64 generator.
#[derive(Default)]
struct Random(u64);

impl Random {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ self.0 >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ mixed >> 31
    }

    fn below(&mut self, bound: u64) -> u64 {
        let wide = (u128::from(self.next()) * u128::from(bound)) >> 64;
        u64::try_from(wide).expect("it is below the bound")
    }
}

const LEASES: [u64; 4] = [1_000, 100_000, 1_000_000, 10_000_000];
const ITEMS: [u64; 3] = [10_000, 500_000, 1_000_000];
const SAMPLES: u32 = 3;
/// Coprime with every number of leases.
const STRIDE: u64 = 7_368_787;
const NOW: Instant = Instant::from_secs(1);
