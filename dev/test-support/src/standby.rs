//! A host of `Lessor` with a standby, and the mistakes that it can make. The tests of `lessor-test`
//! and of the simulator run it.
//!
//! The process that holds the lock of a file is the primary. It saves its whole state, shortly after a change, and
//! responds through channels.
#![expect(missing_docs, reason = "only tests use it")]

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::time::Duration;

use lessor::{Command, Config, Effect, Error, Instant, Item, LeaseId, LeaseRecord, LeaseStatus};
use lessor::{
    HostCommand, Lessor, LogIndex, Request, RequestError, Response, Snapshot, Ticket, Ttl,
};
use lessor_test::{Call, Guarantees, Host, HostError, RequestKind, Restore};

pub const CORRECT: u8 = 0;
/// It renames the new state, but does not sync the directory.
pub const NO_DIRECTORY_SYNC: u8 = 1;
/// It renames the new state without syncing it.
pub const NO_FILE_SYNC: u8 = 2;
/// The standby takes over with the state that it read at its start.
pub const STALE_TAKEOVER: u8 = 3;
/// A demoted primary gives up the lock, but goes on serving.
pub const SERVES_UNLOCKED: u8 = 4;
/// A claim that changes nothing gets a token that is not saved.
pub const UNSAVED_TOKEN: u8 = 5;
/// Generated IDs come from a counter in memory.
pub const VOLATILE_IDS: u8 = 6;
/// A read is answered at once, although it shows changes that are not saved.
pub const DIRTY_READ: u8 = 7;
/// A renew does not save that it has cleared the lease's checkpoint.
pub const UNSAVED_RENEW: u8 = 8;
/// A new primary serves a state that its killed predecessor had yet to sync.
pub const UNSYNCED_TAKEOVER: u8 = 9;
/// An expiry is saved only with the next change.
pub const UNSAVED_EXPIRY: u8 = 10;
/// The responses enter their channels just before the save.
pub const EARLY_RESPONSE: u8 = 11;
/// It handles the timer only while no request waits.
pub const STARVED_TIMER: u8 = 12;
/// It saves nothing.
pub const NO_STORAGE: u8 = 13;
/// It takes no lock, so both processes are primaries.
pub const NO_LOCK: u8 = 14;
/// It saves deadlines, and compares them with the clock of a later process.
pub const STORED_DEADLINE: u8 = 15;
/// The items of an ended lease go only in a second save.
pub const SECOND_TRANSACTION: u8 = 16;
/// It judges a renew by when it handles it, and not by its arrival.
pub const LATE_RENEWS: u8 = 17;
/// It restarts the leases with a time that it has read before it had the lock.
pub const STALE_TIME: u8 = 18;
/// A timer that is armed is never moved forward.
pub const TIMER_STAYS_LATE: u8 = 19;
/// A TTL of over a day silently becomes half an hour.
pub const LONG_TTL_IS_REPLACED: u8 = 20;
/// A lookup tells the whole TTL as the time left.
pub const TIME_LEFT_IS_FROZEN: u8 = 21;
/// Once it has written 64 KiB, it saves no more items.
pub const REWRITE_FORGETS_KEYS: u8 = 22;
/// It goes on after a failed fsync.
pub const FSYNC_ERROR_IS_IGNORED: u8 = 23;
/// It takes a checkpoint above the TTL for damage, and so cannot start after a restore.
pub const STRICT_CHECKPOINTS: u8 = 24;
/// A restore keeps the backup's index.
pub const RESTORED_INDEX: u8 = 25;
/// A restore announces nothing.
pub const NO_WAIT: u8 = 26;
/// A job frees an ended lease's items once more, whoever holds them by then.
pub const LATE_SWEEP: u8 = 27;

/// How long a change waits for others to share its save.
const GROUP_COMMIT: Duration = Duration::from_millis(5);
/// How often the standby tries the lock, and how long a demoted primary does not.
const LOCK_INTERVAL: Duration = Duration::from_millis(200);
const BACKOFF: Duration = Duration::from_secs(1);

const UNSERVED: [RequestKind; 5] = {
    use RequestKind::{GrantOnce, Host, Items, Leases, TimeToLive};
    [GrantOnce, Host, Items, Leases, TimeToLive]
};

