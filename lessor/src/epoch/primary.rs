//! What the primary has in progress. None of it outlasts its epoch.

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;
use core::mem::take;

use super::backlog::Backlog;
use super::calls::{Call, Calls};
use super::format::{self, Batch, Entry, Write};
use super::lane::Lane;
use super::{Output, Settings};
use crate::knobs::EPOCH_BATCH;
use crate::types::digest::mix;
use crate::{Effect, Error, Instant, LeaseId, Lessor, RequestError, Response, Ticket};

type Outputs<C> = VecDeque<Output<C>>;

#[derive(Debug)]
pub(super) struct Primary<C> {
    epoch: u64,
    settings: Settings,
    calls: Calls<C>,
    /// The writes that wait for room in a batch. Renews and reads need none, and queue in a lane.
    writes: BTreeMap<Ticket, Write>,
    backlog: Backlog,
    last_id: u64,
    batches: Lane<Vec<u8>>,
    last_batch: u64,
    /// The calls of the writes in the batch in flight, in order.
    writers: Vec<Ticket>,
    /// The message is the context of the round's first attempt.
    rounds: Lane<u128>,
    /// Each attempt has a context of its own: raft-rs would count an earlier attempt's heartbeats for a repeated one.
    last_context: u128,
    /// The index that the round in flight has returned.
    read_index: Option<u64>,
}

impl<C> Primary<C> {
    pub(super) fn new(epoch: u64, process: u64, settings: Settings) -> Self {
        let random = mix(process, epoch);
        Self {
            epoch,
            settings,
            calls: Calls::new(settings.request_timeout),
            writes: BTreeMap::new(),
            backlog: Backlog::default(),
            // A stored counter would repeat its IDs after a wipe or a backup.
            last_id: format::first_id(random),
            batches: Lane::default(),
            last_batch: 0,
            writers: Vec::new(),
            rounds: Lane::default(),
            // A round must not get the response to one of an earlier primary, whose epoch a new log can repeat.
            last_context: u128::from(random) << 64,
            read_index: None,
        }
    }

    pub(super) fn handle_call(&mut self, now: Instant, call: Call, caller: C, lessor: &mut Lessor) {
        let ticket = self.calls.insert(now, call, caller);
        match call {
            // Applying this grant would replace the lease, so it is served as a read.
            Call::Write(Write::Grant { id: Some(id), .. }) if lessor.is_retired(id) => {
                self.confirm(ticket);
            }
            Call::Write(write) => _ = self.writes.insert(ticket, write),
            Call::Renew(id) => {
                // This promises nothing, but lets a client that keeps trying outlast a stall of the log.
                lessor.try_renew(now, id);
                self.confirm(ticket);
            }
            Call::Read => self.confirm(ticket),
        }
    }

    pub(super) fn handle_effect(&mut self, effect: Effect, outputs: &mut Outputs<C>) {
        match effect {
            Effect::Expired(batch) => self.backlog.handle_expired(batch.leases),
            Effect::Checkpoint(checkpoints) => self.backlog.handle_checkpoints(checkpoints),
            Effect::Write(crate::Write::DeleteLease(id)) => self.backlog.handle_ended(id),
            Effect::Renewed { ticket, result } => {
                let response = result.map(|ttl| Response::Renewed { ttl });
                self.respond(ticket, response.map_err(Into::into), outputs);
            }
            Effect::Write(_) | Effect::RangeDelete(_) | Effect::Host(_) => {}
        }
    }

    /// Handles the results of the batch in flight, which is the only one of this epoch that can apply.
    pub(super) fn handle_batch(
        &mut self,
        now: Instant,
        results: Vec<Result<Response, Error>>,
        lessor: &mut Lessor,
        outputs: &mut Outputs<C>,
    ) {
        for (ticket, result) in take(&mut self.writers).into_iter().zip(results) {
            self.respond(ticket, result.map_err(Into::into), outputs);
        }
        for ticket in self.batches.finish() {
            self.handle_confirmed(now, ticket, lessor, outputs);
        }
    }

