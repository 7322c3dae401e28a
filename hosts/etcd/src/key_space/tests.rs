use std::collections::BTreeMap;

use super::*;
use crate::NodeLimits;
use crate::proto::etcdserverpb::{CompactionRequest, DeleteRangeRequest, PutRequest, RangeRequest};

const QUOTA: u64 = 32 << 10;

fn put(key: &str, bytes: usize, lease: i64) -> Request {
    Request::RequestPut(PutRequest {
        key: key.into(),
        value: vec![0; bytes],
        lease,
        ..PutRequest::default()
    })
}

fn delete(key: &str, end: &str) -> Request {
    Request::RequestDeleteRange(DeleteRangeRequest {
        key: key.into(),
        range_end: end.into(),
        prev_kv: true,
    })
}

fn txn(requests: impl IntoIterator<Item = Request>) -> TxnRequest {
    TxnRequest { success: requests.into_iter().map(Into::into).collect(), ..TxnRequest::default() }
}

fn run(space: &mut KeySpace, requests: impl IntoIterator<Item = Request>) -> Refusal {
    space.handle_command(Kind::Txn(txn(requests)), QUOTA).refusal()
}

fn load(rows: &[u8], leases: BTreeSet<i64>) -> Result<KeySpace, String> {
    KeySpace::load(rows, leases, StoreLimits::default())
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
    let (mut space, mut table) = (load(&[], BTreeSet::new()).unwrap(), Table::default());
    table.write(&space.take_rows());
    let (mut random, mut refusals) = (1_u32, BTreeSet::new());
    let mut below = |bound: u16| {
        random = random.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        u16::try_from(random >> 16).unwrap() % bound
    };
    for _ in 0..3_000 {
        let mut loaded = load(&table.read(), space.leases.clone()).unwrap();
        let (choice, key, lease) = (below(20), below(40).to_string(), i64::from(below(3)));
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
                1..5 => space.handle_granted(lease),
                _ => {}
            }
            (
                space.handle_command(command.clone(), QUOTA),
                space.take_rows(),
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
    let mut space = KeySpace::new(StoreLimits::default());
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
    let mut space = KeySpace::new(StoreLimits::default());
    let get = Request::RequestRange(RangeRequest { key: "a".into(), ..RangeRequest::default() });
    let large = txn([put("a", 1 << 20, 0)].into_iter().chain(vec![get; 64]));
    assert_eq!(space.handle_command(Kind::Txn(large), 1 << 30).refusal(), Refusal::TooExpensive);
    assert_eq!(
        (space.history.revision(), space.live_bytes(), space.take_rows()),
        (1, 0, Vec::new())
    );
}

#[test]
fn keys_whose_lease_ended_without_this_host_are_deleted_on_load() {
    let mut space = load(&[], [7].into()).unwrap();
    run(&mut space, [put("a", 1, 7), put("b", 1, 0)]);
    let loaded = load(&space.take_rows(), BTreeSet::new()).unwrap();
    assert_eq!((loaded.history.revision(), loaded.history.live_keys()), (3, 1));
}

#[test]
fn a_newer_format_is_refused() {
    let mut rows = Vec::new();
    push_row(
        &mut rows,
        Position::default(),
        Some(Meta { format: 2, ..Meta::default() }.encode_to_vec()),
    );
    assert!(load(&rows, BTreeSet::new()).err().unwrap().contains("format 2"));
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
fn a_current_watch_gets_the_events_that_are_compacted_before_its_next_poll() {
    use crate::proto::etcdserverpb::WatchCreateRequest;
    use crate::proto::etcdserverpb::watch_request::RequestUnion::CreateRequest;
    use crate::watches::{Polled, Watches};

    let (mut space, mut watches) =
        (KeySpace::new(StoreLimits::default()), Watches::new(1 << 20, NodeLimits::default()));
    let mut watch = |space: &KeySpace, start_revision: Option<i64>| {
        let view = View { history: &space.history, revision: space.history.revision() };
        if let Some(start_revision) = start_revision {
            let request = WatchCreateRequest {
                key: "a".into(),
                start_revision,
                ..WatchCreateRequest::default()
            };
            watches.handle_request(view.revision, CreateRequest(request));
        }
        while watches.advance(view) == Polled::Responded {}
        let responses = std::iter::from_fn(|| watches.poll_response()).filter(|it| !it.created);
        Vec::from_iter(responses.map(|it| (it.events.len(), it.compact_revision)))
    };
    assert_eq!(watch(&space, Some(0)), []);
    for key in ["a", "b", "a", "b"] {
        run(&mut space, [put(key, 1, 0)]);
    }
    space.compact(5).unwrap();
    assert_eq!(watch(&space, None), [(2, 0)]);
    assert_eq!(watch(&space, Some(4)), [(0, 5)], "a new watch is refused");
}

#[test]
fn the_lease_for_read_indexes_takes_no_key() {
    let (mut space, lease) = (KeySpace::new(StoreLimits::default()), READ_INDEX.lease().get());
    space.handle_granted(lease);
    assert_eq!(run(&mut space, [put("a", 1, lease)]), Refusal::LeaseNotFound);
}

#[test]
fn a_watch_with_a_batch_size_of_zero_gets_a_revision_at_a_time() {
    use crate::proto::etcdserverpb::WatchCreateRequest;
    use crate::proto::etcdserverpb::watch_request::RequestUnion::CreateRequest;
    use crate::watches::{Polled, Watches};

    let mut space = KeySpace::new(StoreLimits::default());
    let mut watches = Watches::new(0, NodeLimits::default());
    let request =
        WatchCreateRequest { key: "a".into(), range_end: "b".into(), ..Default::default() };
    watches.handle_request(1, CreateRequest(request));
    for key in ["a", "z", "a"] {
        run(&mut space, [put(key, 1, 0)]);
    }
    while watches.advance(View { history: &space.history, revision: 4 }) == Polled::Responded {}
    let responses = std::iter::from_fn(|| watches.poll_response()).filter(|it| !it.created);
    assert_eq!(Vec::from_iter(responses.map(|it| it.events.len())), [1, 1]);
}
