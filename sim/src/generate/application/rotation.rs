//! Gives consecutive seeds the items of a list in turn, so that none is repeated before all were used.

use crate::generate::draw::Draw;

/// Returns a seed's items. Consecutive seeds cycle through `shares`, which says how many items each takes. Each pass
/// through the items has a different order.
pub(super) fn rotate<'a, T>(items: &'a [T], name: &str, seed: u64, shares: &[u8]) -> Vec<&'a T> {
    if items.is_empty() {
        return Vec::new();
    }
    let sum = |shares: &[u8]| shares.iter().copied().map(u128::from).sum::<u128>();
    let index = |value: u128| usize::try_from(value).expect("it is below a length");
    let seed = u128::from(seed);
    let period = shares.len() as u128;
    let count = items.len() as u128;
    let turn = index(seed % period);
    let first = seed / period * sum(shares) + sum(&shares[..turn]);
    let item = |number: u128| {
        #[expect(clippy::cast_possible_truncation, reason = "it only seeds the order")]
        let mut draw = Draw::stream((number / count) as u64, name);
        let mut order = Vec::from_iter(items);
        order.sort_by_cached_key(|_| draw.bits());
        order[index(number % count)]
    };
    (first..first + u128::from(shares[turn])).map(item).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_pass_has_every_item_once() {
        let items = Vec::from_iter(0..10);
        let taken = (0..10).flat_map(|seed| rotate(&items, "test", seed, &[1, 0, 5, 3]));
        let taken = Vec::from_iter(taken.copied());
        assert_eq!(taken.len(), 19);
        let mut first = taken[..10].to_vec();
        assert_ne!(first[..9], taken[10..]);
        first.sort_unstable();
        assert_eq!(first, items);
        assert_eq!(rotate(&items, "test", u64::MAX, &[200, 200]).len(), 200);
    }
}
