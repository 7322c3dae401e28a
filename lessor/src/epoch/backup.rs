//! The conversion of a backup for a new cluster.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;

use super::FormatError;
use super::format::{self, Saved};
use crate::LeaseId;
use crate::types::digest::mix;

/// Converts the [snapshot](super::EpochLessor::snapshot) in a backup for a new cluster, whose indexes may start again.
/// Pass the result to [`restore`](super::EpochLessor::restore). Equal backups give equal bytes, so each member may
/// convert its own copy.
///
/// Every lease gets a new ID. Its keys last until it expires, but its client gets
/// [`LeaseNotFound`](crate::Error::LeaseNotFound), because it may have used the lease for a lock that the backup lacks.
/// A host that stores lease IDs with its keys must replace them by those of [`lease_of`](crate::Lessor::lease_of).
///
/// # Errors
///
/// If the bytes are no snapshot that this version knows.
pub fn for_new_log(backup: &[u8]) -> Result<Vec<u8>, FormatError> {
    let mut saved: Saved = format::decode(backup)?;
    let hash = backup.iter().map(|byte| u64::from(*byte)).fold(0, mix);
    let mut new_ids = BTreeMap::new();
    for ((id, ..), new_id) in saved.leases.iter_mut().zip(format::first_id(hash)..) {
        let new_id = LeaseId::new(new_id.cast_signed()).expect("a generated ID is not zero");
        if new_ids.insert(*id, new_id).is_some() {
            return Err(FormatError::Corrupt);
        }
        *id = new_id;
    }
    for (_, id) in &mut saved.items {
        *id = *new_ids.get(id).ok_or(FormatError::Corrupt)?;
    }
    Ok(format::encode(&Saved { epoch: 0, number: 0, ..saved }))
}
