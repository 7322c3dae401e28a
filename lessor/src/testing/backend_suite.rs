//! A conformance test for [`Backend`].

use std::fmt;

use super::power_cuts::PowerSupply;
use super::store_model::{MAX_QUEUE_ITEM_BYTES, Model};
use crate::backend::{Backend, BackendError, Stored};
use crate::{Change, Command, HostCommand, LeaseId, LogIndex, Snapshot, Transaction, Ttl};

const STEPS: u32 = 280;

/// A store has broken a rule of [`Backend`].
#[derive(Debug, thiserror::Error)]
#[error("the store breaks the rule `{rule}`: {evidence}")]
pub struct BackendViolation {
    rule: &'static str,
    pub(super) evidence: String,
}

impl BackendViolation {
    /// Returns the rule's name in `docs/reference/contracts.md`, such as `durable`.
    #[must_use]
    pub fn rule(&self) -> &'static str {
        self.rule
    }
}

/// How [`BackendSuite`] writes and reads the values that a host keeps with its leases.
///
/// Your store must delete a value exactly when a `RangeDelete` contains an item of the command that last wrote it,
/// unless it [deletes by lease](Self::deletes_by_lease).
pub trait HostValues<B> {
    /// Builds your host command that sets a key, whether the key exists or not.
    fn put(&self, key: &str, value: &str, lease: Option<LeaseId>) -> HostCommand;

    /// Returns the reply that your store gives to a `put` at `index` that replaces this value, or an empty vector if
    /// your store sends no replies.
    fn reply(&self, index: LogIndex, replaced: Option<&str>) -> Vec<u8>;

    /// Reads a key, as your application does.
    ///
    /// # Errors
    ///
    /// Any error of the store, which fails the suite.
    fn get(&self, store: &mut B, key: &str) -> Result<Option<String>, BackendError>;

    /// Whether your commands have no items, and your store deletes a value at the `DeleteLease` of the lease that it was
    /// last written with. The default is false.
    fn deletes_by_lease(&self) -> bool {
        false
    }
}

/// Commits a random workload to a store, and checks it against the contract of [`Backend`].
///
/// It starts no second process, and cuts the power only [with `lessor-test`](Self::run_power_cuts). `docs/reference/contracts.md` lists what is left to other tests.
///
/// ```
/// use lessor::backend::RedbBackend;
/// use lessor::testing::BackendSuite;
///
/// let directory = tempfile::tempdir()?;
/// BackendSuite::new(|| RedbBackend::open(directory.path().join("leases.redb"))).run(1)?;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[must_use = "call `run`"]
pub struct BackendSuite<'a, B> {
    open: Box<dyn FnMut() -> Result<B, BackendError> + 'a>,
    values: Option<Box<dyn HostValues<B> + 'a>>,
    max_item_bytes: usize,
    has_large_cases: bool,
}

impl<'a, B: Backend> BackendSuite<'a, B> {
    /// Creates a suite. `open` must open the same store each time, which is empty at first. The suite also calls `open`
    /// while the store is open, and that call must fail without waiting for long.
    pub fn new(open: impl FnMut() -> Result<B, BackendError> + 'a) -> Self {
        Self {
            open: Box::new(open),
            values: None,
            max_item_bytes: MAX_QUEUE_ITEM_BYTES,
            has_large_cases: true,
        }
    }

    /// Also sends host commands, and checks the values, replies and snapshots that follow from them.
    pub fn values(self, values: impl HostValues<B> + 'a) -> Self {
        Self { values: Some(Box::new(values)), ..self }
    }

    /// Sets the length of the longest item that your clients may attach, which
    /// [`Handle::with_max_request_bytes`](crate::driver::Handle::with_max_request_bytes) limits. The default is 17,464
    /// bytes, the longest that an election writes.
    pub fn max_item_bytes(self, max_item_bytes: usize) -> Self {
        Self { max_item_bytes, ..self }
    }

    /// Sets whether the suite ends with its large cases, as it does by default: the longest items, and a lease of 66,000
    /// items. Only they check the rule `size`. They are slow on a database server, and their sizes do not depend on the
    /// seed, so a loop over seeds needs them only once: `.large_cases(seed == 0)`.
    pub fn large_cases(self, has_large_cases: bool) -> Self {
        Self { has_large_cases, ..self }
    }

