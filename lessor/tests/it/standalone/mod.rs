//! `Standalone`, and the rows in which its host stores it.

use std::collections::BTreeMap;

use lessor::Changes;

mod fuzzer;
mod model;
mod rows;

pub(crate) type Table = BTreeMap<Vec<u8>, Vec<u8>>;

pub(crate) fn commit(table: &mut Table, changes: &Changes) {
    for (key, value) in changes.rows() {
        assert!(key.starts_with(Changes::PREFIX));
        match value {
            Some(value) => drop(table.insert(key, value)),
            None => drop(table.remove(&key).expect("a deleted row must exist")),
        }
    }
}
