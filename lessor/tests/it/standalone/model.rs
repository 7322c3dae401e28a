//! What a `Standalone` must answer, from the specification of the core.

use std::collections::BTreeSet;
use std::time::Duration;

use lessor::{
    Checkpoint, Command, Config, Error, Input, Instant, Item, LeaseId, LeaseStatus, LogIndex,
    Request, Response, Snapshot, Ticket, TimeToLive, Ttl,
};
use lessor_spec::{Core, Expected, SECOND};

/// What outlasts a restart.
#[derive(Clone, Default, PartialEq, Debug)]
pub(super) struct Durable {
    pub(super) snapshot: Snapshot,
    /// The nanoseconds waited since a restore, until the wait is over.
    pub(super) waited: Option<u64>,
    /// The keys for which the host has a value.
    pub(super) keys: BTreeSet<Item>,
}

pub(super) struct Model {
    pub(super) core: Core,
    config: Config,
    is_started: bool,
    waited: Option<u64>,
    /// The time up to which `waited` counts, while the wait runs.
    counted_at: Option<u64>,
    keys: BTreeSet<Item>,
    /// The leases that have ended since the last changes.
    pub(super) ended: Vec<LeaseId>,
}

/// Responses have this in place of their index.
pub(super) const ANY: LogIndex = LogIndex(0);

impl Model {
    pub(super) fn new(config: &Config, Durable { snapshot, waited, keys }: Durable) -> Self {
        let mut core =
            Core::new(config.revoke_rate, config.retry_interval, config.checkpoint_interval);
        core.restore(0, &snapshot);
        let config = config.clone();
        Self { core, config, is_started: false, waited, counted_at: None, keys, ended: Vec::new() }
    }

    pub(super) fn durable(&self) -> Durable {
        Durable { snapshot: self.core.snapshot(), waited: self.waited, keys: self.keys.clone() }
    }

    /// The latest time for the next timeout.
    pub(super) fn next(&self) -> Option<u64> {
        match (self.is_started, self.waited.zip(self.counted_at)) {
            (false, _) => Some(0),
            (_, Some((waited, at))) => {
                Some(at + (self.core.recovery_wait() - waited).min(5 * SECOND))
            }
            _ => self.core.next(),
        }
    }

    pub(super) fn timeout(&mut self, now: u64) {
        self.start(now);
        let is_due = self.next().is_some_and(|at| at <= now);
        let Some((waited, at)) = self.waited.zip(self.counted_at).filter(|_| is_due) else {
            return drop(self.input(now, &Input::Timeout));
        };
        self.counted_at = Some(now);
        self.waited = Some(waited + now - at).filter(|it| *it < self.core.recovery_wait());
        if self.waited.is_none() {
            self.core.retire();
            self.promote(now);
        }
    }

    /// `generated` is the ID for a grant without one.
    pub(super) fn request(
        &mut self,
        now: u64,
        received: u64,
        request: Request,
        generated: LeaseId,
    ) -> Result<Response, Error> {
        if request == Request::Demote {
            self.is_started = true;
            self.counted_at = None;
            self.input(now, &Input::Demote);
            return Ok(Response::Done);
        }
        if request == Request::Promote {
            self.promote(now);
        }
        self.start(now);
        if !self.core.primary {
            return Err(Error::NotPrimary);
        }
        let command = match request {
            Request::Grant { id, ttl } => return self.grant(now, id.unwrap_or(generated), ttl),
            Request::GrantOnce { request, ttl } => {
                let id = request.lease();
                let existing =
                    self.core.leases.get(&id).filter(|row| row.shown(id) == row.record(id));
                return match existing.map(|row| row.record(id).ttl).filter(|_| ttl <= Ttl::MAX) {
                    Some(ttl) => Ok(Response::Granted { id, ttl, index: ANY }),
                    None => self.grant(now, id, ttl),
                };
            }
            Request::Renew { id } => {
                let asked = Instant::from_nanos(received);
                let renew = Input::RenewAsked { asked, ticket: Ticket(1), id };
                let answer = self.input(now, &renew).answers.remove(&Ticket(1));
                let late =
                    || self.apply(now, Command::Revoke { id }).and(Err(Error::LeaseNotFound));
                return answer.unwrap_or_else(late).map(|ttl| Response::Renewed { ttl });
            }
            Request::Revoke { id } => Command::Revoke { id },
            Request::Attach { id, items } => Command::Attach { id, items },
            Request::Claim { id, items } => Command::Claim { id, items },
            Request::Detach { id, items } => Command::Detach { id, items },
            Request::Host(command) => {
                self.apply(now, Command::Host(command.into()))?;
                return Ok(Response::Host { index: ANY, reply: Vec::new() });
            }
            Request::Promote | Request::Demote => return Ok(Response::Done),
            Request::Lookup { .. }
            | Request::TimeToLive { .. }
            | Request::Items { .. }
            | Request::Leases { .. }
            | Request::LeaseOf { .. } => return Ok(self.read(now, &request)),
        };
        self.apply(now, command).map(|()| Response::Applied { index: ANY })
    }

