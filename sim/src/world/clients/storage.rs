//! A client's key-value storage, which loses unsynced writes in a crash.

use std::collections::{BTreeMap, VecDeque};

use crate::generate::draw::Draw;

#[derive(Default)]
pub(crate) struct ClientStorage {
    durable: BTreeMap<String, Vec<u8>>,
    /// The writes that are not yet durable, oldest first. `None` removes the key.
    unsynced: VecDeque<(String, Option<Vec<u8>>)>,
    /// The number of writes that have left `unsynced`.
    settled: usize,
}

impl ClientStorage {
    pub(crate) fn get(&self, key: &str) -> Option<&[u8]> {
        match self.unsynced.iter().rfind(|(written, _)| written == key) {
            Some((_, value)) => value.as_deref(),
            None => self.durable.get(key).map(Vec::as_slice),
        }
    }

    pub(crate) fn write(&mut self, key: &str, value: Option<Vec<u8>>) {
        self.unsynced.push_back((key.to_owned(), value));
    }

    /// The number of all writes so far.
    pub(crate) fn written(&self) -> usize {
        self.settled + self.unsynced.len()
    }

    /// Makes the first `count` of all writes durable.
    pub(crate) fn sync(&mut self, count: usize) {
        while self.settled < count
            && let Some((key, value)) = self.unsynced.pop_front()
        {
            self.settled += 1;
            match value {
                Some(value) => self.durable.insert(key, value),
                None => self.durable.remove(&key),
            };
        }
    }

    /// Keeps a prefix of the unsynced writes, often an empty one. Returns how many are lost.
    pub(super) fn crash(&mut self, draw: &mut Draw) -> usize {
        let unsynced = u32::try_from(self.unsynced.len()).unwrap_or(u32::MAX - 1);
        if unsynced > 0 && draw.chance(50) {
            self.sync(self.settled + draw.below(unsynced + 1) as usize);
        }
        let lost = self.unsynced.drain(..).count();
        self.settled += lost;
        lost
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn crash_keeps_synced_writes_and_a_prefix() {
        let survivors = (0..50).map(|seed| {
            let mut storage = ClientStorage::default();
            storage.write("key", Some(vec![1]));
            let count = storage.written();
            // A sync covers only the writes before its start.
            storage.write("key", None);
            storage.write("key", Some(vec![3]));
            storage.sync(count);
            assert_eq!(storage.get("key"), Some(&[3][..]));
            let lost = storage.crash(&mut Draw::stream(seed, "crash"));
            (lost, storage.get("key").map(|value| value[0]))
        });
        let expected = [(0, Some(3)), (1, None), (2, Some(1))];
        assert_eq!(survivors.collect::<BTreeSet<_>>(), expected.into());
    }
}
