//! `check_backend` passes redb, and fails it once it loses its fsyncs or its directory.

use std::fs::File;
use std::path::Path;

use lessor::backend::{Backend, BackendError, MemoryBackend, RedbBackend, Stored};
use lessor::{Change, Digest, LogIndex, Transaction, Write};
use lessor_test::{HostError, check_backend};
use test_support::standby::{CORRECT, Store, decode, encode};

use crate::current::Current;

#[test]
fn redb_survives() {
    check_backend(|directory| RedbBackend::open(directory.join("leases.redb"))).unwrap();
}

#[test]
fn store_without_fsync_names_the_loss() {
    let violation = check_backend(|directory| {
        let path = directory.join("leases.redb");
        if !path.exists() {
            drop(RedbBackend::open(&path)?);
        }
        File::open(directory).and_then(|it| it.sync_all()).unwrap();
        Ok(RedbBackend::open(path)?.synced_by_host())
    });
    let text = violation.unwrap_err().to_string();
    assert!(text.contains("durable") && text.contains("the power failed"), "{text}");
}

#[test]
fn store_elsewhere_is_told_so() {
    let violation = check_backend(|_| Ok(MemoryBackend::default())).unwrap_err();
    assert!(violation.to_string().contains("open it there"), "{violation}");
}

/// Saves its whole state at each commit.
struct Whole<S>(S, MemoryBackend);

impl<S: Store> Whole<S> {
    fn open(directory: &Path) -> Result<Self, HostError> {
        let mut whole = Self(S::open(directory, CORRECT)?, MemoryBackend::default());
        if let Some((digest, state)) = whole.0.load()?.as_ref().and_then(|it| it.split_once(';')) {
            let (applied, snapshot) = decode(state).ok_or("the state is malformed")?;
            let items = snapshot.items.into_iter().map(|(item, id)| Write::PutItem(item, id));
            let writes = snapshot.leases.into_iter().map(Write::PutLease).chain(items);
            let changes = writes.map(Change::Write).collect();
            let digest = Digest::from_u64(digest.parse()?);
            whole.1.commit(Transaction {
                after: LogIndex(0),
                applied,
                digest,
                reset: true,
                changes,
            })?;
        }
        Ok(whole)
    }
}

impl<S: Store + Send + 'static> Backend for Whole<S> {
    fn load(&mut self) -> Result<Stored, BackendError> {
        self.1.load()
    }

    fn commit(&mut self, transaction: Transaction) -> Result<(), BackendError> {
        self.1.commit(transaction)?;
        let Stored { applied, digest, snapshot, .. } = self.1.load()?;
        let state = format!("{};{}", digest.as_u64(), encode(applied, &snapshot));
        self.0.save(&state).map_err(BackendError::other)
    }
}

#[test]
fn name_must_be_durable_before_its_pointer() {
    check_backend(|it| Whole::<Current<true>>::open(it).map_err(BackendError::other)).unwrap();
    let violation =
        check_backend(|it| Whole::<Current<false>>::open(it).map_err(BackendError::other));
    let text = violation.unwrap_err().to_string();
    assert!(text.contains("was created, and its directory was not synced"), "{text}");
}
