//! A conformance test for [`Backend`].

use std::fmt;

use crate::backend::{Backend, BackendError, Stored};
use crate::types::digest::mix;
use crate::{
    Change, Checkpoint, Command, Config, Effect, HostCommand, Instant, Item, LeaseId, Lessor,
    LogIndex, Snapshot, StateAt, Transaction, Ttl, Write,
};

/// A store has broken a rule of [`Backend`].
#[derive(Debug, thiserror::Error)]
#[error("the store breaks the rule `{rule}`: {evidence}")]
pub struct BackendViolation {
    rule: &'static str,
    evidence: String,
}

impl BackendViolation {
    /// The rule's name in the guide to embedding, such as `durable`.
    #[must_use]
    pub fn rule(&self) -> &'static str {
        self.rule
    }
}

/// Commits a random workload to a store, and checks it against the contract of [`Backend`].
///
/// `open` opens the same store each time, which is empty at first. The suite drops one before it opens the next.
/// `commands` are examples of your host commands, if you have any; the suite sets their leases. `seed` determines the
/// workload. It cannot cut the power: the simulator checks that a commit is atomic and fsynced.
///
/// ```
/// use lessor::backend::RedbBackend;
/// use lessor::testing::backend_suite;
///
/// let directory = tempfile::tempdir()?;
/// backend_suite(|| RedbBackend::open(directory.path().join("leases.redb")), &[], 1)?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// # Errors
///
/// The first rule that is broken.
pub fn backend_suite<B: Backend>(
    mut open: impl FnMut() -> Result<B, BackendError>,
    commands: &[HostCommand],
    seed: u64,
) -> Result<(), BackendViolation> {
    let mut model = Model { lessor: Lessor::new(&Config::default()), applied: 0, seed, draws: 0 };
    let mut store = succeeds("load", open())?;
    let salt = model.check("load", store.load())?.id_salt;
    let mut saved = None;
    for step in 1..=STEPS {
        let transaction = match saved.take_if(|_| step % 20 == 0) {
            Some(state) => model.install(state),
            None => model.transaction(commands),
        };
        commit(&mut store, &model, &transaction, step % 3 == 0)?;
        if step % 20 == 10 {
            let state = succeeds("snapshot", store.whole_state())?;
            model.check_state(&state)?;
            same("snapshot", "the host's state", &state.host, &host_state(&mut store)?)?;
            saved = Some(state);
        }
        if step % 7 == 0 {
            let host = host_state(&mut store)?;
            if step % 3 == 0 {
                succeeds("defer", store.flush())?;
            }
            drop(store);
            store = succeeds("durable", open())?;
            let rule = if step % 3 == 0 { "defer" } else { "durable" };
            same("salt", "the salt", &model.check(rule, store.load())?.id_salt, &salt)?;
            same(rule, "the host's state after a restart", &host_state(&mut store)?, &host)?;
        }
    }
    // Last, because a caller must not commit again after an error.
    let mut stale = model.clone().transaction(commands);
    stale.after = LogIndex(stale.after.0 - 1);
    if !matches!(store.commit(stale), Err(BackendError::OutOfOrder { .. })) {
        let evidence =
            "a transaction whose `after` is not the applied index must fail with `OutOfOrder`";
        return Err(BackendViolation { rule: "out-of-order", evidence: evidence.to_owned() });
    }
    drop(store);
    model.check("atomic", succeeds("atomic", open())?.load()).map(drop)
}

fn commit(
    store: &mut impl Backend,
    model: &Model,
    transaction: &Transaction,
    may_defer: bool,
) -> Result<(), BackendViolation> {
    let is_deferred = may_defer && store.defer(transaction);
    if !is_deferred {
        succeeds("apply", store.commit(transaction.clone()))?;
    }
    let is_command = |index| {
        transaction.changes.iter().any(|it| matches!(it, Change::Host(at, _) if *at == index))
    };
    if let Some((index, _)) = store.take_replies().iter().find(|(index, _)| !is_command(*index)) {
        let evidence =
            format!("a reply has the index {index}, which is no host command of the last commit");
        return Err(BackendViolation { rule: "replies", evidence });
    }
    let rule = match (is_deferred, transaction.reset) {
        (true, _) => "defer",
        (false, true) => "reset",
        (false, false) => "apply",
    };
    model.check(rule, store.load())?;
    if let Some(Change::HostState(installed)) = transaction.changes.last() {
        same("reset", "the host's state", &host_state(store)?, installed)?;
    }
    Ok(())
}

#[derive(Clone)]
struct Model {
    lessor: Lessor,
    applied: u64,
    seed: u64,
    draws: u64,
}

