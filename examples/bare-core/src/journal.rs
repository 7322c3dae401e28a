//! The file format: an append-only journal with one record per transaction.
//!
//! A record is a length, a checksum and rows. A row is a tag and its fields. All numbers are 64 bits, little-endian.
//! A real host would also compact the file.

use std::collections::BTreeMap;
use std::error::Error;
use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::path::Path;

use lessor::{Digest, Instant, Item, LeaseId, LeaseRecord, LogIndex, Snapshot, Ttl, Write};

use crate::bug::Bug;

/// The locked file.
pub(crate) struct Journal(File);

/// One change of the stored state.
pub(crate) enum Row {
    Write(Write),
    /// The index of the last command, and the core's digest after it.
    Applied(LogIndex, Digest),
    /// A lease's deadline. Only the bug `stored-deadline` writes this row.
    Deadline(LeaseId, Instant),
    /// A snapshot of the replicated host, with its index.
    Replicated(LogIndex, Vec<u8>),
}

/// The state after all complete records.
#[derive(Default)]
pub(crate) struct Stored {
    pub(crate) leases: BTreeMap<LeaseId, LeaseRecord>,
    pub(crate) items: BTreeMap<Item, LeaseId>,
    pub(crate) applied: Option<(LogIndex, Digest)>,
    pub(crate) deadlines: BTreeMap<LeaseId, Instant>,
    pub(crate) replicated: (LogIndex, Vec<u8>),
}

impl Journal {
    /// Opens and locks the file, and replays its records.
    pub(crate) fn open(
        directory: &Path,
        bug: Option<Bug>,
    ) -> Result<(Self, Stored), Box<dyn Error + Send + Sync>> {
        let mut file =
            File::options().read(true).append(true).create(true).open(directory.join("journal"))?;
        if bug != Some(Bug::TwoPrimaries) {
            file.try_lock()?;
        }
        let mut bytes = Vec::new();
        file.read_to_end(&mut bytes)?;
        let mut rest = Reader(&bytes);
        let mut stored = Stored::default();
        while let Some((mut rows, next)) = rest.record() {
            while !rows.0.is_empty() {
                stored.apply(rows.row().ok_or("the journal has a malformed row")?);
            }
            rest = next;
        }
        // Only the last record can be torn, because each is fsynced before the next is written.
        if (1..rest.0.len()).any(|at| Reader(&rest.0[at..]).record().is_some()) {
            let at = bytes.len() - rest.0.len();
            return Err(format!("the journal is corrupt at byte {at}; restore a backup").into());
        }
        if !rest.0.is_empty() {
            // A power cut tore this record, so it was never acknowledged.
            file.set_len((bytes.len() - rest.0.len()) as u64)?;
        }
        // A killed process may have left a file or a record that is readable, but not yet durable.
        file.sync_data()?;
        File::open(directory)?.sync_all()?;
        Ok((Self(file), stored))
    }

    /// Stores the rows atomically and durably.
    pub(crate) fn commit(&mut self, rows: &[Row]) -> io::Result<()> {
        let body: Vec<u8> = rows.iter().flat_map(Row::encode).collect();
        self.0.write_all(&[numbers(&[body.len() as u64, checksum(&body)]), body].concat())?;
        self.0.sync_data()
    }
}

impl Stored {
    pub(crate) fn snapshot(&self) -> Snapshot {
        let items = self.items.iter().map(|(item, id)| (item.clone(), *id)).collect();
        Snapshot { leases: self.leases.values().copied().collect(), items }
    }

    fn apply(&mut self, row: Row) {
        match row {
            Row::Write(Write::PutLease(record)) => drop(self.leases.insert(record.id, record)),
            Row::Write(Write::DeleteLease(id)) => drop(self.leases.remove(&id)),
            Row::Write(Write::PutItem(item, id)) => drop(self.items.insert(item, id)),
            Row::Write(Write::DeleteItem(item)) => drop(self.items.remove(&item)),
            Row::Replicated(index, bytes) => self.replicated = (index, bytes),
            Row::Applied(index, digest) => self.applied = Some((index, digest)),
            Row::Deadline(id, deadline) => drop(self.deadlines.insert(id, deadline)),
        }
    }
}

