//! A lease store in an append-only file, tested under all of the simulator's faults.
//!
//! A record consists of a length, a checksum and a transaction as JSON. Anything after the last
//! complete record was torn by a power cut and never acknowledged, so the next record overwrites
//! it. The feature `torn-tail` appends after it instead, a bug that a campaign finds in seconds.

use std::io;
use std::ops::Bound;
use std::process::ExitCode;

use lessor::backend::{Backend, BackendError, MemoryBackend, Stored};
use lessor::{LogIndex, Transaction};
use lessor_sim::host::{Mount, StorageBackend as _, Testbed};

fn main() -> ExitCode {
    lessor_sim::main(Testbed::new().backend("append-only", AppendOnly::open))
}

/// A file of transactions, each of which is synced before it is acknowledged.
struct AppendOnly {
    disk: Mount,
    /// The offset of the next record.
    end: u64,
    applied: LogIndex,
}

impl AppendOnly {
    fn open(disk: Mount) -> Result<Self, BackendError> {
        match disk.try_lock_range(Bound::Unbounded, Bound::Unbounded) {
            Ok(true) => Ok(Self { disk, end: 0, applied: LogIndex(0) }),
            Ok(false) => Err(BackendError::Locked { path: "append-only".into() }),
            Err(error) => Err(BackendError::other(error)),
        }
    }

    fn append(&self, record: &[u8]) -> io::Result<()> {
        if self.disk.len()? > self.end {
            // Drop a torn tail for good, or a second torn write could complete it.
            self.disk.set_len(self.end)?;
            self.disk.sync_data()?;
        }
        self.disk.set_len(self.end + record.len() as u64)?;
        self.disk.write(self.end, record)?;
        self.disk.sync_data()
    }
}

impl Backend for AppendOnly {
    fn load(&mut self) -> Result<Stored, BackendError> {
        let len = self.disk.len().map_err(BackendError::other)?;
        let mut bytes = vec![0; usize::try_from(len).map_err(BackendError::other)?];
        self.disk.read(0, &mut bytes).map_err(BackendError::other)?;
        let mut rest = &*bytes;
        let mut state = MemoryBackend::new();
        while let Some((transaction, next)) = record(rest) {
            state.commit(transaction)?;
            rest = next;
        }
        // Only the last record can be torn, since each is synced before the next is written.
        if (1..rest.len()).any(|at| record(&rest[at..]).is_some()) {
            let what = "a whole record follows a broken one".to_owned();
            return Err(BackendError::Damaged { path: "append-only".into(), what });
        }
        let torn = if cfg!(feature = "torn-tail") { 0 } else { rest.len() as u64 };
        self.end = len - torn;
        let stored = state.load()?;
        self.applied = stored.applied;
        Ok(stored)
    }

    fn commit(&mut self, transaction: Transaction) -> Result<(), BackendError> {
        if transaction.after != self.applied {
            let after = transaction.after;
            let stored = self.applied;
            return Err(BackendError::OutOfOrder { after, stored });
        }
        let body = serde_json::to_vec(&transaction).map_err(BackendError::other)?;
        let mut record = (body.len() as u64).to_le_bytes().to_vec();
        record.extend(checksum(&body).to_le_bytes());
        record.extend(body);
        self.append(&record).map_err(BackendError::other)?;
        self.end += record.len() as u64;
        self.applied = transaction.applied;
        Ok(())
    }
}

/// Unlocks the file for the next process.
impl Drop for AppendOnly {
    fn drop(&mut self) {
        // A killed process holds no lock anyway.
        let _ = self.disk.close();
    }
}

/// Decodes the first record, and returns it with the remaining bytes.
fn record(bytes: &[u8]) -> Option<(Transaction, &[u8])> {
    let (length, rest) = bytes.split_first_chunk()?;
    let (sum, rest) = rest.split_first_chunk()?;
    let length = usize::try_from(u64::from_le_bytes(*length)).ok()?;
    let (body, rest) = rest.split_at_checked(length)?;
    if length == 0 || checksum(body) != u64::from_le_bytes(*sum) {
        return None;
    }
    Some((serde_json::from_slice(body).ok()?, rest))
}

/// FNV-1a.
fn checksum(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3)
    })
}
