//! `check_backend` passes redb, and fails it once it loses its fsyncs or its directory.

use std::fs::File;

use lessor::backend::{MemoryBackend, RedbBackend};
use lessor_test::check_backend;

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
