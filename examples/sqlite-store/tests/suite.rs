//! The store under lessor's suite.

use lessor::backend::BackendError;
use lessor::testing::{BackendSuite, HostValues};
use lessor::{HostCommand, LeaseId, LogIndex};
use sqlite_store::SqliteStore;

struct Values;

impl HostValues<SqliteStore> for Values {
    fn put(&self, key: &str, value: &str, lease: Option<LeaseId>) -> HostCommand {
        HostCommand { lease, items: vec![key.into()], payload: value.into() }
    }

    fn reply(&self, _: LogIndex, replaced: Option<&str>) -> Vec<u8> {
        replaced.unwrap_or_default().into()
    }

    fn get(&self, store: &mut SqliteStore, key: &str) -> Result<Option<String>, BackendError> {
        let value = store.get(key.as_bytes()).map_err(BackendError::other)?;
        value.map(String::from_utf8).transpose().map_err(BackendError::other)
    }
}

#[test]
fn store_keeps_its_contract() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("leases.sqlite");
    BackendSuite::new(|| SqliteStore::open(&path)).values(Values).run(1).unwrap();
}
