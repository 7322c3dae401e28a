//! Random requests, valid and not.

use lessor_etcd::proto::etcdserverpb::compare::TargetUnion;
use lessor_etcd::proto::etcdserverpb::request_op::Request;
use lessor_etcd::proto::etcdserverpb::{
    Compare, DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest,
    WatchCreateRequest,
};
use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng as _, SeedableRng as _};

/// There must be at most twelve keys, because Go's sort is stable only up to that length.
const KEYS: [&[u8]; 10] = [b"\0", b"a", b"a\0", b"ab", b"b", b"b/1", b"b/2", b"c", b"d", b"\xff"];

pub(crate) struct Requests {
    random: ChaCha8Rng,
    /// The current revision, around which requests pick theirs.
    pub(crate) revision: i64,
    /// Whether the current transaction may delete.
    deletes: bool,
}

impl Requests {
    pub(crate) fn new(seed: u64) -> Self {
        Self { random: ChaCha8Rng::seed_from_u64(seed), revision: 1, deletes: false }
    }

    pub(crate) fn below(&mut self, bound: u16) -> u16 {
        u16::try_from(self.random.next_u32() % u32::from(bound)).expect("it is below the bound")
    }

    pub(crate) fn one_in(&mut self, count: u16) -> bool {
        self.below(count) == 0
    }

    pub(crate) fn pick<T: Clone>(&mut self, choices: &[T]) -> T {
        choices[self.random.next_u32() as usize % choices.len()].clone()
    }

    pub(crate) fn lease(&mut self) -> i64 {
        self.pick(&[1, 2, 3, -4, i64::MAX])
    }

    pub(crate) fn some_revision(&mut self) -> i64 {
        if self.one_in(30) {
            self.pick(&[-1, 0, 1])
        } else {
            (self.revision + 2 - i64::from(self.below(24))).max(0)
        }
    }

    pub(crate) fn put(&mut self) -> PutRequest {
        let ignore_value = self.one_in(12);
        let ignore_lease = self.one_in(12);
        PutRequest {
            key: self.key(),
            value: if ignore_value && !self.one_in(9) { Vec::new() } else { self.value() },
            lease: if self.one_in(if ignore_lease { 9 } else { 3 }) { self.lease() } else { 0 },
            prev_kv: self.one_in(2),
            ignore_value,
            ignore_lease,
        }
    }

    pub(crate) fn range(&mut self) -> RangeRequest {
        RangeRequest {
            key: self.key(),
            range_end: self.end(),
            limit: self.pick(&[0, 0, 0, -1, 1, 2, 5]),
            revision: self.revision_one_in(4),
            sort_order: self.pick(&[0, 0, 1, 2]),
            sort_target: self.pick(&[0, 0, 1, 2, 3, 4]),
            serializable: self.one_in(4),
            keys_only: self.one_in(5),
            count_only: self.one_in(8),
            min_mod_revision: self.revision_one_in(10),
            max_mod_revision: self.revision_one_in(10),
            min_create_revision: self.revision_one_in(10),
            max_create_revision: self.revision_one_in(10),
        }
    }

    pub(crate) fn delete(&mut self) -> DeleteRangeRequest {
        let range_end = if self.one_in(3) { self.end() } else { Vec::new() };
        DeleteRangeRequest { key: self.key(), range_end, prev_kv: self.one_in(2) }
    }

    /// etcd panics if a put keeps the value or lease of a key that its transaction has deleted. So a transaction has
    /// either such puts or deletes.
    pub(crate) fn txn(&mut self) -> TxnRequest {
        self.deletes = self.one_in(2);
        self.nested(2)
    }

    fn nested(&mut self, depth: u8) -> TxnRequest {
        TxnRequest {
            compare: (0..self.below(3)).map(|_| self.compare()).collect(),
            success: (0..self.below(4)).map(|_| self.operation(depth)).collect(),
            failure: (0..self.below(4)).map(|_| self.operation(depth)).collect(),
        }
    }

    pub(crate) fn watch(&mut self) -> WatchCreateRequest {
        WatchCreateRequest {
            key: self.key(),
            range_end: self.end(),
            start_revision: self.revision_one_in(2).clamp(0, self.revision),
            filters: self.pick(&[vec![], vec![], vec![], vec![0], vec![1]]),
            prev_kv: self.one_in(2),
            watch_id: self.pick(&[0, 0, 0, 7, 1_000_000]),
            ..WatchCreateRequest::default()
        }
    }

    fn operation(&mut self, depth: u8) -> RequestOp {
        match self.below(8) {
            0 if depth > 0 => Request::RequestTxn(self.nested(depth - 1)),
            1 | 2 if self.deletes => Request::RequestDeleteRange(self.delete()),
            2..5 => Request::RequestRange(self.range()),
            _ if self.deletes => Request::RequestPut(PutRequest {
                ignore_value: false,
                ignore_lease: false,
                ..self.put()
            }),
            _ => Request::RequestPut(self.put()),
        }
        .into()
    }

    fn compare(&mut self) -> Compare {
        let operands = [
            TargetUnion::Version(self.below(3).into()),
            TargetUnion::CreateRevision(self.revision_one_in(2)),
            TargetUnion::ModRevision(self.revision_one_in(2)),
            TargetUnion::Value(self.value()),
            TargetUnion::Lease(self.pick(&[0, 1, -4])),
        ];
        let target = self.below(5);
        let operand = if self.one_in(20) {
            self.pick(&operands)
        } else {
            operands[usize::from(target)].clone()
        };
        Compare {
            result: self.below(4).into(),
            target: target.into(),
            key: self.key(),
            range_end: if self.one_in(4) { self.end() } else { Vec::new() },
            target_union: (!self.one_in(20)).then_some(operand),
        }
    }

    fn key(&mut self) -> Vec<u8> {
        if self.one_in(200) { Vec::new() } else { self.pick(&KEYS).into() }
    }

    fn end(&mut self) -> Vec<u8> {
        if self.one_in(3) { Vec::new() } else { self.key() }
    }

    fn value(&mut self) -> Vec<u8> {
        self.pick(&["", "1", "2", "10"]).into()
    }

    fn revision_one_in(&mut self, count: u16) -> i64 {
        if self.one_in(count) { self.some_revision() } else { 0 }
    }
}