    /// Runs the suite. `seed` determines the workload, which has some 300 commits and 60 restarts.
    ///
    /// # Errors
    ///
    /// The first rule that is broken.
    pub fn run(self, seed: u64) -> Result<(), BackendViolation> {
        let Self { max_item_bytes, has_large_cases, .. } = self;
        self.with_run(seed, |run| {
            let store = run.random_steps()?;
            if has_large_cases { run.large_cases(store, max_item_bytes) } else { Ok(()) }
        })
    }

    /// Cuts the power of the store eight times, to check the rules `durable` and `atomic`. `power` is the
    /// `lessor_test::Directory` in which `open` opens the store, and must be empty. The first cut comes after `seed`
    /// disk operations, so that a loop over seeds covers the store's creation.
    ///
    /// # Errors
    ///
    /// The first rule that is broken, with what the cut has lost.
    pub fn run_power_cuts(
        self,
        power: &impl PowerSupply,
        seed: u64,
    ) -> Result<(), BackendViolation> {
        self.with_run(seed, |run| run.power_cuts(power, seed))
    }

    fn with_run(
        self,
        seed: u64,
        steps: impl FnOnce(&mut Run<'_, B>) -> Result<(), BackendViolation>,
    ) -> Result<(), BackendViolation> {
        let Self { open, values, .. } = self;
        let values = values.as_deref();
        let put =
            |key: &str, value: &str, lease| values.expect("it has values").put(key, value, lease);
        let mut model = Model::new(values.is_some().then_some(&put), seed);
        model.deletes_by_lease = values.is_some_and(HostValues::deletes_by_lease);
        steps(&mut Run { open, values, model, salt: None })
    }
}

impl<B> fmt::Debug for BackendSuite<'_, B> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("BackendSuite").finish_non_exhaustive()
    }
}

pub(super) struct Run<'a, B> {
    pub(super) open: Box<dyn FnMut() -> Result<B, BackendError> + 'a>,
    values: Option<&'a (dyn HostValues<B> + 'a)>,
    pub(super) model: Model<'a>,
    salt: Option<u64>,
}

