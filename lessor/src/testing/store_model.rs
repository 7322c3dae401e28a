//! The workload of the backend suite, and a model of what a store must hold after it.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::types::digest::mix;
use crate::{
    Change, Checkpoint, Command, Config, Effect, HostCommand, Instant, Item, LeaseId, Lessor,
    LogIndex, Snapshot, Transaction, Ttl, Write,
};

/// The length of the longest item that a lock or an election writes: a leader's announcement.
pub(crate) const MAX_QUEUE_ITEM_BYTES: usize = 17_464;
/// The keys of the host's values. Some are prefixes of others, or match others as a pattern or when case is ignored.
pub(super) const KEYS: [&str; 5] = ["k", "k/1", "K", "k%", "l"];
const LEASES: [i64; 6] = [1, 2, -1, (1 << 53) + 1, i64::MIN, i64::MAX];
/// Items that test a store's handling of raw bytes: some are not text, look like numbers, or are prefixes of others.
const ITEMS: [&[u8]; 9] =
    [b"a", b"A", b"a\0", b"a/b", b"\xff\xfe", b"'%", b"1", b"01", &[b'x'; 400]];
/// More items than fit in one chunk of the engine, or in the parameters of a statement in older versions of SQLite.
const MANY_ITEMS: usize = 1_100;
/// More leases than fit on one page, for a store that lists its rows in pages.
const MANY_LEASES: i64 = 1_100;

/// More items than one statement can have parameters: 65,535 in PostgreSQL and MySQL, and 32,766 in SQLite.
const MOST_ITEMS: usize = 66_000;

/// Builds a host command that stores a value under a key.
type Put<'a> = &'a dyn Fn(&str, &str, Option<LeaseId>) -> HostCommand;

#[derive(Clone)]
pub(super) struct Model<'a> {
    pub(super) lessor: Lessor,
    pub(super) applied: LogIndex,
    pub(super) values: BTreeMap<&'static str, Value>,
    /// The index of each put in the last transaction, and the value that it has replaced.
    pub(super) puts: Vec<(LogIndex, Value)>,
    pub(super) deletes_by_lease: bool,
    put: Option<Put<'a>>,
    seed: u64,
    draws: u64,
}

/// What the store holds under a key, and why.
#[derive(Clone, Default)]
pub(super) struct Value {
    pub(super) text: Option<String>,
    /// The items whose range delete removes the value.
    items: Vec<Item>,
    lease: Option<LeaseId>,
    pub(super) cause: &'static str,
}

impl<'a> Model<'a> {
    pub(super) fn new(put: Option<Put<'a>>, seed: u64) -> Self {
        let values =
            KEYS.map(|key| (key, Value { cause: "nothing has put it", ..Value::default() }));
        Self {
            lessor: Lessor::new(&Config::default()),
            applied: LogIndex(0),
            values: values.into(),
            puts: Vec::new(),
            deletes_by_lease: false,
            put,
            seed,
            draws: 0,
        }
    }

    /// Generates the next transaction. There are few leases and items, so that a transaction often changes one twice.
    pub(super) fn transaction(&mut self) -> Transaction {
        let after = self.applied;
        let mut changes = Vec::new();
        self.puts.clear();
        if self.below(50) == 0 {
            self.toggle_many_leases();
        }
        for _ in 0..=self.below(8) {
            self.applied = self.applied.next();
            let (command, put) = self.command();
            // A rejected command changes only the applied index.
            let is_applied = self.lessor.apply(Instant::ZERO, command).is_ok();
            if let Some((key, value)) = put.filter(|_| is_applied) {
                let replaced = self.values.insert(key, value).unwrap_or_default();
                self.puts.push((self.applied, replaced));
            }
            while let Some(effect) = self.lessor.poll_effect() {
                changes.extend(self.change(effect));
            }
        }
        Transaction {
            after,
            applied: self.applied,
            digest: self.lessor.digest(),
            reset: false,
            changes,
        }
    }

    /// Returns the commands that give a new lease two items of this length, and then end it. The items cannot be
    /// compressed, and differ only in their last byte.
    pub(super) fn longest_items(&mut self, bytes: usize) -> [Vec<Command>; 2] {
        let prefix = Vec::from_iter((1..bytes).map(|_| self.draw().to_le_bytes()[0]));
        with_items([0, 1].map(|last| [&prefix[..], &[last]].concat().into()).into())
    }

