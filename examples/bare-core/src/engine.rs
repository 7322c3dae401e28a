//! The core, plus the work that it leaves to its host. This module does no I/O.

use std::collections::BTreeMap;
use std::mem::take;

use lessor::{Command, Config, Effect, Error, Instant, LeaseId, Lessor, LogIndex};
use lessor::{Request, Response, Ticket, Ttl, Write};

use crate::bug::Bug;
use crate::call::{Call, has_empty_item, read};
use crate::journal::{Row, Stored};

pub(crate) struct Engine {
    lessor: Lessor,
    config: Config,
    /// Counts the applied commands. It is stored with them, so that fencing tokens and generated IDs never repeat.
    index: LogIndex,
    stored_index: LogIndex,
    rows: Vec<Row>,
    /// Responses that wait for the commit of `rows`.
    responses: Vec<(Call, Result<Response, Error>)>,
    /// Renews that the core has yet to answer.
    renews: BTreeMap<Ticket, Call>,
    last_ticket: u64,
    bug: Option<Bug>,
}

impl Engine {
    pub(crate) fn recover(
        now: Instant,
        config: Config,
        stored: &Stored,
        bug: Option<Bug>,
    ) -> Result<Self, Box<dyn std::error::Error + Send + Sync>> {
        let mut lessor = Lessor::new(&config);
        let (index, digest) = stored.applied.unwrap_or((LogIndex(0), lessor.digest()));
        lessor.recover(now, &stored.snapshot())?;
        if lessor.digest() != digest {
            return Err("the journal's leases do not match its digest".into());
        }
        lessor.promote(now, config.extend);
        let mut engine = Self {
            lessor,
            config,
            index,
            stored_index: index,
            rows: Vec::new(),
            responses: Vec::new(),
            renews: BTreeMap::new(),
            last_ticket: 0,
            bug,
        };
        // Deadlines are stored only with the bug `stored-deadline`.
        for (id, _) in stored.deadlines.iter().filter(|(_, deadline)| **deadline <= now) {
            let _ = engine.apply(now, Command::Revoke { id: *id });
        }
        engine.drain_effects(now);
        Ok(engine)
    }

    pub(crate) fn poll_timeout(&self) -> Option<Instant> {
        self.lessor.poll_timeout()
    }

    pub(crate) fn handle_call(&mut self, now: Instant, call: Call) {
        let arrived = if self.bug == Some(Bug::LateRenews) { now } else { call.arrived };
        let lease = call.request.lease();
        if let Request::Renew { id } = call.request {
            self.last_ticket += 1;
            self.renews.insert(Ticket(self.last_ticket), call);
            self.lessor.renew_received_at(now, arrived, Ticket(self.last_ticket), id);
        } else {
            let response = self.serve(now, call.request.clone());
            self.responses.push((call, response));
        }
        self.drain_effects(now);
        if self.bug == Some(Bug::StoredDeadline)
            && let Some(id) = lease
            && let Some(remaining) = self.lessor.remaining(now, id)
        {
            self.rows.push(Row::Deadline(id, now.saturating_add(remaining)));
        }
    }

    pub(crate) fn handle_timeout(&mut self, now: Instant) {
        if self.bug == Some(Bug::StarvedTimer) && !self.responses.is_empty() {
            return;
        }
        self.lessor.handle_timeout(now);
        self.drain_effects(now);
    }

    fn serve(&mut self, now: Instant, request: Request) -> Result<Response, Error> {
        let applied = |index| Response::Applied { index };
        let lessor = &mut self.lessor;
        match request {
            Request::Promote => {
                lessor.promote(now, self.config.extend);
                Ok(Response::Done)
            }
            Request::Demote => {
                lessor.demote(now);
                Ok(Response::Done)
            }
            _ if !lessor.is_primary() => Err(Error::NotPrimary),
            Request::Grant { id, ttl } => {
                let id = id.unwrap_or_else(|| self.new_id());
                self.grant(now, id, ttl)
            }
            Request::GrantOnce { request, ttl } => match lessor.lookup(request.lease()) {
                Some(lease) => Ok(Response::Granted {
                    id: lease.record.id,
                    ttl: lease.record.ttl,
                    index: self.index,
                }),
                None => self.grant(now, request.lease(), ttl),
            },
            Request::Revoke { id } => self.apply(now, Command::Revoke { id }).map(applied),
            request if has_empty_item(&request) => Err(Error::EmptyItem),
            Request::Attach { id, items } => {
                self.apply(now, Command::Attach { id, items }).map(applied)
            }
            Request::Claim { id, items } => {
                self.apply(now, Command::Claim { id, items }).map(applied)
            }
            Request::Detach { id, items } => {
                self.apply(now, Command::Detach { id, items }).map(applied)
            }
            Request::Host(command) => {
                let index = self.apply(now, Command::Host(Box::new(command)))?;
                Ok(Response::Host { index, reply: Vec::new() })
            }
            request => Ok(read(lessor, now, &request)),
        }
    }

