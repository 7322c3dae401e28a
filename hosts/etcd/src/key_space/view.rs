//! Reads of the key space at one revision.

use std::cmp::Ordering;

use super::KeyRange;
use super::history::{History, Key, Version};
use crate::knobs::refusing::{READ_BYTES, SPARE_VISITS, WRITE_BYTES};
use crate::knobs::{SMALL_READ_BYTES, SMALL_READ_KEYS};
use crate::proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use crate::proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use crate::proto::etcdserverpb::{Compare, RangeRequest, RangeResponse};
use crate::proto::header_at;
use crate::proto::mvccpb::KeyValue;
use crate::proto::store::reply::Refusal;

/// The history up to `revision`. Later changes are not durable yet.
#[derive(Clone, Copy)]
pub(crate) struct View<'a> {
    pub(crate) history: &'a History,
    pub(crate) revision: i64,
}

/// The work that one request may still do.
pub(crate) struct Budget {
    keys: usize,
    bytes: usize,
}

impl Budget {
    /// Returns a budget that is small enough for a read on an async thread.
    pub(crate) fn small() -> Self {
        let keys = SMALL_READ_KEYS.get().min(SPARE_VISITS.get());
        Self { keys, bytes: SMALL_READ_BYTES.get().min(READ_BYTES.get()) }
    }

    pub(crate) fn for_read(history: &History) -> Self {
        Self::full(history, READ_BYTES.get())
    }

    fn full(history: &History, bytes: usize) -> Self {
        Self { keys: history.indexed_keys() * 4 + SPARE_VISITS.get(), bytes }
    }

    pub(crate) fn visit(&mut self) -> Result<(), Refusal> {
        self.keys = self.keys.checked_sub(1).ok_or(Refusal::TooExpensive)?;
        Ok(())
    }

    pub(crate) fn for_write(history: &History) -> Self {
        Self::full(history, WRITE_BYTES.get())
    }

    pub(crate) fn send(&mut self, found: KeyValue) -> Result<KeyValue, Refusal> {
        self.touch(found.key.len() + found.value.len() + 32).map(|()| found)
    }

    /// Counts bytes that are copied or compared.
    fn touch(&mut self, bytes: usize) -> Result<(), Refusal> {
        self.bytes = self.bytes.checked_sub(bytes).ok_or(Refusal::TooExpensive)?;
        Ok(())
    }
}

impl<'a> View<'a> {
    pub(crate) fn get(self, key: &[u8]) -> Option<&'a Version> {
        self.history.get(key, self.revision)
    }

    pub(crate) fn keys(
        self,
        range: KeyRange<'_>,
    ) -> impl Iterator<Item = (&'a Key, &'a Version)> + use<'a> {
        self.history.scan(range, self.revision).flatten()
    }

    /// Whether a transaction may read at this revision, where 0 is the current one.
    pub(crate) fn check_revision(self, revision: i64) -> Result<(), Refusal> {
        if revision > self.revision {
            return Err(Refusal::FutureRevision);
        }
        if revision != 0 && revision < self.history.compacted() {
            return Err(Refusal::Compacted);
        }
        Ok(())
    }

    pub(crate) fn range(
        self,
        request: &RangeRequest,
        budget: &mut Budget,
    ) -> Result<RangeResponse, Refusal> {
        let revision = if request.revision > 0 { request.revision } else { self.revision };
        let limit =
            usize::try_from(request.limit).ok().filter(|limit| *limit > 0).unwrap_or(usize::MAX);
        // As in etcd 3.5, a sort target without an order sorts only the first keys.
        let needs_all = request.sort_order() != SortOrder::None || has_filter(request);
        let wanted = if needs_all { usize::MAX } else { limit.saturating_add(1) };
        let mut found = Vec::new();
        let mut count = 0;
        for entry in self.history.scan(KeyRange::new(&request.key, &request.range_end), revision) {
            budget.visit()?;
            let Some((key, version)) = entry else { continue };
            count += 1;
            if !request.count_only && found.len() < wanted && passes_filter(request, version) {
                if request.sort_target() == SortTarget::Value {
                    budget.touch(version.value.len())?;
                }
                found.push((key, version));
            }
        }
        match (request.sort_target(), request.sort_order()) {
            (SortTarget::Key, SortOrder::Descend) => found.reverse(),
            (SortTarget::Key, _) => {}
            (target, SortOrder::Descend) => {
                found.sort_by(|one, other| compare_by(target, other.1, one.1));
            }
            (target, _) => found.sort_by(|one, other| compare_by(target, one.1, other.1)),
        }
        let more = found.len() > limit;
        let kvs = found.into_iter().take(limit).map(|(key, version)| {
            budget.send(if request.keys_only {
                version.without_value(key)
            } else {
                version.to_proto(key)
            })
        });
        Ok(RangeResponse {
            header: header_at(self.revision),
            kvs: kvs.collect::<Result<_, _>>()?,
            more,
            count,
        })
    }

    /// Whether every key of the comparison's range satisfies it. A missing key has zeros and no value.
    pub(crate) fn satisfies(self, compare: &Compare, budget: &mut Budget) -> Result<bool, Refusal> {
        let mut is_missing = true;
        for entry in
            self.history.scan(KeyRange::new(&compare.key, &compare.range_end), self.revision)
        {
            budget.visit()?;
            let Some((_, version)) = entry else { continue };
            is_missing = false;
            if let Some(TargetUnion::Value(value)) = &compare.target_union {
                budget.touch(value.len().min(version.value.len()))?;
            }
            if !holds(compare, version) {
                return Ok(false);
            }
        }
        Ok(!is_missing
            || compare.target() != CompareTarget::Value && holds(compare, &Version::default()))
    }
}