    /// Returns the commands that give a new lease very many items, and then end it.
    pub(super) fn most_items() -> [Vec<Command>; 2] {
        with_items((0..MOST_ITEMS).map(|number| format!("most/{number}").into()).collect())
    }

    /// Applies valid commands in one transaction.
    pub(super) fn transaction_of(&mut self, commands: Vec<Command>) -> Transaction {
        let after = self.applied;
        let mut changes = Vec::new();
        self.puts.clear();
        for command in commands {
            self.applied = self.applied.next();
            self.lessor.apply(Instant::ZERO, command).expect("it is valid");
            while let Some(effect) = self.lessor.poll_effect() {
                changes.extend(self.change(effect));
            }
        }
        let digest = self.lessor.digest();
        Transaction { after, applied: self.applied, digest, reset: false, changes }
    }

    /// Installs an earlier state at a later index, as a snapshot from a peer does. `host` is that state's `host_state`.
    pub(super) fn install(&mut self, earlier: &Self, host: Vec<u8>) -> Transaction {
        let Snapshot { leases, items } = earlier.lessor.snapshot();
        let leases = leases.into_iter().map(Write::PutLease);
        let items = items.into_iter().map(|(item, id)| Write::PutItem(item, id));
        let host = (!host.is_empty()).then_some(Change::HostState(host));
        let changes = leases.chain(items).map(Change::Write).chain(host).collect();
        self.lessor.clone_from(&earlier.lessor);
        self.values.clone_from(&earlier.values);
        self.values.values_mut().for_each(|value| value.cause = "a snapshot was installed");
        self.puts.clear();
        // A recovered cluster restarts its indexes from the time in microseconds, so a store must keep all their bits.
        let after = self.applied;
        self.applied = LogIndex(after.0 + after.0.saturating_mul(255).min(1 << 56));
        Transaction {
            after,
            applied: self.applied,
            digest: self.lessor.digest(),
            reset: true,
            changes,
        }
    }

    /// Starts a recovery from a backup, which skips to a later index and changes no row.
    pub(super) fn skip(&mut self) -> Transaction {
        let after = self.applied;
        self.applied = LogIndex(after.0 + 1_000);
        self.puts.clear();
        Transaction { after, ..self.at_same_index(Vec::new()) }
    }

    /// Announces the recovery, by a row whose remaining time is above its TTL.
    pub(super) fn announce(&mut self) -> Transaction {
        let mut snapshot = self.lessor.snapshot();
        let row = snapshot.announce(Duration::ZERO);
        self.lessor.recover(Instant::ZERO, &snapshot).expect("the state is its own");
        self.at_same_index(vec![Change::Write(Write::PutLease(row))])
    }

    /// Ends the recovery's wait, which retires every lease.
    pub(super) fn retire(&mut self) -> Transaction {
        // The model's clock stays at zero.
        let mut waiting = self.lessor.clone();
        waiting.promote(Instant::ZERO, Duration::ZERO);
        waiting.handle_timeout(
            Instant::ZERO.saturating_add(waiting.recovery_wait().unwrap_or_default()),
        );
        self.lessor.recover(Instant::ZERO, &waiting.snapshot()).expect("the state is its own");
        let changes =
            std::iter::from_fn(|| waiting.poll_effect()).filter_map(|it| self.change(it)).collect();
        self.at_same_index(changes)
    }

    fn at_same_index(&self, changes: Vec<Change>) -> Transaction {
        let Self { applied, .. } = *self;
        Transaction { after: applied, applied, digest: self.lessor.digest(), reset: false, changes }
    }

    /// Grants many leases, or revokes them if they exist.
    fn toggle_many_leases(&mut self) {
        for id in (100..100 + MANY_LEASES).filter_map(LeaseId::new) {
            let command = match self.lessor.lookup(id) {
                None => Command::Grant { id, ttl: Ttl::from_secs(60) },
                Some(_) => Command::Revoke { id },
            };
            self.applied = self.applied.next();
            self.lessor.apply(Instant::ZERO, command).expect("it suits the lease");
        }
    }