    pub(super) fn handle_read_index(&mut self, context: u128, index: u64) {
        let attempts = self.rounds.in_flight().map(|first| *first..=self.last_context);
        // The takeover was committed before the round began, so a lower index lacks the offset of a restored store.
        if attempts.is_some_and(|attempts| attempts.contains(&context)) && index >= self.epoch {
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
                self.handle_confirmed(now, ticket, lessor, outputs);
            }
        }
        if self.core_timeout(lessor).is_some_and(|at| at <= now) {
            lessor.handle_timeout(now);
        }
        while let Some(effect) = lessor.poll_effect() {
            self.handle_effect(effect, outputs);
        }
        self.time_out(now, lessor, outputs);
        if self.batches.in_flight().is_none() {
            self.begin_batch(lessor);
        }
        if self.rounds.in_flight().is_none() && !self.rounds.queued.is_empty() {
            self.rounds.begin(self.last_context + 1);
        }
        let timeout = self.settings.election_timeout;
        outputs.extend(self.batches.poll_transmit(now, timeout).cloned().map(Output::Propose));
        if self.rounds.poll_transmit(now, timeout).is_some() {
            self.last_context += 1;
            outputs.push_back(Output::ReadIndex(self.last_context));
        }
    }

    pub(super) fn poll_timeout(&self, lessor: &Lessor) -> Option<Instant> {
        let all = [
            self.calls.first().map(|(_, deadline)| deadline),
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
        while let Some((ticket, _)) = self.calls.first() {
            self.respond(ticket, Err(Error::NotPrimary.into()), outputs);
        }
    }

    /// The core's timer runs only when the next batch can take what it emits, which bounds the backlog. It also means
    /// that no checkpoint can follow the batch in flight, on which [`State::apply`](super::State::apply) relies.
    fn core_timeout(&self, lessor: &Lessor) -> Option<Instant> {
        let has_room = self.batches.in_flight().is_none() && !self.backlog.is_full();
        lessor.poll_timeout().filter(|_| has_room)
    }

    fn begin_batch(&mut self, lessor: &Lessor) {
        let checkpoints = self.backlog.take_checkpoints();
        let expired = self.backlog.take_expired(|id| {
            let expiry = lessor.lookup(*id).and_then(|lease| lease.expiry);
            // The renew of a retired lease will be refused, so it keeps nothing.
            let is_kept = |at| self.calls.has_renew_before(*id, at) && !lessor.is_retired(*id);
            lessor.is_expired(*id) && expiry.is_some_and(|at| !is_kept(at))
        });
        let writes = self.take_writes(lessor);
        let is_empty = checkpoints.is_empty() && expired.is_empty() && writes.is_empty();
        if is_empty && self.batches.queued.is_empty() {
            return;
        }
        self.last_batch += 1;
        let number = self.last_batch;
        let batch = Batch { epoch: self.epoch, number, checkpoints, expired, writes };
        self.batches.begin(format::encode(&Entry::Batch(batch)));
    }

    /// Takes the writes of one batch, and gives each grant an ID that is free when it applies.
    fn take_writes(&mut self, lessor: &Lessor) -> Vec<Write> {
        let mut writes = Vec::new();
        let mut granted = BTreeSet::new();
        while writes.len() < EPOCH_BATCH.get()
            && let Some((ticket, mut write)) = self.writes.pop_first()
        {
            if let Write::Grant { id, .. } = &mut write {
                while id.is_none() {
                    self.last_id += 1;
                    *id = LeaseId::new(self.last_id.cast_signed())
                        .filter(|id| lessor.lookup(*id).is_none() && !granted.contains(id));
                }
                granted.extend(*id);
            }
            self.writers.push(ticket);
            writes.push(write);
        }
        writes
    }

    fn confirm(&mut self, ticket: Ticket) {
        if self.settings.has_read_index {
            self.rounds.queued.insert(ticket);
        } else {
            self.batches.queued.insert(ticket);
        }
    }

    fn handle_confirmed(
        &mut self,
        now: Instant,
        ticket: Ticket,
        lessor: &mut Lessor,
        outputs: &mut Outputs<C>,
    ) {
        match self.calls.get(ticket) {
            Some((Call::Renew(id), received)) => {
                lessor.renew_received_at(now, received, ticket, id);
            }
            Some((Call::Write(Write::Grant { id: Some(id), .. }), _)) if lessor.is_retired(id) => {
                self.respond(ticket, Err(Error::LeaseExists.into()), outputs);
            }
            Some((Call::Write(write), _)) => _ = self.writes.insert(ticket, write),
            Some((Call::Read, _)) | None => self.respond(ticket, Ok(Response::Done), outputs),
        }
    }

    fn time_out(&mut self, now: Instant, lessor: &mut Lessor, outputs: &mut Outputs<C>) {
        while let Some((ticket, deadline)) = self.calls.first()
            && deadline <= now
        {
            if let Some((Call::Renew(id), _)) = self.calls.get(ticket) {
                lessor.forget_renew(now, ticket, id);
                lessor.release(id);
            }
            self.writes.remove(&ticket);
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
        outputs.extend(self.calls.remove(ticket).map(|caller| Output::Respond(caller, result)));
    }
}
