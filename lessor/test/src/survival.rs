//! What a power cut or a failed fsync leaves of unsynced operations, here and on the simulator's disk. Not a stable API.

use std::collections::BTreeSet;
use std::ops::Range;

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng, SeedableRng};

#[derive(Clone)]
pub enum Operation {
    /// An offset and the data.
    Write(usize, Vec<u8>),
    SetLen(usize),
}

impl Operation {
    /// Applies as much of the operation as `fate` keeps.
    ///
    /// A write past a lost extension is clipped: the length is journalled with the data.
    pub fn apply(&self, bytes: &mut Vec<u8>, fate: &Fate) {
        if let (Self::SetLen(len), Fate::Kept | Fate::Torn(_)) = (self, fate) {
            bytes.resize(*len, 0);
        }
        self.for_each_kept(fate, |offset, data| copy(bytes, offset, data));
    }

    /// Passes on each part of a write that `fate` keeps, with its offset.
    pub(crate) fn for_each_kept(&self, fate: &Fate, mut write: impl FnMut(usize, &[u8])) {
        match (self, fate) {
            (_, Fate::Dropped) | (Self::SetLen(_), _) => {}
            (Self::Write(offset, data), Fate::Kept) => write(*offset, data),
            (Self::Write(offset, data), Fate::Torn(sectors)) => {
                let ranges = sectors_of(*offset, data.len());
                for (range, _) in ranges.zip(sectors).filter(|(_, kept)| **kept) {
                    write(*offset + range.start, &data[range]);
                }
            }
        }
    }

    /// Returns the byte range that the operation may have changed, in a file of length `len`.
    pub fn affected_range(&self, len: usize) -> Range<usize> {
        match self {
            Self::Write(offset, data) => (*offset).min(len)..(offset + data.len()).min(len),
            Self::SetLen(to) => (*to).min(len)..len,
        }
    }
}

#[derive(Clone)]
pub enum Fate {
    Kept,
    Dropped,
    /// Which sectors of a write are kept: at least one, and not all.
    Torn(Vec<bool>),
}

/// Samples each operation's fate independently. The weights are random too, so that some cuts lose
/// nearly everything and others nearly nothing.
///
/// Samples in offset order, because redb writes a commit's pages in hash-table order, which may
/// differ between machines. Reordering needs no model: the later write to a sector always wins, and
/// across sectors independent fates already give every outcome.
pub fn sample_fates(operations: &[Operation], seed: u64) -> Vec<Fate> {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let [keep, drop, tear] = [(); 3].map(|()| 1 + rng.next_u64() % 8);
    let mut order: Vec<usize> = (0..operations.len()).collect();
    order.sort_by_key(|&i| match operations[i] {
        Operation::Write(offset, _) => offset,
        Operation::SetLen(_) => usize::MAX,
    });
    let mut fates = vec![Fate::Kept; operations.len()];
    for i in order {
        let draw = rng.next_u64() % (keep + drop + tear);
        fates[i] = if draw < keep {
            Fate::Kept
        } else if draw < keep + drop {
            Fate::Dropped
        } else {
            sample_tear(&operations[i], &mut rng)
        };
    }
    fates
}

/// Says which unsynced changes of names are lost. Each change is given by the names that it sets, and is atomic.
///
/// A set bit of `mask` loses a change, counted from the last. So does the loss of an earlier change of one of its names.
/// Each name is thus left in any of its states since the last fsync, independently of the others.
pub fn lost_names<N: Ord>(changes: Vec<Vec<N>>, mask: u64) -> Vec<bool> {
    let mut reverted = BTreeSet::new();
    let bits = (0..u32::try_from(changes.len()).unwrap_or(u32::MAX)).rev();
    let is_lost = |(names, bit): (Vec<N>, u32)| {
        let is_lost =
            mask.rotate_right(bit) & 1 == 1 || names.iter().any(|it| reverted.contains(it));
        if is_lost {
            reverted.extend(names);
        }
        is_lost
    };
    changes.into_iter().zip(bits).map(is_lost).collect()
}

/// Tears a write at sector boundaries. Drops an operation that cannot tear.
fn sample_tear(operation: &Operation, rng: &mut ChaCha8Rng) -> Fate {
    let Operation::Write(offset, data) = operation else { return Fate::Dropped };
    let mut sectors: Vec<bool> =
        sectors_of(*offset, data.len()).map(|_| rng.next_u64().is_multiple_of(2)).collect();
    if sectors.len() < 2 {
        return Fate::Dropped;
    }
    if sectors.iter().all(|kept| *kept == sectors[0]) {
        sectors[0] = !sectors[0];
    }
    Fate::Torn(sectors)
}

/// Splits a write at sector boundaries, into ranges of its data.
fn sectors_of(offset: usize, len: usize) -> impl Iterator<Item = Range<usize>> {
    let end = offset + len;
    (offset / SECTOR..end.div_ceil(SECTOR)).map(move |sector| {
        let start = (sector * SECTOR).max(offset);
        start - offset..((sector + 1) * SECTOR).min(end) - offset
    })
}

/// Copies as much of `data` as fits.
fn copy(bytes: &mut [u8], offset: usize, data: &[u8]) {
    if let Some(target) = bytes.get_mut(offset..) {
        let len = target.len().min(data.len());
        target[..len].copy_from_slice(&data[..len]);
    }
}

/// The unit of atomic writes, in bytes.
pub const SECTOR: usize = 512;
