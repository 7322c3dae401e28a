use std::collections::BTreeMap;

use prost::Message as _;

use super::*;
use crate::NodeLimits;
use crate::proto::etcdserverpb::{CompactionRequest, DeleteRangeRequest, PutRequest, RangeRequest};
use crate::proto::store::{Change, Row};

const QUOTA: u64 = 32 << 10;

pub(crate) fn put(key: &str, bytes: usize, lease: i64) -> Request {
    Request::RequestPut(PutRequest {
        key: key.into(),
        value: vec![0; bytes],
        lease,
        ..PutRequest::default()
    })
}

pub(crate) fn delete(key: &str, end: &str) -> Request {
    Request::RequestDeleteRange(DeleteRangeRequest {
        key: key.into(),
        range_end: end.into(),
        prev_kv: true,
    })
}

fn txn(requests: impl IntoIterator<Item = Request>) -> TxnRequest {
    TxnRequest { success: requests.into_iter().map(Into::into).collect(), ..TxnRequest::default() }
}

pub(crate) fn run(space: &mut KeySpace, requests: impl IntoIterator<Item = Request>) -> Refusal {
    space.handle_command(Kind::Txn(txn(requests)), QUOTA, Cause::Request).refusal()
}

fn load(rows: &[u8], leases: BTreeSet<i64>) -> Result<KeySpace, String> {
    KeySpace::load(rows, leases)
}

#[derive(Default)]
struct Table(BTreeMap<(i64, u32), Row>);

impl Table {
    fn write(&mut self, mut rows: &[u8]) {
        while !rows.is_empty() {
            let row = Row::decode_length_delimited(&mut rows).unwrap();
            self.0.insert((row.revision, row.sequence), row);
        }
    }

    fn read(&self) -> Vec<u8> {
        self.0
            .values()
            .filter(|row| row.value.is_some())
            .flat_map(Row::encode_length_delimited_to_vec)
            .collect()
    }
}

/// A member that restarts or installs a snapshot must decide as the others do, also on the quota and on compaction.
#[test]
fn a_key_space_loaded_from_its_rows_behaves_like_the_original() {
    let mut space = load(&[], BTreeSet::new()).unwrap();
    let mut table = Table::default();
    table.write(&space.take_rows().0);
    let mut random = 1_u32;
    let mut refusals = BTreeSet::new();
    let mut below = |bound: u16| {
        random = random.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        u16::try_from(random >> 16).unwrap() % bound
    };
    for _ in 0..3_000 {
        let mut loaded = load(&table.read(), space.leases.clone()).unwrap();
        let choice = below(20);
        let key = below(40).to_string();
        let lease = i64::from(below(3));
        let command = match below(12) {
            0 => Kind::Compact(CompactionRequest {
                revision: space.history.revision() - lease,
                physical: false,
            }),
            1 => Kind::Txn(txn([delete(&key, "")])),
            2 if below(9) == 0 => {
                Kind::Txn(txn([put("a", 1, 0), delete(&key, "\0"), put(&key, 1, lease)]))
            }
            _ => Kind::Txn(txn([put(&key, below(4_000).into(), lease), put("a", 1, 0)])),
        };
        let [original, copy] = [&mut space, &mut loaded].map(|space| {
            match choice {
                0 if lease > 0 => space.handle_revoked(lease),
                1..5 => drop(space.handle_granted(lease)),
                _ => {}
            }
            (
                space.handle_command(command.clone(), QUOTA, Cause::Request),
                space.take_rows().0,
                space.live_bytes(),
                space.history.dead_bytes(),
            )
        });
        assert_eq!(original, copy);
        let history = &space.history;
        let is_trimmed = history.dead_bytes() <= QUOTA / HISTORY_SHARE
            || history.compacted() == history.revision();
        // A revoke carries no quota, so what it deletes is trimmed by the next write.
        assert!(is_trimmed || matches!(command, Kind::Compact(_)));
        refusals.insert(original.0.refusal());
        table.write(&original.1);
    }
    assert!(refusals.is_superset(
        &[Refusal::None, Refusal::NoSpace, Refusal::LeaseNotFound, Refusal::Compacted].into()
    ));
}

