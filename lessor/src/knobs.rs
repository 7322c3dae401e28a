//! Thresholds that a simulation lowers, so that small runs cross them. Not a stable API.
//!
//! Every guarantee must hold for each value of a knob. Without the feature `knobs`, which only simulators enable, each
//! knob is a constant.

/// A threshold.
#[derive(Clone, Copy, Debug)]
pub struct Knob {
    /// Its name in scenario files.
    pub name: &'static str,
    /// Its value in production.
    pub default: usize,
    /// The lowest value that works.
    pub least: usize,
}

impl Knob {
    /// Returns the knob's value on this thread.
    #[inline]
    #[must_use]
    pub fn get(&self) -> usize {
        #[cfg(feature = "knobs")]
        if let Some(value) = VALUES.with_borrow(|values| values.get(self.name).copied()) {
            return value;
        }
        self.default
    }
}

/// The knobs that differ from their default, by name.
pub type Values = alloc::collections::BTreeMap<alloc::string::String, usize>;

#[cfg(feature = "knobs")]
std::thread_local! {
    static VALUES: core::cell::RefCell<Values> = const { core::cell::RefCell::new(Values::new()) };
}

/// Sets the knobs of this thread.
#[cfg(feature = "knobs")]
pub fn set(values: Values) {
    VALUES.set(values);
}

/// Lowers about a third of the knobs at random: half of those to their minimum, the others to a random magnitude.
#[cfg(feature = "knobs")]
pub fn draw<'a>(
    knobs: impl IntoIterator<Item = &'a Knob>,
    mut random: impl FnMut() -> u64,
) -> Values {
    let lower = |&Knob { name, default, least }| {
        let value = match random() % 6 {
            0 => least,
            1 => least << (random() % u64::from((default / least).ilog2() + 1)),
            _ => return None,
        };
        Some((name.into(), value))
    };
    knobs.into_iter().filter_map(lower).collect()
}

/// Defines the knobs of a crate, and `ALL`.
#[doc(hidden)]
#[macro_export]
macro_rules! define_knobs {
    ($($(#[$doc:meta])* $name:ident = $default:expr, least $least:expr;)*) => {
        $($(#[$doc])*
        pub const $name: $crate::internal::knobs::Knob =
            $crate::internal::knobs::Knob { name: stringify!($name), default: $default, least: $least };)*

        /// The knobs of this crate.
        pub const ALL: &[$crate::internal::knobs::Knob] = &[$($name),*];
    };
}

define_knobs! {
    /// The maximum number of items that a lease keeps in a slice. Larger sets use a tree.
    INLINE_ITEMS = 32, least 2;
    /// The minimum number of timers for a radix sort. Fewer use a comparison sort.
    RADIX_SORT_TIMERS = 512, least 32;
    /// The number of timers whose slots are resolved in one batch.
    PREFETCHED_TIMERS = 64, least 1;
    /// The maximum number of calls handled before the member's outputs are drained.
    CALL_BATCH = 256, least 1;
    /// How often the driver yields per batching round, before a commit or proposal that could hold more changes.
    TURNS_TO_GATHER = 3, least 1;
    /// The maximum number of consecutive batching rounds.
    ROUNDS_TO_GATHER = 10, least 1;
    /// Batching ends once a commit has this many changes.
    ENOUGH_CHANGES = 100, least 1;
    /// Unread expired batches per subscriber (etcd: the channel of `ExpiredLeasesC`).
    EXPIRED_BATCHES = 16, least 1;
    /// The size of redb's page cache, in bytes. With a smaller cache, redb writes pages before their commit.
    CACHE_BYTES = 1 << 30, least 16 << 10;
    /// Unread events per watch.
    WATCH_CAPACITY = 4_096, least 1;
    /// The number of range deleter failures in one commit after which its other deletions are deferred.
    MAX_DELETER_FAILURES = 3, least 1;
    /// The maximum number of leases per deletion retry. It bounds how long a commit waits behind a retry.
    MAX_RETRY_BATCH = 16, least 1;
}

/// The most checkpoints, the most expiries and the most writes in one entry of an `EpochLessor`. Its fuzzer lowers it.
/// It is not in `ALL`, because no built-in host has such entries.
pub const EPOCH_BATCH: Knob = Knob { name: "EPOCH_BATCH", default: 4_096, least: 1 };
