//! `backend_suite` passes correct stores, and names the rule that each broken one violates.

use std::sync::{Arc, Mutex};

use lessor::backend::{Backend, BackendError, MemoryBackend, RedbBackend, Stored};
use lessor::testing::backend_suite;
use lessor::{Change, HostCommand, LogIndex, StateAt, Transaction};

#[derive(Clone, Copy, PartialEq, Debug)]
enum Bug {
    StartsWithIndex,
    ReordersChanges,
    KeepsDeletedItems,
    IgnoresReset,
    KeepsHostState,
    BuffersCommits,
    NeverFlushes,
    AcceptsAnyOrder,
    WritesBeforeItChecks,
    SnapshotLacksHostState,
    DrawsSaltAtEachStart,
    KeepsReplies,
}

#[derive(Clone, Default)]
struct Content {
    leases: MemoryBackend,
    /// The payloads of all host commands.
    host: Vec<u8>,
    starts: u64,
}

struct Store {
    bug: Option<Bug>,
    disk: Arc<Mutex<Content>>,
    cache: Content,
    replies: Vec<(LogIndex, Vec<u8>)>,
}

impl Store {
    fn apply(&mut self, mut transaction: Transaction) -> Result<(), BackendError> {
        let stored = self.cache.leases.load()?.applied;
        let after = std::mem::replace(&mut transaction.after, stored);
        let order =
            if after == stored { Ok(()) } else { Err(BackendError::OutOfOrder { after, stored }) };
        match self.bug {
            Some(Bug::ReordersChanges) => transaction.changes.reverse(),
            Some(Bug::KeepsDeletedItems) => {
                transaction.changes.retain(|it| !matches!(it, Change::RangeDelete(_)));
            }
            Some(Bug::IgnoresReset) => transaction.reset = false,
            Some(Bug::AcceptsAnyOrder) => return self.store(transaction),
            Some(Bug::WritesBeforeItChecks) if order.is_err() => {
                return self.store(transaction).and(self.flush()).and(order);
            }
            _ => {}
        }
        order.and_then(|()| self.store(transaction))
    }

    fn store(&mut self, transaction: Transaction) -> Result<(), BackendError> {
        if transaction.reset && self.bug != Some(Bug::KeepsHostState) {
            self.cache.host.clear();
        }
        for change in &transaction.changes {
            if let Change::Host(index, command) = change {
                self.cache.host.extend(&command.payload);
                self.replies.push((*index, Vec::new()));
            } else if let Change::HostState(state) = change {
                self.cache.host.extend(state);
            }
        }
        self.cache.leases.commit(transaction)
    }

    fn sync_unless(&self, bug: Bug) {
        if self.bug != Some(bug) {
            self.disk.lock().unwrap().clone_from(&self.cache);
        }
    }
}

impl Backend for Store {
    fn load(&mut self) -> Result<Stored, BackendError> {
        let stored = self.cache.leases.load()?;
        Ok(match self.bug {
            Some(Bug::StartsWithIndex) => {
                Stored { applied: stored.applied.max(LogIndex(1)), ..stored }
            }
            Some(Bug::DrawsSaltAtEachStart) => Stored { id_salt: self.cache.starts, ..stored },
            _ => stored,
        })
    }

    fn commit(&mut self, transaction: Transaction) -> Result<(), BackendError> {
        self.apply(transaction).map(|()| self.sync_unless(Bug::BuffersCommits))
    }

    fn defer(&mut self, transaction: &Transaction) -> bool {
        matches!(self.bug, None | Some(Bug::NeverFlushes))
            && self.apply(transaction.clone()).is_ok()
    }

    fn flush(&mut self) -> Result<(), BackendError> {
        self.sync_unless(Bug::NeverFlushes);
        Ok(())
    }

    fn take_replies(&mut self) -> Vec<(LogIndex, Vec<u8>)> {
        let replies = self.replies.clone();
        self.replies.retain(|_| self.bug == Some(Bug::KeepsReplies));
        replies
    }

    fn host_state(&mut self) -> Result<Vec<u8>, BackendError> {
        Ok(self.cache.host.clone())
    }

    fn whole_state(&mut self) -> Result<StateAt, BackendError> {
        let is_complete = self.bug != Some(Bug::SnapshotLacksHostState);
        let host = if is_complete { self.host_state()? } else { Vec::new() };
        Ok(StateAt { host, ..self.load()?.into() })
    }
}

fn broken_rule(bug: Option<Bug>, seed: u64) -> Option<&'static str> {
    let disk = Arc::<Mutex<Content>>::default();
    let open = || {
        let mut cache = disk.lock().unwrap().clone();
        cache.starts += 1;
        Ok(Store { bug, disk: disk.clone(), cache, replies: Vec::new() })
    };
    let command = HostCommand { lease: None, items: vec!["key".into()], payload: vec![1] };
    backend_suite(open, &[command], seed).err().map(|violation| violation.rule())
}

#[test]
fn correct_stores_pass() {
    for seed in 0..20 {
        assert_eq!(broken_rule(None, seed), None, "seed {seed}");
    }
    let directory = tempfile::tempdir().unwrap();
    backend_suite(|| RedbBackend::open(directory.path().join("leases.redb")), &[], 0).unwrap();
}

#[test]
fn canary_each_rule_of_a_store() {
    let guide = include_str!("../../../../docs/CONTRACTS.md");
    for (bug, rule) in [
        (Bug::StartsWithIndex, "load"),
        (Bug::ReordersChanges, "apply"),
        (Bug::KeepsDeletedItems, "apply"),
        (Bug::IgnoresReset, "reset"),
        (Bug::KeepsHostState, "reset"),
        (Bug::BuffersCommits, "durable"),
        (Bug::NeverFlushes, "defer"),
        (Bug::AcceptsAnyOrder, "out-of-order"),
        (Bug::WritesBeforeItChecks, "atomic"),
        (Bug::SnapshotLacksHostState, "snapshot"),
        (Bug::DrawsSaltAtEachStart, "salt"),
        (Bug::KeepsReplies, "replies"),
    ] {
        for seed in 0..3 {
            assert_eq!(broken_rule(Some(bug), seed), Some(rule), "{bug:?}, seed {seed}");
        }
        assert!(guide.contains(&format!("| `{rule}` |")), "the guide lacks {rule}");
    }
}
