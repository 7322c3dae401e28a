//! The items of one lease, in the order of their keys.

use alloc::boxed::Box;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::ops::Bound;

use crate::Item;
use crate::knobs;

/// Most leases have one item, stored inline, or a few, in an exact-size slice. Large sets use a tree, so that one
/// insert does not shift a million items.
#[derive(Clone, Debug)]
pub(crate) enum Items {
    One(Item),
    Few(Box<[Item]>),
    #[expect(clippy::box_collection, reason = "keeps single-item leases small")]
    Many(Box<BTreeSet<Item>>),
}

/// The empty set.
impl Default for Items {
    fn default() -> Self {
        Self::Few(Box::default())
    }
}

impl Items {
    /// Builds the inline or slice representation. `items` must be sorted.
    fn few(mut items: Vec<Item>) -> Self {
        match items.pop() {
            Some(item) if items.is_empty() => Self::One(item),
            last => {
                items.extend(last);
                Self::Few(items.into_boxed_slice())
            }
        }
    }

    pub(crate) fn len(&self) -> usize {
        match self {
            Self::One(_) => 1,
            Self::Few(items) => items.len(),
            Self::Many(items) => items.len(),
        }
    }

    pub(crate) fn has(&self, item: &Item) -> bool {
        match self {
            Self::One(one) => one == item,
            Self::Few(items) => items.binary_search(item).is_ok(),
            Self::Many(items) => items.contains(item),
        }
    }

    /// The items after `after`, or all.
    pub(crate) fn after(&self, after: Option<&Item>) -> impl Iterator<Item = &Item> {
        let (few, many) = match self {
            Self::One(item) => (core::slice::from_ref(item), None),
            Self::Few(items) => (&**items, None),
            Self::Many(items) => {
                let from = after.map_or(Bound::Unbounded, Bound::Excluded);
                (&[][..], Some(items.range::<Item, _>((from, Bound::Unbounded))))
            }
        };
        let first = few.partition_point(|item| Some(item) <= after);
        few[first..].iter().chain(many.into_iter().flatten())
    }

    /// Adds an item that is not there.
    pub(crate) fn insert(&mut self, item: Item) {
        *self = match core::mem::take(self) {
            Self::One(one) if one < item => Self::Few(Box::new([one, item])),
            Self::One(one) => Self::Few(Box::new([item, one])),
            Self::Few(items) if items.is_empty() => Self::One(item),
            Self::Few(items) if items.len() < knobs::INLINE_ITEMS.get() => {
                let position = items.partition_point(|other| *other < item);
                let mut items = items.into_vec();
                items.reserve_exact(1);
                items.insert(position, item);
                Self::Few(items.into_boxed_slice())
            }
            Self::Few(items) => Self::Many(Box::new(items.into_iter().chain([item]).collect())),
            Self::Many(mut items) => {
                items.insert(item);
                Self::Many(items)
            }
        };
    }

    /// Removes an item, and returns whether it was there.
    pub(crate) fn remove(&mut self, item: &Item) -> bool {
        match self {
            Self::One(one) if one == item => *self = Self::default(),
            Self::One(_) => return false,
            Self::Few(items) => {
                let Ok(position) = items.binary_search(item) else { return false };
                let mut items = core::mem::take(items).into_vec();
                items.remove(position);
                *self = Self::few(items);
            }
            Self::Many(items) => {
                if !items.remove(item) {
                    return false;
                }
                if items.len() <= knobs::INLINE_ITEMS.get() / 2 {
                    *self = Self::few(core::mem::take(&mut **items).into_iter().collect());
                }
            }
        }
        true
    }

    /// Moves the first items, at least one and at most `count`, to the end of `taken`.
    pub(crate) fn take_first(&mut self, count: usize, taken: &mut Vec<Item>) {
        match core::mem::take(self) {
            Self::One(item) => taken.push(item),
            Self::Few(items) => {
                let mut items = items.into_vec();
                taken.extend(items.drain(..count.min(items.len())));
                *self = Self::few(items);
            }
            Self::Many(mut items) => {
                taken.extend(core::iter::from_fn(|| items.pop_first()).take(count));
                *self = Self::Many(items);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn item(number: usize) -> Item {
        Item::from(alloc::format!("{number:03}"))
    }

    #[test]
    fn representation_change_keeps_order() {
        let mut items = Items::default();
        for number in (0..100).rev() {
            items.insert(item(number));
            let many = matches!(items, Items::Many(_));
            let len = items.len();
            assert_eq!((many, len), (len > knobs::INLINE_ITEMS.get(), 100 - number));
            assert!(items.after(None).cloned().eq((number..100).map(item)));
            assert!(items.after(Some(&item(90))).cloned().eq((number.max(91)..100).map(item)));
        }
        assert!(!items.remove(&item(100)) && items.has(&item(99)));
        for number in 0..90 {
            assert!(items.remove(&item(number)) && !items.has(&item(number)));
            assert!(items.after(None).cloned().eq((number + 1..100).map(item)));
        }
        assert!(matches!(items, Items::Few(_)));
    }

    #[test]
    fn take_first_at_any_size() {
        for count in [1, 2, knobs::INLINE_ITEMS.get(), 100] {
            let mut items = Items::default();
            (0..count).for_each(|number| items.insert(item(number)));
            let mut taken = Vec::new();
            items.take_first(2, &mut taken);
            assert_eq!((taken.len(), items.len()), (count.min(2), count.saturating_sub(2)));
            items.take_first(100, &mut taken);
            assert!(taken.into_iter().eq((0..count).map(item)) && items.len() == 0);
        }
    }

    #[test]
    fn single_item_is_inline() {
        let mut items = Items::default();
        items.insert(item(1));
        assert!(matches!(items, Items::One(_)));
        assert_eq!(size_of::<Items>(), size_of::<Item>());
    }
}
