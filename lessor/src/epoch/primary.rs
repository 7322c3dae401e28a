//! What the primary has in progress. None of it outlasts its epoch.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;
use core::mem::take;

use super::format::{self, Batch, Entry, Write};
use super::lane::Lane;
use super::{Output, Settings};
use crate::{Effect, Error, Instant, LeaseId, Lessor, RequestError, Response, Ticket, Ttl};

/// Bounds the size of an entry. A write takes at most 22 bytes.
const CALLS_PER_BATCH: usize = 4_096;

type Outputs<C> = VecDeque<Output<C>>;

#[derive(Debug)]
pub(super) struct Primary<C> {
    epoch: u64,
    settings: Settings,
    /// Tickets count up, so the first call is the next to time out.
    pending: BTreeMap<Ticket, Pending<C>>,
    last_ticket: Ticket,
    batches: Lane<Vec<u8>>,
    /// The calls of the writes in the batch in flight, in order.
    writers: Vec<Ticket>,
    checkpoints: Vec<(LeaseId, Option<Ttl>)>,
    expired: Vec<LeaseId>,
    rounds: Lane<u128>,
    /// The index that the round in flight has returned.
    read_index: Option<u64>,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Call {
    Write(Write),
    /// The core extends the lease at once, so that it cannot expire during the confirmation.
    Renew(LeaseId),
    Read,
}

#[derive(Debug)]
struct Pending<C> {
    call: Call,
    caller: C,
    deadline: Instant,
}

impl<C> Primary<C> {
    pub(super) fn new(epoch: u64, settings: Settings) -> Self {
        Self {
            epoch,
            settings,
            pending: BTreeMap::new(),
            last_ticket: Ticket(0),
            batches: Lane::default(),
            writers: Vec::new(),
            checkpoints: Vec::new(),
            expired: Vec::new(),
            rounds: Lane::default(),
            read_index: None,
        }
    }

    pub(super) fn handle_call(&mut self, now: Instant, call: Call, caller: C, lessor: &mut Lessor) {
        self.last_ticket.0 += 1;
        let ticket = self.last_ticket;
        let deadline = now + self.settings.request_timeout;
        self.pending.insert(ticket, Pending { call, caller, deadline });
        match call {
            Call::Write(_) => _ = self.batches.queued.insert(ticket),
            Call::Renew(id) => lessor.renew(now, ticket, id),
            Call::Read => self.confirm(ticket),
        }
    }

    pub(super) fn handle_effect(&mut self, effect: Effect) {
        match effect {
            Effect::Expired(batch) => self.expired.extend(batch.leases),
            Effect::Checkpoint(all) => {
                self.checkpoints.extend(all.iter().map(|it| (it.id, it.remaining)));
            }
            Effect::Renewed { ticket, .. } => self.confirm(ticket),
            Effect::Write(_) | Effect::RangeDelete(_) | Effect::Host(_) => {}
        }
    }

    /// Handles the results of the batch in flight, which is the only one of this epoch that can apply.
    pub(super) fn handle_batch(
        &mut self,
        results: Vec<Result<Response, Error>>,
        lessor: &Lessor,
        outputs: &mut Outputs<C>,
    ) {
        for (ticket, result) in take(&mut self.writers).into_iter().zip(results) {
            self.respond(ticket, result.map_err(Into::into), outputs);
        }
        for ticket in self.batches.finish() {
            self.handle_confirmed(ticket, lessor, outputs);
        }
    }

    pub(super) fn handle_read_index(&mut self, round: u128, index: u64) {
        if self.rounds.in_flight() == Some(&round) {
            self.read_index.get_or_insert(index);
        }
    }