impl Model {
    /// Few leases and items, so that a transaction often changes one twice.
    fn transaction(&mut self, examples: &[HostCommand]) -> Transaction {
        let (after, mut changes) = (self.applied, Vec::new());
        for _ in 0..=self.below(8) {
            self.applied += 1;
            let command = self.command(examples);
            // A rejected command changes only the applied index.
            let _ = self.lessor.apply(Instant::ZERO, command);
            while let Some(effect) = self.lessor.poll_effect() {
                changes.push(match effect {
                    Effect::Write(write) => Change::Write(write),
                    Effect::RangeDelete(delete) => Change::RangeDelete(delete),
                    Effect::Host(command) => Change::Host(LogIndex(self.applied), command),
                    Effect::Expired(_) | Effect::Checkpoint(_) | Effect::Renewed { .. } => continue,
                });
            }
        }
        self.finish(after, false, changes)
    }

    fn command(&mut self, examples: &[HostCommand]) -> Command {
        let id = LeaseId::new(LEASES[self.below(LEASES.len())]).expect("none is zero");
        let items = Vec::from_iter((0..2).map(|_| Item::from(ITEMS[self.below(ITEMS.len())])));
        let ttl = Ttl::from_secs(100 + self.below(100) as u64);
        match self.below(if examples.is_empty() { 8 } else { 11 }) {
            0 | 1 => Command::Grant { id, ttl },
            2 => Command::Revoke { id },
            3..6 => Command::Attach { id, items },
            6 => Command::Detach { id, items },
            7 => {
                let remaining = Some(Ttl::from_secs(1 + self.below(50) as u64));
                Command::Checkpoint { checkpoints: vec![Checkpoint { id, remaining }] }
            }
            _ => {
                let example = examples[self.below(examples.len())].clone();
                Command::Host(Box::new(HostCommand { lease: Some(id), ..example }))
            }
        }
    }

    /// Replaces the state, as a snapshot from a peer does.
    fn install(&mut self, StateAt { snapshot, host, .. }: StateAt) -> Transaction {
        let snapshot = sorted(snapshot);
        self.lessor.recover(Instant::ZERO, &snapshot).expect("it has equalled the model");
        let leases = snapshot.leases.into_iter().map(Write::PutLease);
        let items = snapshot.items.into_iter().map(|(item, id)| Write::PutItem(item, id));
        let host = (!host.is_empty()).then_some(Change::HostState(host));
        let after = self.applied;
        self.applied += 100;
        self.finish(after, true, leases.chain(items).map(Change::Write).chain(host).collect())
    }

    fn finish(&self, after: u64, reset: bool, changes: Vec<Change>) -> Transaction {
        let (after, applied) = (LogIndex(after), LogIndex(self.applied));
        Transaction { after, applied, digest: self.lessor.digest(), reset, changes }
    }

    fn check(
        &self,
        rule: &'static str,
        loaded: Result<Stored, BackendError>,
    ) -> Result<Stored, BackendViolation> {
        let stored = succeeds(rule, loaded)?;
        self.check_snapshot(rule, stored.applied, &stored.snapshot)?;
        same(rule, "the digest", &stored.digest, &self.lessor.digest())?;
        Ok(stored)
    }

    fn check_state(&self, state: &StateAt) -> Result<(), BackendViolation> {
        self.check_snapshot("snapshot", state.applied, &state.snapshot)
    }

    fn check_snapshot(
        &self,
        rule: &'static str,
        applied: LogIndex,
        snapshot: &Snapshot,
    ) -> Result<(), BackendViolation> {
        let (found, expected) = (sorted(snapshot.clone()), sorted(self.lessor.snapshot()));
        same(rule, "the applied index", &applied, &LogIndex(self.applied))?;
        same(rule, "the list of leases", &found.leases, &expected.leases)?;
        same(rule, "the list of items", &found.items, &expected.items)
    }

    fn below(&mut self, limit: usize) -> usize {
        self.draws += 1;
        usize::try_from(mix(self.seed, self.draws) % limit as u64).expect("it is below a length")
    }
}

fn sorted(mut snapshot: Snapshot) -> Snapshot {
    snapshot.leases.sort_by_key(|lease| lease.id);
    snapshot.items.sort();
    snapshot
}

fn host_state(store: &mut impl Backend) -> Result<Vec<u8>, BackendViolation> {
    succeeds("snapshot", store.host_state())
}

fn succeeds<T>(rule: &'static str, result: Result<T, BackendError>) -> Result<T, BackendViolation> {
    result.map_err(|error| BackendViolation { rule, evidence: format!("a call fails: {error}") })
}

fn same<T: PartialEq + fmt::Debug>(
    rule: &'static str,
    what: &str,
    found: &T,
    expected: &T,
) -> Result<(), BackendViolation> {
    if found == expected {
        return Ok(());
    }
    Err(BackendViolation {
        rule,
        evidence: format!("{what} is {found:?}, and must be {expected:?}"),
    })
}

const STEPS: u32 = 100;
const LEASES: [i64; 4] = [1, 2, -1, i64::MAX];
/// Keys are bytes: not text, and not free of prefixes.
const ITEMS: [&[u8]; 6] = [b"a", b"A", b"a\0", b"a/b", b"\xff\xfe", b"'%"];