fn has_filter(request: &RangeRequest) -> bool {
    let RangeRequest {
        min_mod_revision,
        max_mod_revision,
        min_create_revision,
        max_create_revision,
        ..
    } = *request;
    [min_mod_revision, max_mod_revision, min_create_revision, max_create_revision] != [0; 4]
}

fn passes_filter(request: &RangeRequest, version: &Version) -> bool {
    let within = |revision, min, max| revision >= min && (max == 0 || revision <= max);
    within(version.at.revision, request.min_mod_revision, request.max_mod_revision)
        && within(version.created, request.min_create_revision, request.max_create_revision)
}

/// Compares two versions by the sort target. `Key` compares as equal, because the keys are in order already.
fn compare_by(target: SortTarget, one: &Version, other: &Version) -> Ordering {
    match target {
        SortTarget::Key => Ordering::Equal,
        SortTarget::Version => one.number.cmp(&other.number),
        SortTarget::Create => one.created.cmp(&other.created),
        SortTarget::Mod => one.at.revision.cmp(&other.at.revision),
        SortTarget::Value => one.value.cmp(&other.value),
    }
}

/// An operand that does not match the target counts as zero, or as empty.
fn holds(compare: &Compare, version: &Version) -> bool {
    let (number, value) = match (compare.target(), &compare.target_union) {
        (CompareTarget::Version, Some(TargetUnion::Version(number)))
        | (CompareTarget::Create, Some(TargetUnion::CreateRevision(number)))
        | (CompareTarget::Mod, Some(TargetUnion::ModRevision(number)))
        | (CompareTarget::Lease, Some(TargetUnion::Lease(number))) => (*number, &[][..]),
        (CompareTarget::Value, Some(TargetUnion::Value(value))) => (0, &value[..]),
        _ => (0, &[][..]),
    };
    let order = match compare.target() {
        CompareTarget::Version => version.number.cmp(&number),
        CompareTarget::Create => version.created.cmp(&number),
        CompareTarget::Mod => version.at.revision.cmp(&number),
        CompareTarget::Lease => version.lease.cmp(&number),
        CompareTarget::Value => (*version.value).cmp(value),
    };
    match compare.result() {
        CompareResult::Equal => order.is_eq(),
        CompareResult::NotEqual => order.is_ne(),
        CompareResult::Greater => order.is_gt(),
        CompareResult::Less => order.is_lt(),
    }
}