#[test]
fn a_full_key_space_refuses_only_growth() {
    let mut space = KeySpace::new();
    assert_eq!(run(&mut space, [put("a", 20_000, 0), put("b", 10_000, 0)]), Refusal::None);
    assert_eq!(run(&mut space, [delete("b", ""), put("c", 11_000, 0)]), Refusal::NoSpace);
    assert!(
        space.has_refused()
            && space.history.revision() == 2
            && space.history.get(b"b", 9).is_some()
    );
    assert_eq!(run(&mut space, [put("a", 20_000, 0)]), Refusal::None);
    assert_eq!(run(&mut space, [delete("b", "")]), Refusal::None);
    assert!(!space.has_refused());
}

#[test]
fn a_transaction_with_too_large_a_response_changes_nothing() {
    let mut space = KeySpace::new();
    space.take_rows();
    let get = Request::RequestRange(RangeRequest { key: "a".into(), ..RangeRequest::default() });
    let large = txn([put("a", 1 << 20, 0)].into_iter().chain(vec![get; 64]));
    assert_eq!(
        space.handle_command(Kind::Txn(large), 1 << 30, Cause::Request).refusal(),
        Refusal::TooExpensive
    );
    assert_eq!(
        (space.history.revision(), space.live_bytes(), space.take_rows().0),
        (1, 0, Vec::new())
    );
}

#[test]
fn keys_whose_lease_ended_without_this_host_are_deleted_on_load() {
    let mut space = load(&[], [7].into()).unwrap();
    run(&mut space, [put("a", 1, 7), put("b", 1, 0)]);
    let loaded = load(&space.take_rows().0, BTreeSet::new()).unwrap();
    assert_eq!((loaded.history.revision(), loaded.history.live_keys()), (3, 1));
}

#[test]
fn a_newer_format_is_refused() {
    let value = Some(Meta { format: 3, ..Meta::default() }.encode_to_vec());
    let rows = Row { revision: 0, sequence: 0, value }.encode_length_delimited_to_vec();
    assert!(load(&rows, BTreeSet::new()).err().unwrap().contains("format 3"));
}

#[test]
fn a_lost_or_altered_row_is_refused() {
    let mut space = load(&[], BTreeSet::new()).unwrap();
    let mut table = Table::default();
    for request in [put("a", 1, 0), put("b", 1, 0), delete("a", "c"), put("a", 2, 0)] {
        run(&mut space, [request]);
    }
    table.write(&space.take_rows().0);
    assert_eq!(
        load(&table.read(), BTreeSet::new()).unwrap().history.digest(),
        space.history.digest()
    );
    for at in Vec::from_iter(table.0.keys().copied().filter(|(revision, _)| *revision > 0)) {
        let row = table.0.remove(&at).unwrap();
        assert!(load(&table.read(), BTreeSet::new()).err().unwrap().contains("digest"), "{at:?}");
        table.0.insert(at, row);
    }
    let altered = Change { key: "a".into(), create_revision: 5, version: 1, ..Change::default() };
    table.0.get_mut(&(5, 0)).unwrap().value = Some(altered.encode_to_vec());
    assert!(load(&table.read(), BTreeSet::new()).err().unwrap().contains("digest"));
}

/// The work of a commit is bounded by its own changes, and a restart between two removals changes nothing.
#[test]
fn a_large_revoke_writes_few_rows_and_its_compaction_is_spread_over_commits() {
    lessor::internal::knobs::set([(knobs::REMOVED_ROWS.name.to_owned(), 7)].into());
    let mut space = KeySpace::load(&[], [7].into()).unwrap();
    let mut table = Table::default();
    let puts = txn((0..100).rev().map(|key| put(&key.to_string(), 1, 7)));
    space.handle_command(Kind::Txn(puts), 1 << 30, Cause::Request);
    table.write(&space.take_rows().0);
    let before = table.0.len();
    space.handle_revoked(7);
    table.write(&space.take_rows().0);
    assert_eq!(table.0.len(), before + 1);

    run(&mut space, [put("a", 1, 0)]);
    assert_eq!(space.history.compacted(), 4);
    let stored = |table: &Table| table.0.values().filter(|row| row.value.is_some()).count();
    for _ in 0..15 {
        let before = stored(&table);
        table.write(&space.take_rows().0);
        assert!(before <= stored(&table) + 9);
        let loaded = KeySpace::load(&table.read(), BTreeSet::new()).unwrap();
        assert_eq!((loaded.history.live_keys(), loaded.history.dead_bytes()), (1, 0));
        if stored(&table) % 2 == 0 {
            space = loaded;
        }
    }
    assert_eq!(stored(&table), 4, "three rows about the key space, and one key");
}

