//! The simulated host's data: a value for each key, to which commands append.
//!
//! A lost, duplicated or reordered command therefore shows in every later reply.

use std::collections::BTreeMap;

use lessor::{Change, HostCommand, Item, LeaseId};

/// The host's values by key.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct HostData(BTreeMap<Item, Vec<u8>>);

impl HostData {
    /// Decodes the output of [`encode`](Self::encode); `None` if the bytes are invalid.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let rows: Vec<(Item, Vec<u8>)> =
            if bytes.is_empty() { Vec::new() } else { serde_json::from_slice(bytes).ok()? };
        Some(Self(rows.into_iter().collect()))
    }

    /// Encodes the data for a snapshot. Empty data encodes as no bytes.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let rows: Vec<_> = self.0.iter().collect();
        if rows.is_empty() { Vec::new() } else { serde_json::to_vec(&rows).expect("it is data") }
    }

    /// Appends the payload to each key's value, or deletes the keys if the payload is empty.
    /// Returns the first key's value as the reply.
    pub fn apply(&mut self, command: &HostCommand) -> Vec<u8> {
        for item in &command.items {
            if command.payload.is_empty() {
                self.0.remove(item);
            } else {
                self.0.entry(item.clone()).or_default().extend(&command.payload);
            }
        }
        let first = command.items.first().and_then(|item| self.0.get(item));
        first.cloned().unwrap_or_else(|| b"nothing".to_vec())
    }

    /// Deletes keys whose lease was revoked.
    pub fn delete<'a>(&mut self, items: impl IntoIterator<Item = &'a Item>) {
        for item in items {
            self.0.remove(item);
        }
    }

    /// Applies one change of a transaction, and returns the reply if it is a host command.
    pub fn change(&mut self, change: &Change) -> Option<Vec<u8>> {
        match change {
            Change::Host(_, command) => return Some(self.apply(command)),
            Change::HostState(state) => *self = Self::decode(state).unwrap_or_default(),
            Change::RangeDelete(delete) => self.delete(&delete.items),
            Change::Write(_) => {}
        }
        None
    }

    /// Whether the key has a value.
    #[must_use]
    pub fn has(&self, item: &Item) -> bool {
        self.0.contains_key(item)
    }

    /// Commands that rebuild this data and attach each key to its lease. Their number is minimal,
    /// so that it cannot exceed the length of the original log.
    pub fn commands(
        &self,
        holder: impl Fn(&Item) -> Option<LeaseId>,
    ) -> impl Iterator<Item = HostCommand> {
        let mut alike = BTreeMap::<_, Vec<Item>>::new();
        for (item, text) in &self.0 {
            alike.entry((holder(item), text.clone())).or_default().push(item.clone());
        }
        alike.into_iter().map(|((lease, payload), items)| HostCommand { lease, items, payload })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rebuild_uses_minimal_commands() {
        let lease = LeaseId::new(7);
        let items: Vec<Item> = ["a", "b"].map(Item::from).into();
        let made = HostCommand { lease, items: items.clone(), payload: b"x".to_vec() };
        let data = HostData(items.into_iter().map(|item| (item, b"x".to_vec())).collect());
        assert!(data.commands(|_| lease).eq([made]));
    }
}