type Responder = mpsc::Sender<Result<Response, RequestError>>;

/// Where the state is kept.
pub trait Store: Sized {
    fn open(directory: &Path, bug: u8) -> Result<Self, HostError>;
    fn load(&mut self) -> Result<Option<String>, HostError>;
    fn save(&mut self, state: &str) -> Result<(), HostError>;
}

/// One file, which each save replaces.
pub struct Replaced {
    directory: PathBuf,
    bug: u8,
}

impl Store for Replaced {
    fn open(directory: &Path, bug: u8) -> Result<Self, HostError> {
        Ok(Self { directory: directory.to_owned(), bug })
    }

    fn load(&mut self) -> Result<Option<String>, HostError> {
        if ![UNSYNCED_TAKEOVER, NO_DIRECTORY_SYNC].contains(&self.bug) {
            File::open(&self.directory)?.sync_all()?;
        }
        match fs::read_to_string(self.directory.join("state")) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            text => Ok(Some(text?)),
        }
    }

    fn save(&mut self, state: &str) -> Result<(), HostError> {
        let mut file = File::create(self.directory.join("new"))?;
        file.write_all(state.as_bytes())?;
        if self.bug != NO_FILE_SYNC {
            file.sync_all()
                .or_else(|it| if self.bug == FSYNC_ERROR_IS_IGNORED { Ok(()) } else { Err(it) })?;
        }
        fs::rename(self.directory.join("new"), self.directory.join("state"))?;
        if self.bug != NO_DIRECTORY_SYNC {
            File::open(&self.directory)?.sync_all()?;
        }
        Ok(())
    }
}

pub struct Standby<const BUG: u8, S = Replaced> {
    config: Config,
    directory: PathBuf,
    lock: File,
    /// When a standby next tries the lock.
    lock_at: Instant,
    /// `None` at the standby.
    store: Option<S>,
    lessor: Lessor,
    /// Counts the commands, for fencing tokens and IDs.
    index: LogIndex,
    generated: i64,
    stale: Option<String>,
    /// The items that have ended since the last save.
    deleted: Vec<(Item, LeaseId)>,
    sweeps: Vec<(Instant, Item)>,
    /// Whether it has got the lock in this turn, and so restarts the leases in the next.
    is_taking_over: bool,
    /// When the core's timer fires.
    timer: Option<Instant>,
    save_at: Option<Instant>,
    written: usize,
    /// The responses that wait for the next save, and the renews that wait for the core.
    held: Vec<(Responder, Result<Response, Error>)>,
    renews: BTreeMap<Ticket, Responder>,
    tickets: u64,
}

impl<const BUG: u8, S: Store> Host for Standby<BUG, S> {
    fn guarantees() -> Guarantees {
        Guarantees::default().with_standby().without_requests(UNSERVED)
    }

    fn start(now: Instant, config: &Config, directory: &Path) -> Result<Self, HostError> {
        let stale = if BUG == STALE_TAKEOVER { S::open(directory, BUG)?.load()? } else { None };
        let mut host = Self {
            config: config.clone(),
            directory: directory.to_owned(),
            lock: File::create(directory.join("lock"))?,
            lock_at: now,
            store: None,
            lessor: Lessor::new(config),
            index: LogIndex(0),
            generated: 0,
            stale,
            deleted: Vec::new(),
            sweeps: Vec::new(),
            is_taking_over: false,
            timer: None,
            save_at: None,
            written: 0,
            held: Vec::new(),
            renews: BTreeMap::new(),
            tickets: 0,
        };
        host.try_takeover(now)?;
        Ok(host)
    }