#[test]
fn an_advanced_key_space_keeps_its_keys_and_no_history() {
    let mut space = load(&[], BTreeSet::new()).unwrap();
    let mut table = Table::default();
    for request in [put("a", 1, 0), put("b", 1, 0), delete("b", "")] {
        run(&mut space, [request]);
    }
    space.advance(1_000);
    table.write(&space.take_all_rows());
    let mut space = load(&table.read(), BTreeSet::new()).unwrap();
    let history = &space.history;
    assert_eq!((history.revision(), history.compacted(), history.dead_bytes()), (1_000, 1_000, 0));
    assert!(!history.was_quiet(KeyRange::new(b"a", b""), 5, true, &mut 0));
    run(&mut space, [put("a", 1, 0)]);
    let version = space.history.get(b"a", i64::MAX).unwrap();
    assert_eq!((version.created, version.at.revision), (2, 1_001));
}

#[test]
fn transactions_are_limited_in_length_depth_and_size() {
    let limits = NodeLimits::default();
    let puts = |count: usize, prefix: usize| {
        txn((0..count).map(|key| put(&format!("{prefix}/{key}"), 0, 0)))
    };
    let nested = |depth| (1..depth).fold(puts(1, 0), |inner, _| Request::RequestTxn(inner).into());
    let wide = |count| txn((0..count).map(|prefix| Request::RequestTxn(puts(63, prefix))));
    assert_eq!(
        [puts(128, 0), nested(16), wide(16)].map(|txn| validate(&txn, &limits)),
        [Ok(()); 3]
    );
    assert_eq!(validate(&puts(129, 0), &limits), Err(crate::Error::TooManyOperations));
    assert_eq!(
        [nested(17), wide(17)].map(|txn| validate(&txn, &limits)),
        [Err(crate::Error::TooComplex); 2]
    );
}

#[test]
fn the_lease_for_read_indexes_takes_no_key() {
    let mut space = KeySpace::new();
    let lease = READ_INDEX.lease().get();
    space.handle_granted(lease);
    assert_eq!(run(&mut space, [put("a", 1, lease)]), Refusal::LeaseNotFound);
}

#[test]
fn only_small_commands_that_compact_nothing_are_cheap() {
    let mut space = KeySpace::new();
    let is_cheap = |space: &KeySpace, request: Request, quota| {
        let command = crate::proto::store::Command {
            kind: Some(Kind::Txn(request.into())),
            quota,
            ..Default::default()
        };
        let command =
            lessor::HostCommand { payload: command.encode_to_vec(), ..Default::default() };
        space.is_cheap(&[lessor::Change::Host(lessor::LogIndex(1), command.into())])
    };
    space.handle_granted(7);
    for key in 0..2_000 {
        let put = Kind::Txn(put(&format!("many/{key}"), 1, 7).into());
        space.handle_command(put, u64::MAX, Cause::Request);
    }
    assert!(is_cheap(&space, put("a", 100, 0), u64::MAX));
    assert!(is_cheap(&space, delete("many/10", "many/11"), u64::MAX));
    assert!(!is_cheap(&space, put("a", 1 << 20, 0), u64::MAX));
    assert!(!is_cheap(&space, delete("many/", "many0"), u64::MAX));
    assert!(!is_cheap(&space, delete("many/10", "many/11"), QUOTA));
    let revoke = lessor::Write::DeleteLease(lessor::LeaseId::new(7).unwrap());
    assert!(!space.is_cheap(&[lessor::Change::Write(revoke)]));
}
