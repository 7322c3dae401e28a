//! Reads a state through a bare `Lessor`: page by page, in both orders, without indexes.

use std::time::Duration;

use lessor::{Config, Instant, Lease, LeaseId, LeaseOrder, Lessor, Snapshot};

/// The first mismatch between the listings and the state, if any.
pub(super) fn listing_mismatch(state: &Snapshot) -> Option<&'static str> {
    let mut lessor = Lessor::new(&Config::default());
    if lessor.recover(Instant::ZERO, state).is_err() {
        return Some("it contradicts itself");
    }
    if lessor.is_empty() != state.leases.is_empty() {
        return Some("`is_empty` is wrong");
    }
    if !state.items.iter().all(|(item, lease)| lessor.lease_of(item) == Some(*lease)) {
        return Some("an item has the wrong lease");
    }
    let records = state.leases.iter().map(|record| record.id);
    if !records.eq(ids(&listed(&lessor, LeaseOrder::Id))) {
        return Some("the listing by ID differs");
    }
    lessor.promote(Instant::ZERO, Duration::ZERO);
    let by_expiry = listed(&lessor, LeaseOrder::Expiry);
    let in_order = by_expiry.is_sorted_by_key(|lease| (lease.expiry, lease.record.id));
    if !in_order || by_expiry.len() != state.leases.len() {
        return Some("the listing by expiry differs");
    }
    let middle = by_expiry.get(by_expiry.len() / 2)?.expiry?;
    let until = listed(&lessor, LeaseOrder::ExpiryUntil(middle));
    let expected = by_expiry.iter().take_while(|lease| lease.expiry <= Some(middle));
    (!expected.eq(&until)).then_some("the listing up to a deadline differs")
}

/// Lists all leases in `order`, using several pages.
fn listed(lessor: &Lessor, order: LeaseOrder) -> Vec<Lease> {
    let mut all = Vec::new();
    let limit = 2 + lessor.len() / 4;
    loop {
        let page = lessor.leases(order, all.last(), limit);
        let is_last = page.len() < limit;
        let is_too_long = page.len() > limit;
        all.extend(page);
        if is_too_long {
            return Vec::new();
        }
        if is_last || all.len() > lessor.len() {
            return all;
        }
    }
}

fn ids(leases: &[Lease]) -> impl Iterator<Item = LeaseId> {
    leases.iter().map(|lease| lease.record.id)
}

#[cfg(test)]
mod tests {
    use lessor::{LeaseRecord, Ttl};

    use super::*;
    use crate::judge::invariant::harness::lease;

    #[test]
    fn canary_inconsistent_snapshot() {
        let record = |id| LeaseRecord { id: lease(id), ttl: Ttl::from_secs(9), remaining: None };
        let leases = (1..=9).map(record).collect();
        let state = Snapshot { leases, items: vec![("k".into(), lease(3))] };
        assert_eq!(listing_mismatch(&state), None);
        let lost = Snapshot { items: vec![("k".into(), lease(10))], ..state };
        assert_eq!(listing_mismatch(&lost), Some("it contradicts itself"));
    }
}
