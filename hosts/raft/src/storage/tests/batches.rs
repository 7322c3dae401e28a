//! The content of the fuzzer's batches. `number` is new in each step, so no two batches save the same value.

use lessor::{Checkpoint, Command, LeaseId, Proposal, Term, Ttl};
use raft::eraftpb::{ConfState, Entry, HardState, SnapshotMetadata};
use test_support::fuzz::Case;

use crate::codec::{decode_entry, to_postcard};
use crate::directory::Record;
use crate::lineage::Lineage;
use crate::rank::Rank;
use crate::storage::disk::{Batch, Voters};
use crate::storage::model::Model;
use crate::storage::ranks::Ranks;

/// The index of a snapshot that the lease store never gets.
const UNINSTALLED_INDEX: u64 = 900;

/// Up to three entries, which may replace uncommitted ones and span blocks.
pub(super) fn draw_entries<A>(
    case: &Case<A>,
    log: &Model,
    committed: u64,
    number: u64,
) -> Vec<Entry> {
    let uncommitted = log.last().saturating_sub(committed);
    let first = log.last() + 1 - case.below(uncommitted + 1) / 2;
    let entries = (0..=case.below(3)).map(|position| {
        let sequence = 10 * number + position;
        let command = if case.one_in(3) {
            let padding = Checkpoint { id: LeaseId::new(-1).unwrap(), remaining: None };
            Command::Checkpoint { checkpoints: vec![padding; case.pick(&[1, 300, 1_500])] }
        } else {
            Command::Grant {
                id: LeaseId::new(sequence.cast_signed()).unwrap(),
                ttl: Ttl::from_secs(9),
            }
        };
        let proposal = Proposal { term: Term(1), sequence, command };
        let data = if case.one_in(30) { Vec::new() } else { to_postcard(&proposal) };
        let entry =
            Entry { index: first + position, term: 1, data: data.into(), ..Entry::default() };
        case.say(|| format!("    with entry {}: {}", entry.index, describe(&entry)));
        entry
    });
    entries.collect()
}

/// Changes one value other than the entries. Each must reach the store even if the rest of its batch fits the journal.
pub(super) fn draw_metadata<A>(case: &Case<A>, log: &Model, number: u64, batch: &mut Batch) {
    let member = 1 + case.below(3);
    let start = u32::try_from(number).unwrap();
    let mut stores = log.stores.clone().unwrap_or_default();
    stores.open(member, start);
    let what = match case.below(7) {
        0 => {
            let commit = log.base.0;
            batch.hard_state =
                Some(HardState { term: number, vote: member, commit, ..HardState::default() });
            "a new term and vote"
        }
        1 => {
            batch.voters = Some(Voters::of(&snapshot(log.last(), number)));
            "new voters"
        }
        2 => {
            batch.stores = Some(stores);
            "new store IDs"
        }
        3 => {
            let record =
                case.pick(&[Record::Added, Record::Address("m:1".into()), Record::Removed]);
            batch.directory.insert(log.directory.clone()).update(member, number, &record);
            "a new directory"
        }
        4 => {
            batch.lineage = Some(Lineage::recovered_from(&stores));
            "a new lineage"
        }
        5 => {
            let own = case.pick(&[Rank::Nothing, Rank::Writes, Rank::Chosen]);
            batch.ranks = Some(Ranks { start, own, without: [(member, Rank::Writes)].into() });
            batch.waited = Some(case.pick(&[None, Some(std::time::Duration::from_millis(number))]));
            "new ranks and a new time waited"
        }
        _ if log.installing.is_some() => {
            batch.installing = Some(None);
            "the end of a snapshot's installation"
        }
        _ => {
            batch.installing = Some(Some(snapshot(UNINSTALLED_INDEX, number)));
            "the start of a snapshot's installation"
        }
    };
    case.say(|| format!("    with {what}"));
}

pub(super) fn snapshot(index: u64, number: u64) -> SnapshotMetadata {
    let mut snapshot = SnapshotMetadata { index, term: number, ..SnapshotMetadata::default() };
    snapshot.set_conf_state(ConfState::from(([1, number + 1], [number + 2])));
    snapshot
}

/// The index and the lease of each grant in a log.
pub(super) fn grants(log: &Model) -> impl Iterator<Item = (u64, i64)> {
    log.entries.iter().filter_map(|entry| Some((entry.index, granted(entry)?)))
}

pub(super) fn describe(entry: &Entry) -> String {
    match granted(entry) {
        Some(lease) => format!("a grant of lease {lease}"),
        None => format!("{} bytes with CRC {:08x}", entry.data.len(), crc32fast::hash(&entry.data)),
    }
}

fn granted(entry: &Entry) -> Option<i64> {
    let Command::Grant { id, .. } = decode_entry(entry).ok()?.proposal?.command else {
        return None;
    };
    Some(id.get())
}