    /// The core takes a TTL as it is, so the host applies the minimum.
    fn grant(&mut self, now: Instant, id: LeaseId, ttl: Ttl) -> Result<Response, Error> {
        let ttl = ttl.max(self.config.min_ttl);
        let index = self.apply(now, Command::Grant { id, ttl })?;
        Ok(Response::Granted { id, ttl, index })
    }

    /// An ID that no earlier grant has generated, far from the small ones that clients choose.
    fn new_id(&mut self) -> LeaseId {
        loop {
            let id = LeaseId::new((1 << 62) + self.index.0.cast_signed()).expect("it is not 0");
            if self.lessor.lookup(id).is_none() {
                return id;
            }
            self.index = self.index.next();
        }
    }

    /// Returns the command's index, which for a claim is its fencing token.
    fn apply(&mut self, now: Instant, command: Command) -> Result<LogIndex, Error> {
        self.lessor.apply(now, command)?;
        self.index = self.index.next();
        Ok(self.index)
    }

    fn drain_effects(&mut self, now: Instant) {
        while let Some(effect) = self.lessor.poll_effect() {
            match effect {
                Effect::Write(write) => self.rows.push(Row::Write(write)),
                Effect::RangeDelete(gone) => {
                    self.rows.extend(gone.items.into_iter().map(Write::DeleteItem).map(Row::Write));
                }
                Effect::Expired(batch) => {
                    for id in batch.leases {
                        self.apply(now, Command::Revoke { id }).expect("it has just expired");
                    }
                }
                Effect::Checkpoint(checkpoints) => {
                    self.apply(now, Command::Checkpoint { checkpoints }).expect("it cannot fail");
                }
                Effect::Renewed { ticket, result } => {
                    let call = self.renews.remove(&ticket).expect("a ticket returns once");
                    self.responses.push((call, result.map(|ttl| Response::Renewed { ttl })));
                }
                // This host keeps no values with its keys.
                Effect::Host(_) => {}
            }
        }
    }

    /// Returns the rows that must be durable before the next responses: one transaction, or none if nothing has
    /// changed.
    pub(crate) fn take_transactions(&mut self) -> Vec<Vec<Row>> {
        if self.bug == Some(Bug::EarlyResponse) {
            self.respond();
        }
        let mut rows = take(&mut self.rows);
        // A repeated claim writes nothing, but its token must not be issued again.
        if std::mem::replace(&mut self.stored_index, self.index) != self.index {
            rows.push(Row::Applied(self.index, self.lessor.digest()));
        }
        match self.bug {
            _ if rows.is_empty() => Vec::new(),
            Some(Bug::NoStorage) => Vec::new(),
            Some(Bug::SecondTransaction) => split_off_deleted_keys(rows),
            _ => vec![rows],
        }
    }

    pub(crate) fn respond(&mut self) {
        for (call, response) in self.responses.drain(..) {
            call.respond(response);
        }
    }
}

/// The bug `second-transaction`: the keys that precede a lease's deletion are deleted after it.
fn split_off_deleted_keys(rows: Vec<Row>) -> Vec<Vec<Row>> {
    let mut transactions = Vec::new();
    let mut current = Vec::new();
    for row in rows {
        let is_key = |row: &&Row| matches!(row, Row::Write(Write::DeleteItem(_)));
        let keys = current.iter().rev().take_while(is_key).count();
        if keys > 0 && matches!(row, Row::Write(Write::DeleteLease(_))) {
            let keys = current.split_off(current.len() - keys);
            current.push(row);
            transactions.push(std::mem::replace(&mut current, keys));
        } else {
            current.push(row);
        }
    }
    transactions.push(current);
    transactions
}
