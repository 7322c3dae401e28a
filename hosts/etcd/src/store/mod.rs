//! The backend that runs the key space in the transactions of the leases.

use std::collections::BTreeSet;
use std::panic::{RefUnwindSafe, UnwindSafe};

use lessor::backend::{Backend, BackendError, LockCheck, Stored, Undeleted};
use lessor::{Change, HostCommand, Item, LeaseId, LogIndex, StateAt, Transaction, Write};
use prost::Message as _;

pub use self::replica::Replica;
pub use self::tables::with_tables;
use crate::key_space::{Cause, KeySpace};
use crate::knobs;
use crate::proto::etcdserverpb::request_op::Request;
use crate::proto::store::Command;
use crate::proto::store::command::Kind;

mod replica;
mod tables;

/// Wraps a store that has the [tables](with_tables) of the key space.
///
/// [`HostTables`](lessor::backend::HostTables) alone would not do: it is not told of grants, and has no hook after its
/// commit. A wrapper sees commands and lease changes in log order, and knows when they are stored.
pub struct KeyStore<B> {
    inner: B,
    replica: Replica,
    is_loaded: bool,
    /// Chooses the revision to skip to when the store is loaded.
    advance_to: Option<Box<ChooseRevision>>,
    replies: Vec<(LogIndex, Vec<u8>)>,
    defers: bool,
    /// The deferred commits, which the replica has applied but `inner` lacks. Their rows are pending in the key space.
    unstored: Option<Transaction>,
}

type ChooseRevision =
    dyn Fn(i64, LogIndex) -> Result<i64, String> + Send + Sync + UnwindSafe + RefUnwindSafe;

impl<B: Backend> KeyStore<B> {
    /// Wraps `inner`. The store fills `replica` when the engine loads it, and closes `replica` when it is dropped.
    pub fn new(inner: B, replica: Replica) -> Self {
        let (is_loaded, advance_to, replies, defers, unstored) = Default::default();
        Self { inner, replica, is_loaded, advance_to, replies, defers, unstored }
    }

    /// Applies small commits in memory, and stores many in one transaction; see [`Backend::defer`]. Use it only on a
    /// durable log, such as that of `lessor-raft`.
    #[must_use]
    pub fn deferring(mut self) -> Self {
        self.defers = true;
        self
    }

    /// Makes a restored store skip to at least `revision` when it is loaded, and compact there. Use it before the store
    /// bootstraps a cluster of one, with a revision that the old cluster never reached. Revisions then keep rising, and
    /// the watches of the old cluster are told `compacted`. A new store is left as it is.
    #[must_use]
    pub fn advancing_to(self, revision: i64) -> Self {
        // A restore has raised the index above all of the old cluster's, and so above its revisions.
        self.advancing_with(Box::new(move |_, index| {
            Ok(revision.max(index.0.try_into().unwrap_or(0)))
        }))
    }

    /// Like [`advancing_to`](Self::advancing_to), with a function of the stored revision and index, whose error fails the
    /// load. Not a stable API.
    #[doc(hidden)]
    #[must_use]
    pub fn advancing_with(mut self, choose: Box<ChooseRevision>) -> Self {
        self.advance_to = Some(choose);
        self
    }

    /// Removes all compacted rows of a store that no engine runs on. Commits remove only a few at a time.
    ///
    /// # Errors
    ///
    /// Fails if loading the store or committing to it fails.
    pub fn purge(mut self) -> Result<(), BackendError> {
        let stored = self.load()?;
        if !self.replica.is_retained() {
            return self.rewrite(&stored, |_| {});
        }
        // The replica is not changed, so it matches the store whether or not this commit becomes durable.
        let removals = self.replica.read_blocking(|_, space| space.removals());
        let Stored { applied, digest, .. } = stored;
        let changes = vec![rows(applied, removals.map_err(BackendError::other)?)];
        self.inner.commit(Transaction { after: applied, applied, digest, reset: false, changes })
    }

    /// Takes over the replica of the last engine on this store.
    fn adopt(&mut self, stored: LogIndex) -> Result<(), BackendError> {
        let applied = self.replica.applied();
        if applied != stored {
            return Err(BackendError::other(format!(
                "the store was closed at {applied}, but has reopened at {stored}; check the disk"
            )));
        }
        self.is_loaded = true;
        Ok(())
    }

    /// Changes the key space outside the log.
    fn rewrite(
        &mut self,
        stored: &Stored,
        change: impl FnOnce(&mut KeySpace),
    ) -> Result<(), BackendError> {
        let applied = stored.applied;
        let digest = stored.digest;
        let mut space = self.replica.lock();
        change(&mut space);
        let changes = vec![rows(applied, space.take_all_rows())];
        let transaction = Transaction { after: applied, applied, digest, reset: false, changes };
        self.inner.commit(transaction).inspect_err(|_| self.replica.close())?;
        self.replica.publish(applied, space.history().revision(), None);
        self.replica.unlock(space);
        Ok(())
    }

