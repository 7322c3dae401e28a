//! The hot paths of the core, each with the effects drained as a host would.
//!
//! Only the work within [`Count::measure`] is counted, not the set-up. It depends on the number of leases alone, so two
//! runs of one build give the same counts.

use std::hint::black_box;
use std::num::NonZeroU32;
use std::ops::Range;
use std::time::Duration;

use lessor::{
    Command, Config, Effect, Instant, Item, LeaseId, LeaseRecord, Lessor, Snapshot, Ticket, Ttl,
};

/// Counts the instructions of a path.
pub(crate) trait Count {
    /// Runs `work` once, which performs `operations` operations.
    fn measure(&mut self, path: &'static str, operations: u64, work: &mut dyn FnMut());
}

/// Runs all paths. `slow_renew` injects the canary, a renew that looks its lease up twice.
pub(crate) fn run(leases: u64, slow_renew: bool, count: &mut dyn Count) {
    from_grant_to_revoke(leases, slow_renew, count);
    checkpoint(leases, count);
    let mut lessor = from_recover_to_demote(leases, count);
    // Items come last, because they fragment the heap, which would add to the counts of later paths.
    attach_and_detach(&mut lessor, leases, count);
    one_more_item(&mut lessor, count);
    revoke_with_items(&mut lessor, count);
}

/// Grants and renews all leases, expires them at once, and revokes them.
fn from_grant_to_revoke(leases: u64, slow_renew: bool, count: &mut dyn Count) {
    let mut lessor = Lessor::new(&any_rate());
    lessor.promote(NOW, Duration::ZERO);
    count.measure("grant", leases, &mut || {
        for number in 0..leases {
            apply(&mut lessor, NOW, Command::Grant { id: id(number), ttl: TTL });
        }
    });
    count.measure("nothing-due", FEW, &mut || {
        for _ in 0..FEW {
            black_box(lessor.poll_timeout());
            lessor.handle_timeout(NOW);
            drain(&mut lessor);
        }
    });
    let ids = in_no_order(leases);
    let later = NOW.saturating_add(TTL.as_duration() / 2);
    count.measure("renew", leases, &mut || {
        for id in &ids {
            if slow_renew {
                black_box(lessor.lookup(*id));
            }
            lessor.renew(later, Ticket(0), *id);
            drain(&mut lessor);
        }
    });
    count.measure("renew-at-once", leases, &mut || {
        for id in &ids {
            black_box(lessor.try_renew(later, *id));
        }
    });
    let end = later.saturating_add(TTL.as_duration());
    let mut expired = 0;
    count.measure("expire", leases, &mut || {
        lessor.handle_timeout(end);
        while let Some(effect) = lessor.poll_effect() {
            if let Effect::Expired(batch) = effect {
                expired += batch.leases.len() as u64;
            }
        }
    });
    assert!(expired == leases, "{expired} of {leases} leases have expired");
    count.measure("revoke", leases, &mut || {
        for id in &ids {
            apply(&mut lessor, end, Command::Revoke { id: *id });
        }
    });
    assert!(lessor.is_empty(), "all are revoked");
}

/// Checkpoints of all leases, proposed and applied.
fn checkpoint(leases: u64, count: &mut dyn Count) {
    let mut lessor = Lessor::new(&any_rate());
    lessor.recover(NOW, &snapshot_of(leases, |_| Ttl::from_secs(600))).expect("it is sound");
    lessor.promote(NOW, Duration::ZERO);
    let mut now = NOW;
    let mut done = 0;
    count.measure("checkpoint", leases, &mut || {
        while done < leases {
            now = now.max(lessor.poll_timeout().expect("more are due"));
            lessor.handle_timeout(now);
            let effects: Vec<_> = std::iter::from_fn(|| lessor.poll_effect()).collect();
            for effect in effects {
                let Effect::Checkpoint(checkpoints) = effect else { continue };
                done += checkpoints.len() as u64;
                apply(&mut lessor, now, Command::Checkpoint { checkpoints });
            }
        }
    });
    assert!(done == leases, "{done} of {leases} leases had a checkpoint");
}

/// Recovery, demotion, and promotion with and without a pile-up.
fn from_recover_to_demote(leases: u64, count: &mut dyn Count) -> Lessor {
    let snapshot = snapshot_of(leases, |number| Ttl::from_millis(60_000 + 2 * number));
    let mut lessor = Lessor::new(&Config::default());
    count.measure("recover", leases, &mut || {
        lessor.recover(NOW, &snapshot).expect("it is sound");
    });
    count.measure("promote", leases, &mut || lessor.promote(NOW, EXTEND));
    count.measure("demote", leases, &mut || lessor.demote(NOW));
    lessor.recover(NOW, &snapshot_of(leases, |_| TTL)).expect("it is sound");
    count.measure("promote-piled-up", leases, &mut || lessor.promote(NOW, EXTEND));
    lessor
}

/// Attaches and detaches one item per lease, for up to [`MANY`] leases in shuffled order.
fn attach_and_detach(lessor: &mut Lessor, leases: u64, count: &mut dyn Count) {
    let commands = |make: fn(LeaseId, Vec<Item>) -> Command| {
        let command = |id: LeaseId| make(id, vec![Item::new(id.get().to_be_bytes())]);
        in_no_order(leases).into_iter().take(MANY).map(command).collect::<Vec<_>>()
    };
    let attach = commands(|id, items| Command::Attach { id, items });
    let detach = commands(|id, items| Command::Detach { id, items });
    let operations = attach.len() as u64;
    let mut commands = attach.into_iter().chain(detach);
    count.measure("attach-and-detach", operations, &mut || {
        for command in commands.by_ref() {
            apply(lessor, NOW, command);
        }
    });
}

/// Attaches and detaches an item on leases that already have 1, 10 or 1,000.
fn one_more_item(lessor: &mut Lessor, count: &mut dyn Count) {
    let paths = [("attach-beside-1", 1), ("attach-beside-10", 10), ("attach-beside-1000", 1_000)];
    for (path, kept) in paths {
        for id in (0..FEW / 100).map(id) {
            apply(lessor, NOW, Command::Attach { id, items: items_of(id, 0..kept) });
        }
        let one_more = |number: u64| {
            let id = id(number % (FEW / 100));
            let items = items_of(id, kept + number..kept + number + 1);
            [Command::Attach { id, items: items.clone() }, Command::Detach { id, items }]
        };
        let mut commands = (0..FEW).flat_map(one_more).collect::<Vec<_>>().into_iter();
        count.measure(path, FEW, &mut || {
            for command in commands.by_ref() {
                apply(lessor, NOW, command);
            }
        });
    }
}

/// Revokes a lease with many items. The count is per item.
fn revoke_with_items(lessor: &mut Lessor, count: &mut dyn Count) {
    let id = id(0);
    let many = MANY as u64;
    apply(lessor, NOW, Command::Attach { id, items: items_of(id, 0..many) });
    count.measure("revoke-items", many, &mut || apply(lessor, NOW, Command::Revoke { id }));
}

/// Items with keys that begin with their lease.
fn items_of(id: LeaseId, numbers: Range<u64>) -> Vec<Item> {
    let key = |number: u64| [id.get().to_be_bytes(), number.to_be_bytes()].concat();
    numbers.map(|number| Item::new(key(number))).collect()
}

fn any_rate() -> Config {
    Config::default().with_revoke_rate(NonZeroU32::MAX)
}

fn apply(lessor: &mut Lessor, now: Instant, command: Command) {
    lessor.apply(now, command).expect("it is sound");
    drain(lessor);
}

fn drain(lessor: &mut Lessor) {
    while let Some(effect) = lessor.poll_effect() {
        black_box(effect);
    }
}

fn snapshot_of(leases: u64, ttl: impl Fn(u64) -> Ttl) -> Snapshot {
    let record = |number| LeaseRecord { id: id(number), ttl: ttl(number), remaining: None };
    Snapshot { leases: (0..leases).map(record).collect(), items: Vec::new() }
}

/// The ids of all leases, shuffled.
fn in_no_order(leases: u64) -> Vec<LeaseId> {
    (0..leases).map(|number| id(number * 7_368_787 % leases)).collect()
}

/// A non-zero ID that is spread over 63 bits.
fn id(number: u64) -> LeaseId {
    let id = (number + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1 << 63;
    LeaseId::new(id.cast_signed()).expect("its highest bit is set")
}

const FEW: u64 = 1_000;
/// Item operations are slow under valgrind, so their number is capped.
const MANY: usize = 100_000;
const NOW: Instant = Instant::from_secs(1);
const TTL: Ttl = Ttl::from_secs(60);
const EXTEND: Duration = Duration::from_secs(1);