    fn turn(&mut self, now: Instant, calls: Vec<Call>) -> Result<(), HostError> {
        if std::mem::take(&mut self.is_taking_over) {
            self.lessor.promote(now, self.config.extend);
        }
        for (_, item) in Vec::from_iter(self.sweeps.extract_if(.., |(at, _)| *at <= now)) {
            let command = HostCommand { items: vec![item], ..HostCommand::default() };
            let _ = self.apply(now, Command::Host(command.into()));
        }
        let handles_timer = BUG != STARVED_TIMER || calls.is_empty() && self.held.is_empty();
        for Call { request, arrived, reply, .. } in calls {
            let (responder, response) = mpsc::channel();
            reply.send_when(move || response.try_recv().ok());
            self.handle(now, arrived, request, responder)?;
        }
        if self.store.is_none() && self.lock_at <= now {
            self.try_takeover(now)?;
        }
        let wait = self.lessor.recovery_wait();
        if handles_timer
            && (BUG != TIMER_STAYS_LATE || self.timer.take_if(|at| *at <= now).is_some())
        {
            self.lessor.handle_timeout(now);
        }
        if self.lessor.recovery_wait() != wait {
            self.save_soon(now);
        }
        self.drain(now);
        self.timer = self.timer.filter(|_| BUG == TIMER_STAYS_LATE).or(self.lessor.poll_timeout());
        if self.save_at.is_none_or(|at| at <= now) {
            self.save()?;
        }
        Ok(())
    }

    fn deadline(&self) -> Option<Instant> {
        let lock_at = self.store.is_none().then_some(self.lock_at);
        let at_once = self.is_taking_over.then_some(Instant::ZERO);
        let sweep = self.sweeps.first().map(|(at, _)| *at);
        [lock_at, at_once, sweep, self.save_at, self.timer].into_iter().flatten().min()
    }

    fn restore() -> Option<Restore> {
        Some(|directory, _, unix_micros| {
            let mut store = S::open(directory, BUG)?;
            let state = store.load()?.unwrap_or_else(|| encode(LogIndex(0), &Snapshot::default()));
            let state = state.split("deadlines\n").next().unwrap_or_default();
            let (index, mut snapshot) = decode(state).ok_or("the state is malformed")?;
            if BUG != NO_WAIT {
                snapshot.announce_recovery();
            }
            store.save(&encode(
                if BUG == RESTORED_INDEX { index } else { LogIndex(unix_micros) },
                &snapshot,
            ))
        })
    }
}

impl<const BUG: u8, S: Store> Standby<BUG, S> {
    fn try_takeover(&mut self, now: Instant) -> Result<(), HostError> {
        self.lock_at = now.saturating_add(LOCK_INTERVAL);
        if self.store.is_some() || BUG != NO_LOCK && self.lock.try_lock().is_err() {
            return Ok(());
        }
        let mut store = S::open(&self.directory, BUG)?;
        let state = if BUG == STALE_TAKEOVER { self.stale.clone() } else { store.load()? };
        let state = state.unwrap_or_else(|| encode(LogIndex(0), &Snapshot::default()));
        let (state, deadlines) = state.split_once("deadlines\n").unwrap_or((&state, ""));
        let (index, snapshot) = decode(state).ok_or("the state is malformed")?;
        self.index = index;
        self.lessor.recover(now, &snapshot)?;
        if BUG == STRICT_CHECKPOINTS && snapshot.leases.iter().any(|it| it.remaining > Some(it.ttl))
        {
            return Err("a checkpoint is above its TTL".into());
        }
        if BUG == STALE_TIME {
            self.lessor.promote(now, self.config.extend);
        }
        self.is_taking_over = BUG != STALE_TIME;
        self.store = Some(store);
        for (lease, deadline) in snapshot.leases.iter().zip(deadlines.lines()) {
            if deadline.parse::<u64>()? <= now.as_nanos() {
                self.apply(now, Command::Revoke { id: lease.id })?;
            }
        }
        Ok(())
    }

    fn handle(
        &mut self,
        now: Instant,
        arrived: Instant,
        request: Request,
        responder: Responder,
    ) -> Result<(), HostError> {
        let is_read = matches!(request, Request::Lookup { .. } | Request::LeaseOf { .. });
        #[expect(clippy::wildcard_enum_match_arm, reason = "`serve` has the others")]
        let result = match request {
            Request::Promote => {
                self.try_takeover(now)?;
                self.store.as_ref().map(|_| Response::Done).ok_or(Error::NotPrimary)
            }
            _ if !self.lessor.is_primary() => Err(Error::NotPrimary),
            Request::Demote => {
                self.step_down(now)?;
                Ok(Response::Done)
            }
            Request::Renew { id } => {
                let arrived = if BUG == LATE_RENEWS { now } else { arrived };
                self.tickets += 1;
                self.renews.insert(Ticket(self.tickets), responder);
                self.lessor.renew_received_at(now, arrived, Ticket(self.tickets), id);
                self.drain(now);
                return Ok(());
            }
            request => self.serve(now, request),
        };
        self.drain(now);
        if is_read && BUG == DIRTY_READ {
            let _ = responder.send(result.map_err(Into::into));
        } else {
            self.held.push((responder, result));
        }
        Ok(())
    }

