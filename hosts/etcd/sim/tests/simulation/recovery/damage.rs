//! Damages the files of a stopped member: they are corrupted, truncated, extended or deleted.

use super::client::{Keys, keys_in};
use super::machine::Machine;
use super::run::lock;

const PAGE: usize = 4_096;
const SECTOR: usize = 512;

pub(crate) const STORE: &str = "/data/lessor.redb";
pub(crate) const JOURNAL: &str = "/data/lessor.redb.journal";
pub(crate) const MEMBER_ID: &str = "/data/member-id";
pub(crate) const TOKEN: &str = "/data/cluster-token";
pub(crate) const FORCED: &str = "/data/forced";

#[derive(Default)]
pub(crate) struct Damage {
    /// The original contents of the files whose damage may justify a refusal.
    pub(crate) originals: Vec<(&'static str, Vec<u8>)>,
    /// The keys that a salvage may lose.
    pub(crate) keys_at_risk: Keys,
}

impl Damage {
    pub(crate) fn inflict(machine: &Machine) -> Self {
        let mut damage = Self::default();
        for (path, percent) in
            [(JOURNAL, 65), (STORE, 35), (MEMBER_ID, 40), (TOKEN, 20), (FORCED, 20)]
        {
            let original = lock(&machine.disk).get(path);
            let Some(original) = original.filter(|_| machine.run.below(100) < percent) else {
                continue;
            };
            let offset = change(machine, path, original.clone());
            if path == JOURNAL {
                let Some(start) = first_record_at_risk(&original, offset) else { continue };
                damage.keys_at_risk = keys_in(&original[start..]);
            }
            damage.originals.push((path, original));
        }
        damage
    }

    pub(crate) fn touches(&self, path: &str) -> bool {
        self.originals.iter().any(|(damaged, _)| *damaged == path)
    }

    pub(crate) fn undo(&mut self, machine: &Machine) {
        for (path, original) in std::mem::take(self).originals {
            machine.note(format_args!("gets {path} back"));
            lock(&machine.disk).put(path, Some(&original));
        }
    }
}

/// Damages a file, and returns the offset of the first byte that differs.
fn change(machine: &Machine, path: &str, mut bytes: Vec<u8>) -> usize {
    let run = &machine.run;
    let len = bytes.len();
    // Most of a store is zeros, and most of a journal unused.
    let aims_at_records = path == JOURNAL && run.one_in(2);
    let end = if aims_at_records { end_of_records(&bytes) } else { len >> run.below(4) };
    let near = run.below(end.max(1));
    let offset = (near..len).find(|at| bytes[*at] != 0).unwrap_or(near);
    let (what, offset, content) = match run.below(6) {
        0 | 1 if len > 0 => {
            bytes[offset] ^= 1 << run.below(8);
            ("rots", offset, Some(bytes))
        }
        2 => {
            let offset = run.pick(&[0, offset, offset - offset % PAGE]);
            ("is cut", offset, Some(bytes[..offset].to_vec()))
        }
        3 => ("grows", len, Some([bytes, vec![b'x'; 1 + run.any_scale(13)]].concat())),
        _ => ("vanishes", 0, None),
    };
    run.note(format_args!("{machine}:{path} {what} at byte {offset} of {len}"));
    lock(&machine.disk).put(path, content.as_deref());
    offset
}

/// Returns the offset of the journal's damaged record. Returns `None` if the damage is past the end of the file, or if
/// an unused block lies between the damage and the records.
fn first_record_at_risk(journal: &[u8], offset: usize) -> Option<usize> {
    let sectors = journal.as_chunks::<SECTOR>().0;
    let end = end_of_records(journal);
    let damaged =
        sectors.get(offset / SECTOR).filter(|_| offset < end.next_multiple_of(PAGE) + PAGE)?;
    Some(field(damaged, FIRST_SECTOR) * SECTOR)
}

fn end_of_records(journal: &[u8]) -> usize {
    let generations = journal.as_chunks::<SECTOR>().0.iter().map(|it| field(it, GENERATION));
    let newest = generations.zip(1..).max().filter(|(generation, _)| *generation > 0);
    newest.map_or(0, |(_, sectors)| sectors * SECTOR)
}

fn field(sector: &[u8], at: usize) -> usize {
    u32::from_le_bytes(sector[at..at + 4].try_into().unwrap()) as usize
}

/// Offsets in a sector's header.
const GENERATION: usize = 8;
const FIRST_SECTOR: usize = 16;
