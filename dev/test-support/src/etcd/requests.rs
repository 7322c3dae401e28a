//! Random KV and watch requests, with every option. A few are invalid.

use lessor_etcd::proto::etcdserverpb::compare::TargetUnion;
use lessor_etcd::proto::etcdserverpb::request_op::Request;
use lessor_etcd::proto::etcdserverpb::{
    Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
    WatchCreateRequest,
};

use super::spec::{KeySpace, RESERVED_LEASE};

/// A client's random numbers, and the state for which it draws its requests.
pub trait Source {
    fn random(&self) -> u64;

    fn latest<T>(&self, read: impl FnOnce(&KeySpace) -> T) -> T;

    fn below(&self, bound: i64) -> i64 {
        (self.random() >> 1).cast_signed() % bound
    }

    fn one_in(&self, bound: i64) -> bool {
        self.below(bound) == 0
    }

    fn pick<T: Clone>(&self, choices: &[T]) -> T {
        choices[usize::try_from(self.random() % choices.len() as u64).unwrap()].clone()
    }
}

/// The names of locks sort before these, so only a range from `\0` covers their keys.
const KEYS: [&str; 6] = ["a", "b", "b\0", "c", "cc", "e"];

/// Picks a lease ID. There are few, so that they are reused.
pub fn lease(client: &impl Source) -> i64 {
    if client.one_in(15) { client.pick(&[0, RESERVED_LEASE]) } else { client.pick(&[1, 2, -3]) }
}

/// Picks a revision just before or after the current revision or the compaction revision.
pub fn revision(client: &impl Source) -> i64 {
    let (revision, compacted) = client.latest(|it| (it.revision(), it.compacted));
    let near = [revision, revision + 1, revision - client.below(9), revision - client.below(4)];
    if client.one_in(4) { compacted + client.below(3) - 1 } else { client.pick(&near) }
}

pub fn value(client: &impl Source) -> Vec<u8> {
    let length = client.pick(&[0, 1, 1, 6, 6, 6, 6, 6, 6, 6, 40, 250]);
    client.random().to_le_bytes().into_iter().cycle().take(length).collect()
}

pub fn put(client: &impl Source) -> PutRequest {
    let ignore_value = client.one_in(10);
    let ignore_lease = client.one_in(10);
    let is_given = |is_ignored: bool| !is_ignored || client.one_in(8);
    PutRequest {
        key: key(client),
        value: if is_given(ignore_value) { value(client) } else { Vec::new() },
        lease: if is_given(ignore_lease) && client.one_in(3) { lease(client) } else { 0 },
        prev_kv: client.one_in(2),
        ignore_value,
        ignore_lease,
    }
}

pub fn delete(client: &impl Source) -> DeleteRangeRequest {
    let key = if client.one_in(40) { vec![0] } else { key(client) };
    let range_end = if client.one_in(2) { range_end(client) } else { Vec::new() };
    DeleteRangeRequest { key, range_end, prev_kv: client.one_in(2) }
}

pub fn range(client: &impl Source) -> RangeRequest {
    let revision = |one_in| if client.one_in(one_in) { revision(client) } else { 0 };
    let choice = |count| if client.one_in(100) { count } else { client.below(count) };
    RangeRequest {
        key: if client.one_in(3) { vec![0] } else { key(client) },
        range_end: range_end(client),
        limit: client.pick(&[0, 0, 0, -1, 1, 1, 2, 3]),
        revision: revision(4),
        sort_order: choice(3).try_into().unwrap(),
        sort_target: choice(5).try_into().unwrap(),
        serializable: client.one_in(3),
        keys_only: client.one_in(6),
        count_only: client.one_in(10),
        min_mod_revision: revision(12),
        max_mod_revision: revision(12),
        min_create_revision: revision(12),
        max_create_revision: revision(12),
    }
}

pub fn txn(client: &impl Source) -> TxnRequest {
    let only_reads = client.one_in(4);
    let mut txn = level(client, only_reads, 3);
    if client.one_in(12) {
        // Enough scans to cross the limit on visits.
        let key = vec![0];
        let range_end = vec![0];
        let scan = RangeRequest { key, range_end, count_only: true, ..RangeRequest::default() };
        txn.success.splice(..0, vec![Request::RequestRange(scan).into(); 5]);
    }
    txn
}

pub fn watch(client: &impl Source) -> WatchCreateRequest {
    let (revision, compacted) = client.latest(|it| (it.revision(), it.compacted));
    let near = [revision - client.below(9), revision + client.below(9), compacted - 1];
    let filters = [&[][..], &[], &[], &[], &[], &[0], &[1], &[1, 7, 1], &[1, 0]];
    WatchCreateRequest {
        key: if client.one_in(5) { Vec::new() } else { key(client) },
        range_end: range_end(client),
        start_revision: client
            .pick(&[0, 0, compacted, compacted, compacted, near[0], near[1], near[2]]),
        progress_notify: client.one_in(2),
        filters: client.pick(&filters).into(),
        prev_kv: client.one_in(2),
        watch_id: client.pick(&[0, 0, 0, 0, 1, 2, 7, -2]),
        fragment: client.one_in(2),
    }
}

fn level(client: &impl Source, only_reads: bool, depth: u8) -> TxnRequest {
    let operation = |_| match client.below(100) {
        _ if only_reads => Request::RequestRange(range(client)).into(),
        0 => RequestOp::default(),
        1..18 if depth > 1 => Request::RequestTxn(level(client, false, depth - 1)).into(),
        18..35 => Request::RequestDeleteRange(delete(client)).into(),
        35..55 => Request::RequestRange(range(client)).into(),
        _ => Request::RequestPut(put(client)).into(),
    };
    let branch = |lengths| (0..client.pick(lengths)).map(operation).collect();
    TxnRequest {
        compare: (0..client.pick(&[0, 1, 1, 1, 2])).map(|_| compare(client)).collect(),
        success: branch(&[0, 1, 2, 2, 2, 3, 4]),
        failure: branch(&[0, 0, 1, 1, 2, 2, 3]),
    }
}

/// Draws a comparison whose operand is near the key's current state, so that each result is likely.
fn compare(client: &impl Source) -> Compare {
    let key = key(client);
    let target = client.pick(&[0, 1, 2, 3, 4]);
    let kv = client.latest(|it| it.get(&key).cloned()).unwrap_or_default();
    let offset = client.pick(&[0, 0, -1, 1]);
    let target_union = match if client.one_in(10) { client.pick(&[0, 3, 5]) } else { target } {
        0 => Some(TargetUnion::Version(kv.version + offset)),
        1 => Some(TargetUnion::CreateRevision(kv.create_revision + offset)),
        2 => Some(TargetUnion::ModRevision(kv.mod_revision + offset)),
        3 => Some(TargetUnion::Value(if offset == 0 { kv.value } else { value(client) })),
        4 => Some(TargetUnion::Lease(kv.lease + offset)),
        _ => None,
    };
    let range_end = if client.one_in(3) { range_end(client) } else { Vec::new() };
    Compare { result: client.pick(&[0, 0, 1, 2, 3]), target, key, range_end, target_union }
}

fn key(client: &impl Source) -> Vec<u8> {
    if client.one_in(150) { Vec::new() } else { client.pick(&KEYS).into() }
}

/// Draws a range end, which may sort before the key. A long one brings a request near the size limits.
fn range_end(client: &impl Source) -> Vec<u8> {
    if client.one_in(7) {
        return vec![b'd'; 130];
    }
    client.pick(&["", "", "\0", "\0", "c", "d", "f"]).into()
}