    /// Replaces the replica by what is stored. Readers keep the old one until the new one is complete.
    fn reload(
        &mut self,
        applied: LogIndex,
        leases: BTreeSet<i64>,
        items: impl IntoIterator<Item = Item>,
    ) -> Result<(), BackendError> {
        let mut loaded =
            KeySpace::load(&self.inner.host_state()?, leases).map_err(BackendError::other)?;
        items.into_iter().for_each(|item| loaded.handle_attached(&item));
        let mut space = self.replica.lock();
        let _old = std::mem::replace(&mut *space, loaded);
        self.replica.forget_ended();
        self.replica.claims().handle_unattributed(space.history().revision());
        self.replica.publish(applied, space.history().revision(), None);
        self.replica.unlock(space);
        Ok(())
    }

    fn install(&mut self, snapshot: Transaction) -> Result<(), BackendError> {
        let leases = snapshot.changes.iter().filter_map(|change| {
            let Change::Write(Write::PutLease(record)) = change else { return None };
            Some(record.id.get())
        });
        let items = snapshot.changes.iter().filter_map(|change| {
            let Change::Write(Write::PutItem(item, _)) = change else { return None };
            Some(item.clone())
        });
        let applied = snapshot.applied;
        let leases = leases.collect();
        let items = Vec::from_iter(items);
        self.flush()?;
        self.inner.commit(snapshot)?;
        self.reload(applied, leases, items)
    }

    /// Runs the host commands, and commits the transaction with the resulting rows in place of those commands.
    fn apply(&mut self, mut transaction: Transaction) -> Result<(), BackendError> {
        let mut space = self.replica.lock();
        let compacted = space.history().compacted();
        self.replies = run(&self.replica, &mut space, &transaction.changes)?;
        transaction.changes.retain(|change| !matches!(change, Change::Host(..)));
        let mut transaction = merge(self.unstored.take(), transaction);
        let applied = transaction.applied;
        let revision = space.history().revision();
        let (payload, changed) = space.take_rows();
        if !payload.is_empty() {
            transaction.changes.push(rows(applied, payload));
        }
        // Readers go on at the old revision during the commit, unless a compaction may have taken it.
        let held = if space.history().compacted() == compacted {
            self.replica.unlock(space);
            None
        } else {
            Some(space)
        };
        self.inner.commit(transaction).inspect_err(|_| self.replica.close())?;
        self.replica.publish(applied, revision, Some(&changed));
        if let Some(space) = held {
            self.replica.unlock(space);
        }
        Ok(())
    }
}

/// Applies changes in memory, and returns the replies.
fn run(
    replica: &Replica,
    space: &mut KeySpace,
    changes: &[Change],
) -> Result<Vec<(LogIndex, Vec<u8>)>, BackendError> {
    let mut replies = Vec::new();
    for change in changes {
        match change {
            Change::Write(Write::PutLease(record)) => {
                if space.handle_granted(record.id.get()) {
                    replica.note_granted(record.id);
                }
            }
            Change::Write(Write::DeleteLease(id)) => {
                space.handle_revoked(id.get());
                replica.note_ended(id.get(), space.history().revision());
            }
            Change::Host(index, command) => {
                let Ok(Command { kind: Some(kind), quota, automatic, claimant }) =
                    Command::decode(&*command.payload)
                else {
                    replica.close();
                    return Err(BackendError::other(format!(
                        "log entry {index} is not a command of this version's key space; upgrade this member"
                    )));
                };
                let cause = if automatic { Cause::Automatic } else { Cause::Request };
                let claim =
                    claimant.filter(|id| *id != 0).and_then(|id| Some((first_put(&kind)?, id)));
                let before = space.history().revision();
                replies.push((*index, space.handle_command(kind, quota, cause).encode_to_vec()));
                let revision = space.history().revision();
                match claim {
                    _ if revision == before => {}
                    Some((key, id)) => replica.claims().handle_claim(&key, id, revision),
                    None if claimant.is_none() => replica.claims().handle_unattributed(revision),
                    None => {}
                }
            }
            Change::Write(Write::PutItem(item, _)) => space.handle_attached(item),
            Change::Write(Write::DeleteItem(item)) => space.handle_detached(item),
            Change::RangeDelete(delete) => {
                delete.items.iter().for_each(|item| space.handle_detached(item));
            }
            Change::HostState(_) => {}
        }
    }
    Ok(replies)
}

