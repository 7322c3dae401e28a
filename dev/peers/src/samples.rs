//! Files of samples. Each line has an operation, a number of leases, a peer and a value, separated by tabs.

use std::collections::{BTreeMap, BTreeSet};

/// The sorted values by operation, number of leases and peer.
pub struct Samples(BTreeMap<(String, u64, String), Vec<f64>>);

impl Samples {
    /// Reads files of samples.
    ///
    /// # Errors
    ///
    /// A file that cannot be read, or a line that is malformed.
    pub fn read(files: impl Iterator<Item = String>) -> Result<Self, String> {
        let mut samples = BTreeMap::new();
        for file in files {
            let text =
                std::fs::read_to_string(&file).map_err(|e| format!("cannot read {file}: {e}"))?;
            for line in text.lines() {
                let (key, value) =
                    parse(line).ok_or_else(|| format!("{file}: malformed sample: {line:?}"))?;
                samples.entry(key).or_insert_with(Vec::new).push(value);
            }
        }
        samples.values_mut().for_each(|values| values.sort_unstable_by(f64::total_cmp));
        Ok(Self(samples))
    }

    /// The numbers of leases that an operation was measured with.
    #[must_use]
    pub fn sizes(&self, operation: &str) -> BTreeSet<u64> {
        self.0.keys().filter(|key| key.0 == operation).map(|key| key.1).collect()
    }

    /// All values of a peer, in ascending order.
    #[must_use]
    pub fn of(&self, operation: &str, leases: u64, peer: &str) -> &[f64] {
        self.0.get(&(operation.into(), leases, peer.into())).map_or(&[], Vec::as_slice)
    }

    /// The median of a peer's values.
    #[must_use]
    pub fn median(&self, operation: &str, leases: u64, peer: &str) -> Option<f64> {
        let values = self.of(operation, leases, peer);
        values.get(values.len() / 2).copied()
    }
}

fn parse(line: &str) -> Option<((String, u64, String), f64)> {
    let mut fields = line.split('\t');
    let operation = fields.next()?;
    let leases = fields.next()?.parse().ok()?;
    let peer = fields.next()?;
    let known = OPERATIONS.iter().any(|(name, _)| *name == operation)
        && [OURS, ETCD, ETCD_NO_STORE, ETCD_SAME_IDS, HEAP].contains(&peer);
    let value = fields.next()?.parse().ok()?;
    (known && fields.next().is_none()).then(|| ((operation.into(), leases, peer.into()), value))
}

/// The lessor of this project.
pub const OURS: &str = "lessor";
/// etcd's lessor with its store and ascending IDs.
pub const ETCD: &str = "etcd";
/// etcd's lessor with a no-op store.
pub const ETCD_NO_STORE: &str = "etcd, no store";
/// etcd's lessor with its store and the other peers' IDs.
pub const ETCD_SAME_IDS: &str = "etcd, same ids";
/// The plain heap.
pub const HEAP: &str = "heap";

/// The operations and their labels, in the order of the rows.
pub const OPERATIONS: [(&str, &str); 15] = [
    ("grant", "grant"),
    ("renew", "renew"),
    ("revoke", "revoke"),
    ("expire", "expire"),
    ("expire-retry-entries", "of which etcd's retry entries"),
    ("promote-piled", "promote, piled up"),
    ("promote-spread", "promote, spread already"),
    ("attach", "attach an item"),
    ("attach-10", "attach 10 items"),
    ("revoke-item", "revoke with an item"),
    ("revoke-10-items", "revoke with 10 items"),
    ("bytes", "bytes"),
    ("bytes-long", "bytes, with checkpoints"),
    ("bytes-item", "bytes, with an item each"),
    ("bytes-10-items", "bytes, with 10 items each"),
];