impl Row {
    fn encode(&self) -> Vec<u8> {
        let number = |id: &LeaseId| id.get().cast_unsigned();
        let key = |item: &Item| [&numbers(&[item.key().len() as u64]), item.key()].concat();
        match self {
            Self::Write(Write::PutLease(LeaseRecord { id, ttl, remaining })) => {
                numbers(&[1, number(id), ttl.as_millis(), remaining.map_or(0, Ttl::as_millis)])
            }
            Self::Write(Write::DeleteLease(id)) => numbers(&[2, number(id)]),
            Self::Write(Write::PutItem(item, id)) => {
                [numbers(&[3]), key(item), numbers(&[number(id)])].concat()
            }
            Self::Write(Write::DeleteItem(item)) => [numbers(&[4]), key(item)].concat(),
            Self::Applied(index, digest) => numbers(&[5, index.0, digest.as_u64()]),
            Self::Deadline(id, deadline) => numbers(&[6, number(id), deadline.as_nanos()]),
            Self::Replicated(index, bytes) => {
                [&numbers(&[7, index.0, bytes.len() as u64]), &bytes[..]].concat()
            }
        }
    }
}

#[derive(Clone, Copy)]
struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    /// The rows of the first record and what follows it, if that record is complete.
    fn record(mut self) -> Option<(Self, Self)> {
        let length = self.number()?;
        let sum = self.number()?;
        let body = self.bytes(length).filter(|body| checksum(body) == sum)?;
        Some((Self(body), self))
    }

    fn row(&mut self) -> Option<Row> {
        Some(match self.number()? {
            1 => {
                let id = self.id()?;
                let ttl = self.number()?;
                let remaining = self.number()?;
                let remaining = (remaining > 0).then(|| Ttl::from_millis(remaining));
                Row::Write(Write::PutLease(LeaseRecord {
                    id,
                    ttl: Ttl::from_millis(ttl),
                    remaining,
                }))
            }
            2 => Row::Write(Write::DeleteLease(self.id()?)),
            3 => Row::Write(Write::PutItem(self.item()?, self.id()?)),
            4 => Row::Write(Write::DeleteItem(self.item()?)),
            5 => Row::Applied(LogIndex(self.number()?), Digest::from_u64(self.number()?)),
            6 => Row::Deadline(self.id()?, Instant::from_nanos(self.number()?)),
            7 => Row::Replicated(LogIndex(self.number()?), self.item()?.key().into()),
            _ => return None,
        })
    }

    fn id(&mut self) -> Option<LeaseId> {
        LeaseId::new(self.number()?.cast_signed())
    }

    fn item(&mut self) -> Option<Item> {
        let length = self.number()?;
        self.bytes(length).map(Item::new)
    }

    fn number(&mut self) -> Option<u64> {
        Some(u64::from_le_bytes(self.bytes(8)?.try_into().ok()?))
    }

    fn bytes(&mut self, length: u64) -> Option<&'a [u8]> {
        self.0.split_off(..usize::try_from(length).ok()?)
    }
}

fn numbers(numbers: &[u64]) -> Vec<u8> {
    numbers.iter().flat_map(|number| number.to_le_bytes()).collect()
}

/// FNV-1a.
fn checksum(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3)
    })
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn only_the_last_record_may_be_damaged() {
        const RECORD: usize = 40;
        for at in 0..2 * RECORD {
            let directory = lessor_test::Directory::new().unwrap();
            let path = directory.path().join("journal");
            let (mut journal, _) = Journal::open(&directory.path(), None).unwrap();
            for index in [1, 2] {
                journal.commit(&[Row::Applied(LogIndex(index), Digest::default())]).unwrap();
            }
            drop(journal);
            let mut bytes = fs::read(&path).unwrap();
            bytes[at] ^= 1;
            fs::write(&path, bytes).unwrap();
            let opens = Journal::open(&directory.path(), None).is_ok();
            let expected = if at < RECORD { (false, 2 * RECORD) } else { (true, RECORD) };
            assert_eq!((opens, fs::read(&path).unwrap().len()), expected, "byte {at}");
        }
    }
}
