//! Whether the faults have reached the user's own storage, and whether the user's host serves what it is asked.

use std::collections::BTreeMap;

use lessor_test::RequestKind;

pub(crate) const UNWRITTEN: &str = "the host or store is durable, but never wrote to its simulated storage, so no disk \
    fault has tested it; keep its files in the `directory()`, `disk()` or `file(name)` that it is given, or declare \
    `Guarantees::without_durability`";
const UNHARMED: &str = "no power cut ever lost a write of the host or store, so its recovery is untested; write in the \
    host's own task or in `run_blocking`, where cuts are aimed";

const NEEDED: &str = "own-storage-needed";
const WRITTEN: &str = "own-storage-written";
const LOST: &str = "own-write-lost";
/// Fewer unknown responses may all be due to faults.
const ENOUGH_UNKNOWN: u64 = 10;

/// What one run has shown.
#[derive(Clone, Debug, Default)]
pub(crate) struct OwnUse {
    /// Whether durable leases can be nowhere but in the user's files.
    pub(crate) needs_storage: bool,
    pub(crate) is_written: bool,
    pub(crate) has_lost_write: bool,
    /// The most disk operations of one commit.
    pub(crate) most_disk_operations: u64,
    /// How many requests of each kind a running host has served, and how many it has left unknown.
    pub(crate) responses: BTreeMap<RequestKind, (u64, u64)>,
}

impl OwnUse {
    /// The marks that the run has reached, with their counts.
    pub(crate) fn marks(&self) -> impl Iterator<Item = (String, u64)> {
        let storage =
            [(NEEDED, self.needs_storage), (WRITTEN, self.is_written), (LOST, self.has_lost_write)];
        let responses = self.responses.iter().flat_map(|(kind, (served, unknown))| {
            response_marks(*kind).into_iter().zip([*served, *unknown])
        });
        let storage =
            storage.into_iter().map(|(name, is_reached)| (name.to_owned(), is_reached.into()));
        storage.chain(responses).filter(|(_, count)| *count > 0)
    }

    /// Says so if the storage was needed and never written, which even one seed shows.
    pub(crate) fn unwritten(marks: &BTreeMap<String, u64>) -> Option<String> {
        (marks.contains_key(NEEDED) && !marks.contains_key(WRITTEN)).then(|| UNWRITTEN.to_owned())
    }

    /// What a campaign with these marks has left untested.
    pub(crate) fn gaps(marks: &BTreeMap<String, u64>) -> Vec<String> {
        let count = |name: &str| marks.get(name).copied().unwrap_or_default();
        let unharmed = (count(WRITTEN) > 0 && count(LOST) == 0).then(|| UNHARMED.to_owned());
        let unserved = RequestKind::ALL.into_iter().filter_map(|kind| {
            let [served, unknown] = response_marks(kind).map(|name| count(&name));
            (served == 0 && unknown >= ENOUGH_UNKNOWN).then(|| {
                format!(
                    "the request {kind:?} never succeeded, and was left unknown {unknown} times; serve it, or declare \
                     `Guarantees::without_requests([RequestKind::{kind:?}])`"
                )
            })
        });
        Self::unwritten(marks).into_iter().chain(unharmed).chain(unserved).collect()
    }
}

fn response_marks(kind: RequestKind) -> [String; 2] {
    ["served", "unknown"].map(|outcome| format!("{outcome}-{kind:?}").to_lowercase())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn storage_must_be_written_and_harmed() {
        let gaps = |needs_storage, is_written, has_lost_write| {
            let run = OwnUse { needs_storage, is_written, has_lost_write, ..OwnUse::default() };
            OwnUse::gaps(&run.marks().collect())
        };
        assert_eq!(gaps(true, false, false), [UNWRITTEN]);
        assert_eq!(gaps(true, true, false), [UNHARMED]);
        assert_eq!(gaps(false, true, false), [UNHARMED]);
        assert!(gaps(true, true, true).is_empty() && gaps(false, false, false).is_empty());
    }
}
