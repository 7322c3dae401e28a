//! Whether a transaction is cheap enough to run on an async thread.

use lessor::{Change, Write};
use prost::Message as _;

use super::{HISTORY_SHARE, Key, KeyRange, KeySpace, Version};
use crate::knobs;
use crate::proto::etcdserverpb::TxnRequest;
use crate::proto::etcdserverpb::request_op::Request;
use crate::proto::store::Command;
use crate::proto::store::command::Kind;

/// The fixed cost of each change, operation and visited key. It equals what a deletion adds to the history, besides the
/// key and the value.
const STEP_BYTES: usize = 512;

impl KeySpace {
    /// Whether these changes take at most about a millisecond, and cannot start a compaction.
    pub(crate) fn is_cheap(&self, changes: &[Change]) -> bool {
        let mut cost = Cost { space: self, bytes: 0 };
        changes.iter().try_for_each(|change| cost.change(change)).is_some()
    }
}

/// An upper bound on the bytes that changes touch, and on the bytes that they turn into old versions. Each method
/// returns `None` as soon as the changes are too expensive.
struct Cost<'a> {
    space: &'a KeySpace,
    bytes: usize,
}

impl Cost<'_> {
    fn change(&mut self, change: &Change) -> Option<()> {
        let history = &self.space.history;
        match change {
            Change::Write(Write::PutLease(_)) => self.step(0),
            Change::Write(Write::PutItem(item, _) | Write::DeleteItem(item)) => {
                self.step(item.key().len())
            }
            Change::Write(Write::DeleteLease(id)) => {
                self.step(0)?;
                history.attached(id.get()).try_for_each(|key| self.range(key, &[]))
            }
            Change::RangeDelete(delete) => {
                delete.items.iter().try_for_each(|item| self.step(item.key().len()))
            }
            Change::Host(_, command) => {
                // A later change may delete what this one writes, which stores its keys again.
                self.step(2 * command.payload.len())?;
                let Command { kind, quota, .. } = Command::decode(&*command.payload).ok()?;
                match kind? {
                    Kind::Put(put) => self.range(&put.key, &[])?,
                    Kind::Txn(txn) => self.txn(&txn)?,
                    Kind::Compact(_) | Kind::Publish(_) | Kind::Membership(_) => return None,
                }
                (history.dead_bytes() + self.bytes as u64 <= quota / HISTORY_SHARE).then_some(())
            }
            Change::HostState(_) => None,
        }
    }

    fn txn(&mut self, txn: &TxnRequest) -> Option<()> {
        txn.compare.iter().try_for_each(|it| self.range(&it.key, &it.range_end))?;
        for request in txn.success.iter().chain(&txn.failure).filter_map(|it| it.request.as_ref()) {
            match request {
                Request::RequestPut(put) => self.range(&put.key, &[])?,
                Request::RequestDeleteRange(it) => self.range(&it.key, &it.range_end)?,
                // The sizes of older versions are not known here.
                Request::RequestRange(it) if it.revision > 0 => return None,
                Request::RequestRange(it) => self.range(&it.key, &it.range_end)?,
                Request::RequestTxn(nested) => self.txn(nested)?,
            }
        }
        Some(())
    }

    fn range(&mut self, key: &[u8], end: &[u8]) -> Option<()> {
        self.step(0)?;
        let history = &self.space.history;
        let bytes = |(key, version): (&Key, &Version)| 2 * key.len() + version.value.len();
        let mut entries = history.scan(KeyRange::new(key, end), history.revision());
        entries.try_for_each(|entry| self.step(entry.map_or(0, bytes)))
    }

    fn step(&mut self, bytes: usize) -> Option<()> {
        self.bytes += STEP_BYTES + bytes;
        (self.bytes <= knobs::DEFERRED_BYTES.get()).then_some(())
    }
}
