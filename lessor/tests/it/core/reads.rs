//! Compares the core's read-only methods with the reference model.

use std::convert::identity;
use std::time::Duration;

use lessor::{Instant, Item, LeaseId, LeaseOrder, Lessor};
use lessor_spec::{Core, Row, SECOND};

use super::harness::{IDS, ITEMS};
use super::words::{self, assert_same, list};

pub(super) fn compare(core: &Lessor, model: &Core, clock: u64) {
    assert_same("`len` returns", core.len(), model.leases.len(), identity);
    assert_same("`is_empty` returns", core.is_empty(), model.leases.is_empty(), identity);
    assert_same("`is_primary` returns", core.is_primary(), model.primary, identity);
    for item in ITEMS.map(Item::from) {
        let holder = model.items.get(&item).copied();
        assert_same(format_args!("the lease of \"{item}\" is"), core.lease_of(&item), holder, list);
    }
    for id in IDS.into_iter().filter_map(LeaseId::new) {
        compare_lease(core, model, clock, id);
    }
    let mut listed = Vec::from_iter(model.leases.keys().copied());
    if model.primary {
        listed.sort_by_key(|id| model.leases[id].expiry);
    }
    let found = core.leases(LeaseOrder::Expiry, None, usize::MAX);
    let found = Vec::from_iter(found.iter().map(|lease| lease.record.id));
    assert_same("the leases by expiry are", &found, &listed, list);
}

fn compare_lease(core: &Lessor, model: &Core, clock: u64, id: LeaseId) {
    let row = model.leases.get(&id);
    let expiry = row.filter(|_| model.primary).map(|row| row.expiry);
    for at in [clock, model.now.saturating_add(SECOND)] {
        let left = expiry.map(|expiry| expiry.saturating_sub(at.max(model.now)));
        let at = Instant::from_nanos(at);
        assert_same(
            format_args!("at {at}, the remaining time of lease {id} is"),
            core.remaining(at, id),
            left.map(Duration::from_nanos),
            |left| list(left.map(|left| format!("{left:?}"))),
        );
    }
    let lease = core.lookup(id);
    assert_same(
        format_args!("a lookup of lease {id} finds"),
        lease.map(|lease| lease.record),
        row.map(|row| row.shown(id)),
        |record| list(record.map(Row::describe)),
    );
    assert_same(
        format_args!("the expiry of lease {id} is"),
        lease.and_then(|lease| lease.expiry),
        expiry.map(Instant::from_nanos),
        list,
    );
    let items = model.items.iter().filter(|(_, holder)| **holder == id).map(|(item, _)| item);
    assert!(
        core.items(id).eq(items.clone()),
        "the items of lease {id} are {}; expected {}",
        words::items(core.items(id)),
        words::items(items)
    );
}
