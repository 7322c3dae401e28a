//! The rows of the key space's table: what a commit writes, and how they are read again. `store.proto` has the layout.

use std::collections::VecDeque;

use prost::Message as _;

use super::Key;
use super::erased::Erased;
use super::history::{History, Logged, Position, Version};
use crate::knobs;
use crate::proto::store::{Change, Digest, Erased as ErasedRecord, Meta, Row};

pub(super) const FORMAT: u32 = 2;
const META: Position = Position { revision: 0, sequence: 0 };
const ERASED: Position = Position { revision: 0, sequence: 1 };
/// The digest's row sorts last, so that it shares its page with the changes that a commit appends.
const DIGEST: Position = Position { revision: i64::MAX, sequence: 0 };

/// The writes and removals that the table has yet to receive.
#[derive(Default)]
pub(super) struct Rows {
    /// The encoded rows for the next commit to the store, each with a length prefix.
    pending: Vec<u8>,
    /// The number of changes that deferred commits have added to `pending`.
    pending_changes: usize,
    /// The changes that readers have not been shown, with their revisions.
    changed: Vec<(i64, Key)>,
    /// Compacted rows, which are removed a few at a time. A key's deletion comes after its earlier versions, so that a
    /// restart in between brings none back.
    garbage: VecDeque<Position>,
    digest: Option<u64>,
}

/// What a table holds.
pub(super) struct Loaded {
    pub(super) meta: Meta,
    pub(super) history: History,
    pub(super) rows: Rows,
}

impl Rows {
    /// Reads all rows, in their order. A new table has format 0.
    pub(super) fn load(mut bytes: &[u8]) -> Result<Loaded, String> {
        let corrupt = |why: &dyn std::fmt::Display| {
            format!("the key space is corrupt ({why}); replace this member, or restore a backup")
        };
        let malformed = |error: prost::DecodeError| corrupt(&error);
        let mut meta = Meta::default();
        let mut rows = Self::default();
        let mut history = History::new(-1);
        while !bytes.is_empty() {
            let row = Row::decode_length_delimited(&mut bytes).map_err(malformed)?;
            match (Position { revision: row.revision, sequence: row.sequence }) {
                META => {
                    meta = Meta::decode(row.value()).map_err(malformed)?;
                    if !(1..=FORMAT).contains(&meta.format) {
                        return Err(format!(
                            "the key space has format {}, but this version reads 1 to {FORMAT}; upgrade it",
                            meta.format
                        ));
                    }
                    history = History::new(meta.compacted);
                }
                ERASED => {
                    let record = ErasedRecord::decode(row.value()).map_err(malformed)?;
                    history.set_erased(Erased(record));
                }
                DIGEST => rows.digest = Some(Digest::decode(row.value()).map_err(malformed)?.sum),
                at => {
                    push_change(&mut history, at, Change::decode(row.value()).map_err(malformed)?);
                }
            }
        }
        rows.discard(history.prune());
        if meta.format == FORMAT && rows.digest != Some(history.digest()) {
            let stored = rows.digest.unwrap_or_default();
            let found = history.digest();
            return Err(corrupt(&format_args!("digest {found:016x}, expected {stored:016x}")));
        }
        Ok(Loaded { meta, history, rows })
    }

    /// Saves the changes from a revision on.
    pub(super) fn save_changes(&mut self, history: &History, revision: i64) {
        let mut changes = history.log_from(revision).peekable();
        while let Some(logged @ Logged { key, .. }) = changes.next() {
            let at = logged.at();
            let mut change = Change { key: key.to_vec(), ..Change::default() };
            self.changed.push((at.revision, key.clone()));
            if !logged.is_deletion {
                let Version { created, number, lease, value, .. } = history.version(logged);
                change.create_revision = *created;
                change.version = *number;
                change.lease = *lease;
                change.value = value.to_vec();
            }
            let mut bytes = key.len();
            while logged.is_deletion
                && bytes < knobs::PACKED_BYTES.get()
                && let Some(Logged { key, .. }) =
                    changes.next_if(|next| next.is_deletion && next.at().revision == at.revision)
            {
                bytes += key.len() + 3;
                self.changed.push((at.revision, key.clone()));
                change.also_deleted.push(key.to_vec());
            }
            self.push(at, Some(change.encode_to_vec()));
        }
    }

    pub(super) fn save_meta(&mut self, meta: &Meta) {
        self.push(META, Some(meta.encode_to_vec()));
    }

    pub(super) fn save_erased(&mut self, erased: &Erased) {
        self.push(ERASED, Some(erased.0.encode_to_vec()));
    }

    /// Queues the rows of the versions that one compaction has dropped for removal.
    pub(super) fn discard(&mut self, mut dropped: Vec<Position>) {
        dropped.sort_unstable();
        self.garbage.extend(dropped);
    }

    pub(super) fn removals(&self) -> Vec<u8> {
        let mut removals = Self::default();
        self.garbage.iter().for_each(|at| removals.push(*at, None));
        removals.pending
    }

    pub(super) fn take_changed(&mut self) -> Vec<(i64, Key)> {
        self.pending_changes += self.changed.len();
        std::mem::take(&mut self.changed)
    }

    pub(super) fn pending_bytes(&self) -> usize {
        self.pending.len()
    }

    /// Ends a commit. It removes up to `removals` compacted rows, plus two for each change, so that removal outpaces
    /// the writers.
    pub(super) fn take(&mut self, digest: u64, removals: usize) -> (Vec<u8>, Vec<(i64, Key)>) {
        let changed = self.take_changed();
        for _ in 0..removals.saturating_add(2 * std::mem::take(&mut self.pending_changes)) {
            let Some(at) = self.garbage.pop_front() else { break };
            self.push(at, None);
        }
        if self.garbage.is_empty() {
            self.garbage.shrink_to_fit();
        }
        if self.digest.replace(digest) != Some(digest) {
            self.push(DIGEST, Some(Digest { sum: digest }.encode_to_vec()));
        }
        (std::mem::take(&mut self.pending), changed)
    }

    fn push(&mut self, Position { revision, sequence }: Position, value: Option<Vec<u8>>) {
        let row = Row { revision, sequence, value };
        row.encode_length_delimited(&mut self.pending).expect("a vector grows");
    }
}

fn push_change(history: &mut History, at: Position, change: Change) {
    let Change { key, create_revision: created, version: number, value, lease, also_deleted } =
        change;
    history.push(key, Version { at, created, number, lease, value: value.into() });
    for (key, sequence) in also_deleted.iter().zip(at.sequence + 1..) {
        history.push(&**key, Version { at: Position { sequence, ..at }, ..Version::default() });
    }
}