    /// Ends the calls that are confirmed or overdue, and sends what is due.
    pub(super) fn advance(
        &mut self,
        now: Instant,
        applied: u64,
        lessor: &mut Lessor,
        outputs: &mut Outputs<C>,
    ) {
        if self.read_index.take_if(|index| *index <= applied).is_some() {
            for ticket in self.rounds.finish() {
                self.handle_confirmed(ticket, lessor, outputs);
            }
        }
        if self.core_timeout(lessor).is_some_and(|at| at <= now) {
            lessor.handle_timeout(now);
        }
        while let Some(effect) = lessor.poll_effect() {
            self.handle_effect(effect);
        }
        self.time_out(now, lessor, outputs);
        self.begin_batch();
        if self.rounds.in_flight().is_none() && !self.rounds.queued.is_empty() {
            // With the epoch in its ID, a round cannot get the response to one of an earlier primary.
            self.rounds
                .begin(usize::MAX, |number, _| u128::from(self.epoch) << 64 | u128::from(number));
        }
        let timeout = self.settings.election_timeout;
        outputs.extend(self.batches.poll_transmit(now, timeout).map(Output::Propose));
        outputs.extend(self.rounds.poll_transmit(now, timeout).map(Output::ReadIndex));
    }

    pub(super) fn poll_timeout(&self, lessor: &Lessor) -> Option<Instant> {
        let call = self.pending.values().next().map(|it| it.deadline);
        let all = [
            call,
            self.core_timeout(lessor),
            self.batches.poll_timeout(),
            self.rounds.poll_timeout(),
        ];
        all.into_iter().flatten().min()
    }

    pub(super) fn fail_all(&mut self, outputs: &mut Outputs<C>) {
        for ticket in take(&mut self.writers) {
            self.respond(ticket, Err(RequestError::Unknown), outputs);
        }
        let others = take(&mut self.pending).into_values();
        outputs.extend(others.map(|it| Output::Respond(it.caller, Err(Error::NotPrimary.into()))));
    }

    /// The core's timer waits for the batch in flight. That may revoke a lease and grant its ID anew, and an expiry or
    /// a checkpoint from before would then hit the new lease.
    fn core_timeout(&self, lessor: &Lessor) -> Option<Instant> {
        lessor.poll_timeout().filter(|_| self.batches.in_flight().is_none())
    }

    fn begin_batch(&mut self) {
        let is_empty = self.batches.queued.is_empty()
            && self.checkpoints.is_empty()
            && self.expired.is_empty();
        if is_empty || self.batches.in_flight().is_some() {
            return;
        }
        self.batches.begin(CALLS_PER_BATCH, |number, tickets| {
            let mut writes = Vec::new();
            for ticket in tickets {
                if let Call::Write(write) = self.pending[ticket].call {
                    self.writers.push(*ticket);
                    writes.push(write);
                }
            }
            let checkpoints = take(&mut self.checkpoints);
            let expired = take(&mut self.expired);
            format::encode(&Entry::Batch(Batch {
                epoch: self.epoch,
                number,
                checkpoints,
                expired,
                writes,
            }))
        });
    }

    fn confirm(&mut self, ticket: Ticket) {
        if self.settings.has_read_index {
            self.rounds.queued.insert(ticket);
        } else {
            self.batches.queued.insert(ticket);
        }
    }

    fn handle_confirmed(&mut self, ticket: Ticket, lessor: &Lessor, outputs: &mut Outputs<C>) {
        let Some(&Pending { call: Call::Renew(id), .. }) = self.pending.get(&ticket) else {
            return self.respond(ticket, Ok(Response::Done), outputs);
        };
        // A lease that exists now was either extended, or granted after the renew arrived.
        let renewed = lessor.lookup(id).map(|lease| Response::Renewed { ttl: lease.record.ttl });
        self.respond(ticket, renewed.ok_or(Error::LeaseNotFound.into()), outputs);
    }

    fn time_out(&mut self, now: Instant, lessor: &mut Lessor, outputs: &mut Outputs<C>) {
        while let Some((&ticket, pending)) = self.pending.first_key_value()
            && pending.deadline <= now
        {
            if let Call::Renew(id) = pending.call {
                lessor.forget_renew(now, ticket, id);
            }
            self.batches.queued.remove(&ticket);
            self.rounds.queued.remove(&ticket);
            self.respond(ticket, Err(RequestError::Unknown), outputs);
        }
    }

    fn respond(
        &mut self,
        ticket: Ticket,
        result: Result<Response, RequestError>,
        outputs: &mut Outputs<C>,
    ) {
        outputs.extend(self.pending.remove(&ticket).map(|it| Output::Respond(it.caller, result)));
    }
}