impl<B: Backend> Run<'_, B> {
    fn random_steps(&mut self) -> Result<B, BackendViolation> {
        let mut store = self.open("load")?;
        let empty = (self.model.clone(), self.snapshot(&mut store)?);
        let mut saved = empty.clone();
        for step in 1..=STEPS {
            let installed =
                (step % 20 == 0).then_some(if step % 100 == 0 { &empty } else { &saved });
            let transaction = match installed {
                Some((earlier, host)) => self.model.install(earlier, host.clone()),
                None => self.model.transaction(),
            };
            let rule = self.commit(&mut store, &transaction, step % 3 == 0)?;
            if let Some((_, host)) = installed {
                same_host_state("reset", "after a snapshot", &host_state(&mut store)?, host)?;
            }
            if step % 20 == 10 {
                saved = (self.model.clone(), self.snapshot(&mut store)?);
            }
            if step % 7 == 0 {
                store = self.restart(store, rule == "defer")?;
            }
            if step % 14 == 0 {
                store = self.commit_out_of_order(store, step / 14)?;
            }
        }
        let store = self.commit_twice(store)?;
        self.recover(store)
    }

    /// Makes the commits of `announce_recovery` and of its wait, with a restart after each.
    fn recover(&mut self, mut store: B) -> Result<B, BackendViolation> {
        let id = LeaseId::new(1 << 40).expect("it is not 0");
        let grant = self.model.transaction_of(vec![Command::Grant { id, ttl: Ttl::from_secs(60) }]);
        self.commit(&mut store, &grant, false)?;
        for step in [Model::skip, Model::announce, Model::retire] {
            succeeds("apply", store.commit(step(&mut self.model)))?;
            drop(store);
            store = self.open("apply")?;
        }
        Ok(store)
    }

    fn large_cases(&mut self, mut store: B, max_item_bytes: usize) -> Result<(), BackendViolation> {
        let longest = self.model.longest_items(max_item_bytes);
        self.commit_large(&mut store, &format!("items of {max_item_bytes} random bytes"), longest)?;
        self.commit_large(&mut store, "a lease of 66,000 items", Model::most_items())
    }

    fn commit_large(
        &mut self,
        store: &mut B,
        what: &str,
        transactions: [Vec<Command>; 2],
    ) -> Result<(), BackendViolation> {
        for commands in transactions {
            let transaction = self.model.transaction_of(commands);
            self.commit(store, &transaction, false).map_err(|found| {
                violation("size", &format!("with {what}, {:.400}", found.evidence))
            })?;
        }
        Ok(())
    }

    /// A store that takes a repeated index for a retry would also acknowledge another engine's transaction.
    fn commit_twice(&mut self, mut store: B) -> Result<B, BackendViolation> {
        let transaction = self.model.transaction();
        self.commit(&mut store, &transaction, false)?;
        if !matches!(store.commit(transaction), Err(BackendError::OutOfOrder { .. })) {
            let evidence =
                "a transaction that is committed a second time must fail with `OutOfOrder`";
            return Err(violation("out-of-order", evidence));
        }
        drop(store);
        self.open("atomic")
    }

    /// Opens the store, and reports `rule` as broken if the store does not have the model's state.
    fn open(&mut self, rule: &'static str) -> Result<B, BackendViolation> {
        let mut store = succeeds(rule, (self.open)())?;
        let salt = self.check(rule, &mut store)?.id_salt;
        same("salt", "the salt", &salt, self.salt.get_or_insert(salt))?;
        // An engine that only renews never commits, so a lock that is taken at the first write comes too late.
        if (self.open)().and_then(|mut second| second.load()).is_ok() {
            return Err(violation(
                "exclusive",
                "it opens and loads while it is open already, so two engines could serve the same lease. Lock a file \
                 for as long as the store is open, or take a lock of the database session",
            ));
        }
        // The refused opener must not have fenced this one.
        if let Some(mut check) = store.lock_check() {
            succeeds("lock-check", check.run())?;
        }
        Ok(store)
    }

    fn restart(&mut self, mut store: B, has_deferred: bool) -> Result<B, BackendViolation> {
        let rule = if has_deferred { "defer" } else { "durable" };
        let host = host_state(&mut store)?;
        if has_deferred {
            succeeds(rule, store.flush())?;
        }
        drop(store);
        let mut store = self.open(rule)?;
        same_host_state(rule, "after a restart", &host_state(&mut store)?, &host)?;
        Ok(store)
    }

    /// Commits or defers the transaction, checks the store, and returns the name of the rule that it checked.
    fn commit(
        &self,
        store: &mut B,
        transaction: &Transaction,
        may_defer: bool,
    ) -> Result<&'static str, BackendViolation> {
        let is_deferred = may_defer && store.defer(transaction);
        let rule = match (is_deferred, transaction.reset) {
            (true, _) => "defer",
            (false, true) => "reset",
            (false, false) => "apply",
        };
        if !is_deferred {
            succeeds(rule, store.commit(transaction.clone()))?;
        }
        let replies = store.take_replies();
        self.check(rule, store)?;
        self.check_replies(replies, transaction).map(|()| rule)
    }

    /// A caller must not commit again after an error, so this also restarts the store.
    fn commit_out_of_order(&mut self, mut store: B, round: u32) -> Result<B, BackendViolation> {
        let mut model = self.model.clone();
        let mut wrong = if round % 4 < 2 {
            model.transaction()
        } else {
            model.install(&self.model, Vec::new())
        };
        wrong.after =
            LogIndex(if round.is_multiple_of(2) { wrong.after.0 - 1 } else { wrong.after.0 + 1 });
        wrong.applied = wrong.applied.next();
        let evidence = format!(
            "a transaction after {} at the index {} must fail with `OutOfOrder`",
            wrong.after, self.model.applied
        );
        if !matches!(store.commit(wrong), Err(BackendError::OutOfOrder { .. })) {
            return Err(violation("out-of-order", &evidence));
        }
        drop(store);
        self.open("atomic")
    }

    /// Checks a snapshot of the store, and returns the host's part of it.
    fn snapshot(&self, store: &mut B) -> Result<Vec<u8>, BackendViolation> {
        let state = succeeds("snapshot", store.whole_state())?;
        self.check_leases("snapshot", state.applied, state.snapshot)?;
        same_host_state("snapshot", "in `whole_state`", &state.host, &host_state(store)?)?;
        if state.host.is_empty() && self.model.values.values().any(|value| value.text.is_some()) {
            return Err(violation(
                "snapshot",
                "`host_state` is empty although the host has values; implement it",
            ));
        }
        Ok(state.host)
    }

    pub(super) fn check(
        &self,
        rule: &'static str,
        store: &mut B,
    ) -> Result<Stored, BackendViolation> {
        let mut stored = succeeds(rule, store.load())?;
        self.check_leases(rule, stored.applied, std::mem::take(&mut stored.snapshot))?;
        same(rule, "the digest", &stored.digest, &self.model.lessor.digest())?;
        for (values, (key, expected)) in self.values.into_iter().cycle().zip(&self.model.values) {
            let found = succeeds(rule, values.get(store, key))?;
            if found != expected.text {
                let evidence = format!(
                    "the value of {key:?} is {found:?}, and must be {:?}: {}",
                    expected.text, expected.cause
                );
                return Err(violation(rule, &evidence));
            }
        }
        Ok(stored)
    }

    fn check_leases(
        &self,
        rule: &'static str,
        applied: LogIndex,
        found: Snapshot,
    ) -> Result<(), BackendViolation> {
        let [found, expected] = [found, self.model.lessor.snapshot()].map(sorted);
        same(rule, "the applied index", &applied, &self.model.applied)?;
        same_rows(rule, "lease", &found.leases, &expected.leases)?;
        same_rows(rule, "item", &found.items, &expected.items)
    }

    fn check_replies(
        &self,
        mut replies: Vec<(LogIndex, Vec<u8>)>,
        transaction: &Transaction,
    ) -> Result<(), BackendViolation> {
        let is_command = |index| {
            transaction.changes.iter().any(|it| matches!(it, Change::Host(at, _) if *at == index))
        };
        if let Some((index, _)) = replies.iter().find(|(index, _)| !is_command(*index)) {
            let evidence = format!(
                "a reply has the index {index}, which is no host command of the last commit"
            );
            return Err(violation("replies", &evidence));
        }
        let Some(values) = self.values else { return Ok(()) };
        for (index, replaced) in &self.model.puts {
            let found = replies.extract_if(.., |(of, _)| of == index).next().unwrap_or_default().1;
            let [found, expected] =
                [found, values.reply(*index, replaced.text.as_deref())].map(|it| text(&it));
            if found != expected {
                let evidence = format!(
                    "the reply to the command {index} is {found:?}, and must be {expected:?}. Before it, the value of \
                     its key must be {:?}: {}",
                    replaced.text, replaced.cause
                );
                return Err(violation("replies", &evidence));
            }
        }
        Ok(())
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

fn same_host_state(
    rule: &'static str,
    when: &str,
    found: &[u8],
    expected: &[u8],
) -> Result<(), BackendViolation> {
    let [one, other] = [found, expected].map(|bytes| {
        let mut bytes = bytes.to_vec();
        bytes.sort_unstable();
        bytes
    });
    if found != expected && one == other {
        let evidence = format!(
            "`host_state` {when} has the same bytes in another order, as from a `HashMap`. Sort its rows, so that equal \
             states can be compared"
        );
        return Err(violation("snapshot", &evidence));
    }
    same(rule, &format!("`host_state` {when}"), &text(found), &text(expected))
}

fn text(bytes: &[u8]) -> Text {
    Text(bytes.to_vec())
}

/// Bytes that print as escaped text.
#[derive(PartialEq)]
struct Text(Vec<u8>);

impl fmt::Debug for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "\"{}\"", self.0.escape_ascii())
    }
}

pub(super) fn violation(rule: &'static str, evidence: &str) -> BackendViolation {
    BackendViolation { rule, evidence: evidence.to_owned() }
}

pub(super) fn succeeds<T>(
    rule: &'static str,
    result: Result<T, BackendError>,
) -> Result<T, BackendViolation> {
    result.map_err(|error| violation(rule, &format!("a call fails: {error}")))
}

/// Compares two lists of rows, and reports only the first row that differs.
fn same_rows<T: PartialEq + fmt::Debug>(
    rule: &'static str,
    noun: &str,
    found: &[T],
    expected: &[T],
) -> Result<(), BackendViolation> {
    let position = found.iter().zip(expected).take_while(|(one, other)| one == other).count();
    same(
        rule,
        &format!("in sorted order, {noun} {}", position + 1),
        &found.get(position),
        &expected.get(position),
    )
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
    Err(violation(rule, &format!("{what} is {found:?}, and must be {expected:?}")))
}