    fn step_down(&mut self, now: Instant) -> Result<(), HostError> {
        if BUG != SERVES_UNLOCKED {
            self.lessor.demote(now);
            self.drain(now);
            self.save()?;
            self.store = None;
            self.lock_at = now.saturating_add(BACKOFF);
        }
        Ok(self.lock.unlock()?)
    }

    fn serve(&mut self, now: Instant, request: Request) -> Result<Response, Error> {
        let command = match request {
            Request::Grant { id, ttl } => {
                self.generated += 1;
                let number =
                    if BUG == VOLATILE_IDS { self.generated } else { self.index.0.cast_signed() };
                let id = id.or(LeaseId::new((1 << 50) + number)).expect("it is not 0");
                let ttl = ttl.max(self.config.min_ttl);
                let is_replaced = BUG == LONG_TTL_IS_REPLACED && ttl > Ttl::from_secs(86_400);
                let grant = Command::Grant {
                    id,
                    ttl: if is_replaced { Ttl::from_secs(1_800) } else { ttl },
                };
                return Ok(Response::Granted { id, ttl, index: self.apply(now, grant)? });
            }
            Request::Lookup { id } => {
                let found = self.lessor.lookup(id).zip(self.lessor.remaining(now, id));
                let items = self.lessor.items(id).cloned().collect();
                return Ok(Response::Lookup(found.map(|(lease, remaining)| LeaseStatus {
                    record: lease.record,
                    remaining: if BUG == TIME_LEFT_IS_FROZEN {
                        lease.record.ttl.into()
                    } else {
                        remaining
                    },
                    items,
                })));
            }
            Request::LeaseOf { item } => return Ok(Response::LeaseOf(self.lessor.lease_of(&item))),
            Request::Attach { items, .. } | Request::Claim { items, .. }
                if items.iter().any(|it| it.key().is_empty()) =>
            {
                return Err(Error::EmptyItem);
            }
            Request::Revoke { id } => Command::Revoke { id },
            Request::Attach { id, items } => Command::Attach { id, items },
            Request::Claim { id, items } => Command::Claim { id, items },
            Request::Detach { id, items } => Command::Detach { id, items },
            Request::GrantOnce { .. }
            | Request::Renew { .. }
            | Request::TimeToLive { .. }
            | Request::Items { .. }
            | Request::Leases { .. }
            | Request::Promote
            | Request::Demote
            | Request::Host(_) => {
                unreachable!("the host has declared that it lacks \"{request}\"")
            }
        };
        Ok(Response::Applied { index: self.apply(now, command)? })
    }

    fn apply(&mut self, now: Instant, command: Command) -> Result<LogIndex, Error> {
        let digest = self.lessor.digest();
        self.lessor.apply(now, command)?;
        self.index = self.index.next();
        if BUG != UNSAVED_TOKEN || self.lessor.digest() != digest {
            self.save_soon(now);
        }
        Ok(self.index)
    }

    fn drain(&mut self, now: Instant) {
        while let Some(effect) = self.lessor.poll_effect() {
            match effect {
                Effect::Write(_) | Effect::Host(_) => {}
                Effect::RangeDelete(gone) => {
                    let swept = gone.items.iter().filter(|_| BUG == LATE_SWEEP);
                    self.sweeps
                        .extend(swept.map(|item| (now + Duration::from_millis(100), item.clone())));
                    self.deleted.extend(gone.items.into_iter().map(|item| (item, gone.lease)));
                }
                Effect::Expired(batch) => {
                    for id in batch.leases {
                        if self.lessor.apply(now, Command::Revoke { id }).is_ok()
                            && BUG != UNSAVED_EXPIRY
                        {
                            self.save_soon(now);
                        }
                    }
                }
                Effect::Checkpoint(checkpoints) => {
                    if BUG != UNSAVED_RENEW || checkpoints.iter().any(|it| it.remaining.is_some()) {
                        self.save_soon(now);
                    }
                    self.lessor
                        .apply(now, Command::Checkpoint { checkpoints })
                        .expect("it cannot fail");
                }
                Effect::Renewed { ticket, result } => {
                    let responder = self.renews.remove(&ticket).expect("a ticket returns once");
                    self.held.push((responder, result.map(|ttl| Response::Renewed { ttl })));
                }
            }
        }
    }