/// The key that a transaction puts first.
fn first_put(command: &Kind) -> Option<Vec<u8>> {
    let Kind::Txn(txn) = command else { return None };
    let Some(Request::RequestPut(put)) = &txn.success.first()?.request else { return None };
    Some(put.key.clone())
}

fn merge(earlier: Option<Transaction>, mut later: Transaction) -> Transaction {
    let Some(Transaction { after, mut changes, .. }) = earlier else { return later };
    changes.append(&mut later.changes);
    Transaction { after, changes, ..later }
}

fn rows(index: LogIndex, payload: Vec<u8>) -> Change {
    Change::Host(index, Box::new(HostCommand { payload, ..HostCommand::default() }))
}

impl<B: Backend> Backend for KeyStore<B> {
    fn load(&mut self) -> Result<Stored, BackendError> {
        self.flush()?;
        let stored = self.inner.load()?;
        if !self.is_loaded && self.replica.is_retained() {
            self.adopt(stored.applied)?;
        } else if !self.is_loaded {
            self.reload(
                stored.applied,
                stored.snapshot.leases.iter().map(|record| record.id.get()).collect(),
                stored.snapshot.items.iter().map(|(item, _)| item.clone()),
            )?;
            self.is_loaded = true;
            if let Some(choose) = self.advance_to.take().filter(|_| stored.applied > LogIndex(0)) {
                let current = self.replica.read_blocking(|_, space| space.history().revision());
                let revision = choose(current.map_err(BackendError::other)?, stored.applied);
                let revision = revision.map_err(BackendError::other)?;
                self.rewrite(&stored, |space| space.advance(revision))?;
            }
        }
        Ok(stored)
    }

    fn commit(&mut self, transaction: Transaction) -> Result<(), BackendError> {
        if !self.is_loaded {
            self.load()?;
        }
        let after = transaction.after;
        let stored = self.replica.applied();
        if after != stored {
            return Err(BackendError::OutOfOrder { after, stored });
        }
        if transaction.reset { self.install(transaction) } else { self.apply(transaction) }
    }

    fn lock_check(&mut self) -> Option<LockCheck> {
        self.inner.lock_check()
    }

    fn lock_holders(&self) -> Vec<LeaseId> {
        let holders = self.replica.read_blocking(|_, space| {
            space.history().lock_holders().filter_map(LeaseId::new).collect()
        });
        holders.unwrap_or_default()
    }

    fn defer(&mut self, transaction: &Transaction) -> bool {
        let is_next = self.is_loaded && transaction.after == self.replica.applied();
        if !self.defers || !is_next || transaction.reset {
            return false;
        }
        let Some(mut space) = self.replica.try_lock() else { return false };
        let has_room = space.unstored_bytes() < knobs::DEFERRED_BYTES.get();
        let is_deferred = has_room && space.is_cheap(&transaction.changes);
        if is_deferred {
            let replies = run(&self.replica, &mut space, &transaction.changes);
            self.replies = replies.expect("a cheap command decodes");
            let changes = transaction.changes.iter().filter(|it| !matches!(it, Change::Host(..)));
            let rest = Transaction { changes: changes.cloned().collect(), ..*transaction };
            self.unstored = Some(merge(self.unstored.take(), rest));
            let revision = space.history().revision();
            let changed = space.take_changed();
            self.replica.unlock(space);
            self.replica.publish(transaction.applied, revision, Some(&changed));
        } else {
            self.replica.unlock(space);
        }
        is_deferred
    }

    fn flush(&mut self) -> Result<(), BackendError> {
        let Some(Transaction { applied, digest, .. }) = self.unstored else { return Ok(()) };
        self.apply(Transaction {
            after: applied,
            applied,
            digest,
            reset: false,
            changes: Vec::new(),
        })
    }

    fn take_replies(&mut self) -> Vec<(LogIndex, Vec<u8>)> {
        std::mem::take(&mut self.replies)
    }

    fn undeleted(&self) -> Vec<Undeleted> {
        self.inner.undeleted()
    }

    fn delete_again(&mut self) -> Result<(), BackendError> {
        self.flush()?;
        self.inner.delete_again()
    }

    fn host_state(&mut self) -> Result<Vec<u8>, BackendError> {
        self.flush()?;
        self.inner.host_state()
    }

    fn whole_state(&mut self) -> Result<StateAt, BackendError> {
        self.flush()?;
        self.inner.whole_state()
    }
}

impl<B> Drop for KeyStore<B> {
    fn drop(&mut self) {
        if !self.replica.is_retained() {
            self.replica.close();
        }
    }
}
