//! A key or a range of keys, as requests give them.

use std::ops::Bound;

/// A single key if `end` is empty, all keys from `key` on if `end` is `\0`, and otherwise the keys in `key..end`.
#[derive(Clone, Copy)]
pub(crate) struct KeyRange<'a> {
    pub(crate) key: &'a [u8],
    pub(crate) end: &'a [u8],
}

impl<'a> KeyRange<'a> {
    pub(crate) fn new(key: &'a [u8], end: &'a [u8]) -> Self {
        Self { key, end }
    }

    pub(crate) fn is_single(self) -> bool {
        self.end.is_empty()
    }

    pub(crate) fn is_empty(self) -> bool {
        !self.contains(self.key)
    }

    pub(crate) fn contains(self, key: &[u8]) -> bool {
        match self.end {
            [] => key == self.key,
            [0] => key >= self.key,
            end => self.key <= key && key < end,
        }
    }

    /// Returns the bounds of the range. They are never inverted, because `BTreeMap::range` would panic.
    pub(crate) fn bounds(self) -> (Bound<&'a [u8]>, Bound<&'a [u8]>) {
        let end = match self.end {
            [] => Bound::Included(self.key),
            [0] => Bound::Unbounded,
            end => Bound::Excluded(end.max(self.key)),
        };
        (Bound::Included(self.key), end)
    }
}