    fn save_soon(&mut self, now: Instant) {
        self.save_at.get_or_insert(now.saturating_add(GROUP_COMMIT));
    }

    /// Saves the changes, if there are any, and then responds.
    fn save(&mut self) -> Result<(), HostError> {
        if BUG == EARLY_RESPONSE {
            self.respond();
        }
        if let (Some(_), Some(store)) = (self.save_at.take(), &mut self.store)
            && BUG != NO_STORAGE
        {
            let mut snapshot = self.lessor.snapshot();
            snapshot.items.retain(|_| BUG != REWRITE_FORGETS_KEYS || self.written < 64 << 10);
            let deleted = std::mem::take(&mut self.deleted);
            if BUG == SECOND_TRANSACTION && !deleted.is_empty() {
                let items = [snapshot.items.clone(), deleted].concat();
                store.save(&encode(self.index, &Snapshot { items, ..snapshot.clone() }))?;
            }
            let mut state = encode(self.index, &snapshot);
            if BUG == STORED_DEADLINE {
                let leases =
                    snapshot.leases.iter().filter_map(|it| self.lessor.lookup(it.id)?.expiry);
                state += "deadlines\n";
                state.extend(leases.map(|expiry| format!("{}\n", expiry.as_nanos())));
            }
            self.written += state.len();
            store.save(&state)?;
        }
        self.respond();
        Ok(())
    }

    fn respond(&mut self) {
        for (responder, result) in self.held.drain(..) {
            let _ = responder.send(result.map_err(Into::into));
        }
    }
}

/// The same host in a single process.
pub struct Alone<const BUG: u8>(Standby<BUG>);

impl<const BUG: u8> Host for Alone<BUG> {
    fn guarantees() -> Guarantees {
        Guarantees::default().without_requests(UNSERVED)
    }

    fn start(now: Instant, config: &Config, directory: &Path) -> Result<Self, HostError> {
        Standby::start(now, config, directory).map(Self)
    }

    fn turn(&mut self, now: Instant, calls: Vec<Call>) -> Result<(), HostError> {
        calls.iter().for_each(|call| tracing::debug!("serving {}", call.request));
        self.0.turn(now, calls)
    }

    fn deadline(&self) -> Option<Instant> {
        self.0.deadline()
    }
}

/// A line for the index, one for each lease, and one for each byte string.
pub fn encode(index: LogIndex, snapshot: &Snapshot) -> String {
    let lease = |it: &LeaseRecord| {
        format!(
            "lease {} {} {}\n",
            it.id.get(),
            it.ttl.as_millis(),
            it.remaining.map_or(0, Ttl::as_millis)
        )
    };
    let item = |(item, id): &(Item, LeaseId)| {
        format!(
            "item {} {}\n",
            id.get(),
            Vec::from_iter(item.key().iter().map(u8::to_string)).join(" ")
        )
    };
    let lines = snapshot.leases.iter().map(lease).chain(snapshot.items.iter().map(item));
    format!("{}\n{}", index.0, String::from_iter(lines))
}

pub fn decode(state: &str) -> Option<(LogIndex, Snapshot)> {
    let mut lines = state.lines();
    let index = LogIndex(lines.next()?.parse().ok()?);
    let mut snapshot = Snapshot::default();
    for line in lines {
        let mut words = line.split(' ');
        let kind = words.next()?;
        let id = LeaseId::new(words.next()?.parse().ok()?)?;
        if kind == "lease" {
            let ttl = Ttl::from_millis(words.next()?.parse().ok()?);
            let remaining =
                Some(words.next()?.parse().ok()?).filter(|it| *it > 0).map(Ttl::from_millis);
            snapshot.leases.push(LeaseRecord { id, ttl, remaining });
        } else {
            let key: Option<Vec<u8>> = words.map(|byte| byte.parse().ok()).collect();
            snapshot.items.push((Item::new(key?), id));
        }
    }
    Some((index, snapshot))
}