    #[expect(clippy::wildcard_enum_match_arm, reason = "the fuzzer sends no other read")]
    fn read(&self, now: u64, request: &Request) -> Response {
        let status = request.lease().and_then(|id| {
            let row = self.core.leases.get(&id)?;
            let remaining = Duration::from_nanos(row.expiry.saturating_sub(now));
            Some(LeaseStatus { record: row.shown(id), remaining, items: self.items(id) })
        });
        match request {
            Request::Lookup { .. } => Response::Lookup(status),
            Request::TimeToLive { .. } => Response::TimeToLive(status.map(|it| TimeToLive {
                record: it.record,
                remaining: it.remaining,
                items: it.items.len(),
            })),
            Request::Items { after, limit, .. } => Response::Items(status.map(|it| {
                let later = it.items.into_iter().filter(|item| Some(item) > after.as_ref());
                later.take(*limit).collect()
            })),
            Request::LeaseOf { item } => Response::LeaseOf(self.core.items.get(item).copied()),
            Request::Leases { limit, .. } => Response::Leases(Vec::from_iter(
                self.core.leases.iter().take(*limit).map(|(id, row)| lessor::Lease {
                    record: row.shown(*id),
                    expiry: Some(Instant::from_nanos(row.expiry)),
                    items: self.items(*id).len(),
                }),
            )),
            _ => unreachable!(),
        }
    }

    fn items(&self, id: LeaseId) -> Vec<Item> {
        self.core.items.iter().filter(|(_, of)| **of == id).map(|(item, _)| item.clone()).collect()
    }

    fn start(&mut self, now: u64) {
        if !self.is_started {
            self.promote(now);
        }
    }

    fn promote(&mut self, now: u64) {
        self.is_started = true;
        if self.waited.is_some() {
            self.counted_at.get_or_insert(now);
        } else {
            self.input(now, &Input::Promote { extend: self.config.extend });
        }
    }

    fn grant(&mut self, now: u64, id: LeaseId, ttl: Ttl) -> Result<Response, Error> {
        let ttl = ttl.max(self.config.min_ttl);
        self.apply(now, Command::Grant { id, ttl })?;
        Ok(Response::Granted { id, ttl, index: ANY })
    }

    /// The host writes a key with each command that may attach it, and the key ends with its lease.
    fn apply(&mut self, now: u64, command: Command) -> Result<(), Error> {
        let written = written(&command);
        if written.iter().any(|item| item.key().is_empty()) {
            return Err(Error::EmptyItem);
        }
        if let Command::Revoke { id } = command
            && self.core.leases.contains_key(&id)
        {
            self.keys = &self.keys - &BTreeSet::from_iter(self.items(id));
            self.ended.push(id);
        }
        self.input(now, &Input::Apply(command)).result?;
        self.keys.extend(written);
        Ok(())
    }

    /// Also applies what the core asks for.
    fn input(&mut self, now: u64, input: &Input) -> Expected {
        let mut expected = self.core.input(now, input);
        for id in &expected.expired {
            self.apply(now, Command::Revoke { id: *id }).unwrap();
        }
        let checkpoints =
            expected.proposals.iter().map(|&(id, remaining)| Checkpoint { id, remaining });
        let apply = Input::Apply(Command::Checkpoint { checkpoints: checkpoints.collect() });
        expected.answers.extend(self.core.input(now, &apply).answers);
        expected
    }
}

fn written(command: &Command) -> Vec<Item> {
    match command {
        Command::Attach { items, .. } | Command::Claim { items, .. } => items.clone(),
        Command::Host(command) => command.items.clone(),
        Command::Grant { .. }
        | Command::Revoke { .. }
        | Command::Detach { .. }
        | Command::Checkpoint { .. } => Vec::new(),
    }
}