    fn change(&mut self, effect: Effect) -> Option<Change> {
        Some(match effect {
            Effect::Write(write) => {
                if let Write::DeleteItem(item) = &write {
                    for value in self.values.values_mut().filter(|it| it.items.contains(item)) {
                        value.cause = "its item was detached, which deletes no value";
                    }
                }
                if let Write::DeleteLease(id) = write
                    && self.deletes_by_lease
                {
                    for value in self.values.values_mut().filter(|it| it.lease == Some(id)) {
                        *value = Value { cause: "its lease was deleted", ..Value::default() };
                    }
                }
                Change::Write(write)
            }
            Effect::RangeDelete(delete) => {
                for value in self.values.values_mut().filter(|it| it.text.is_some()) {
                    if value.items.iter().any(|item| delete.items.contains(item)) {
                        *value =
                            Value { cause: "a `RangeDelete` has its item", ..Value::default() };
                    } else {
                        value.cause = "the last `RangeDelete` does not have its item";
                    }
                }
                Change::RangeDelete(delete)
            }
            Effect::Host(command) => Change::Host(self.applied, command),
            Effect::Expired(_) | Effect::Checkpoint(_) | Effect::Renewed { .. } => return None,
        })
    }

    /// Generates a command. For a put, it also returns the key and the value.
    fn command(&mut self) -> (Command, Option<(&'static str, Value)>) {
        let id = LeaseId::new(self.pick(&LEASES)).expect("none is zero");
        let command = match self.below(if self.put.is_some() { 14 } else { 10 }) {
            0..3 => Command::Grant { id, ttl: self.ttl() },
            3 => Command::Revoke { id },
            4..7 => Command::Attach { id, items: self.items(id) },
            7 => Command::Detach { id, items: self.items(id) },
            8 | 9 => {
                let remaining = (self.below(2) == 0).then(|| self.ttl());
                let ttl = self.lessor.lookup(id).map_or(Ttl::MAX, |lease| lease.record.ttl);
                let remaining = remaining.map(|remaining| remaining.min(ttl));
                Command::Checkpoint { checkpoints: vec![Checkpoint { id, remaining }] }
            }
            _ => return self.host_command(id),
        };
        (command, None)
    }

    fn host_command(&mut self, id: LeaseId) -> (Command, Option<(&'static str, Value)>) {
        let put = self.put.expect("only a host with values gets commands");
        let key = self.pick(&KEYS);
        let text = format!("v{}", self.applied.0);
        let command = put(key, &text, (self.below(5) > 0).then_some(id));
        let value = Value {
            lease: command.lease,
            text: Some(text),
            items: command.items.clone(),
            cause: "a command has put it",
        };
        (Command::Host(Box::new(command)), Some((key, value)))
    }

    /// Picks items for a command. Sometimes they are the items that a put under this lease would use.
    fn items(&mut self, id: LeaseId) -> Vec<Item> {
        match (self.below(60), self.put) {
            (0, _) => (0..MANY_ITEMS).map(|number| format!("many/{number}").into()).collect(),
            (1..20, Some(put)) => put(self.pick(&KEYS), "v", Some(id)).items,
            _ => (0..2).map(|_| self.pick(&ITEMS).into()).collect(),
        }
    }

    /// Picks a TTL of any magnitude, from a millisecond to the maximum.
    fn ttl(&mut self) -> Ttl {
        let bits = 1 + self.below(44);
        Ttl::from_millis((self.draw() >> (64 - bits)).clamp(1, Ttl::MAX.as_millis()))
    }

    fn pick<T: Copy>(&mut self, among: &[T]) -> T {
        among[self.below(among.len())]
    }

    fn below(&mut self, limit: usize) -> usize {
        usize::try_from(self.draw() % limit as u64).expect("it is below a length")
    }

    fn draw(&mut self) -> u64 {
        self.draws += 1;
        mix(self.seed, self.draws)
    }
}

fn with_items(items: Vec<Item>) -> [Vec<Command>; 2] {
    let id = LeaseId::new(99).expect("it is not zero");
    let grant = Command::Grant { id, ttl: Ttl::from_secs(60) };
    [vec![grant, Command::Attach { id, items }], vec![Command::Revoke { id }]]
}
