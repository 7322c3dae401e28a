//! A member's pending outputs. A response is held until the state that it reports is durable, and a commit while
//! another is in flight; nothing else waits for the disk.

use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;
use core::ops::Bound;

#[cfg(feature = "recording")]
use crate::recording::state as record;
use crate::{
    Change, Checkpoint, Command, Instant, LeaseId, LogIndex, Output, RequestError, Response,
    Ticket, Transaction, Write,
};

/// The outputs of a member, in the order in which they were decided.
#[derive(Clone, Debug)]
pub(crate) struct Outbox {
    queue: VecDeque<Queued>,
    /// Outputs before this position are held back.
    position: usize,
    /// Lower bound on the earliest deadline of a held response.
    first_deadline: Option<Instant>,
    /// The next commits, each an [`Output::Commit`].
    batched: VecDeque<Output>,
    /// The applied index of the commit in flight.
    committing: Option<LogIndex>,
    durable: LogIndex,
    /// The maximum number of leases pruned, or changes merged, per step.
    batch_limit: usize,
    /// The indexes of each lease's last changes, if not yet durable.
    touched: BTreeMap<LeaseId, Touched>,
    /// Where pruning of `touched` resumes; `None` if it is complete.
    prune_cursor: Option<LeaseId>,
    /// The indexes of the last item removal and of the last snapshot install.
    detached: LogIndex,
    replaced: LogIndex,
}

#[derive(Clone, Copy, Debug, Default)]
struct Touched {
    /// The last change of the lease's record or its items.
    last: LogIndex,
    /// The last grant, revoke or checkpoint.
    record: LogIndex,
}

#[derive(Clone, Debug)]
struct Queued {
    output: Output,
    /// The index that must be durable before the output is released.
    after: LogIndex,
    /// The time at which the output times out, if it is a response.
    deadline: Instant,
}

impl Outbox {
    /// An empty outbox for a store at index `durable`, with the given [chunk size](crate::Config::chunk_size).
    pub(crate) fn new(durable: LogIndex, chunk_size: usize) -> Self {
        Self {
            queue: VecDeque::new(),
            position: 0,
            first_deadline: None,
            batched: VecDeque::new(),
            committing: None,
            durable,
            batch_limit: chunk_size.saturating_mul(10),
            touched: BTreeMap::new(),
            prune_cursor: None,
            detached: LogIndex::default(),
            replaced: LogIndex::default(),
        }
    }

    pub(crate) fn push(&mut self, output: Output) {
        self.queue.push_back(Queued { output, after: LogIndex::default(), deadline: Instant::MAX });
    }

    /// Queues a response that does not depend on durability.
    pub(crate) fn answer_now(&mut self, ticket: Ticket, answer: Result<Response, RequestError>) {
        self.push(Output::Answer { ticket, answer });
    }

    /// Holds a response until `after` is durable. At `deadline` it becomes `Unknown`.
    pub(crate) fn answer(
        &mut self,
        ticket: Ticket,
        answer: Result<Response, RequestError>,
        after: LogIndex,
        deadline: Instant,
    ) {
        let output = Output::Answer { ticket, answer };
        self.queue.push_back(Queued { output, after, deadline });
        if after > self.durable {
            self.first_deadline =
                Some(self.first_deadline.map_or(deadline, |first| first.min(deadline)));
        }
    }

    /// Queues a commit. Merges it into the last queued one, unless it is too large to copy quickly.
    pub(crate) fn commit(&mut self, mut transaction: Transaction) {
        if transaction.reset {
            if let Some(Output::Commit(first)) = self.batched.front() {
                transaction.after = first.after;
            }
            self.batched.clear();
            self.fail_host_replies(transaction.after);
        }
        // Checkpoint batches ignore the chunk size. With an fsync each, they could outrun the disk.
        let is_record = |change: &Change| matches!(change, Change::Write(Write::PutLease(_)));
        let changes = &transaction.changes;
        let is_small = changes.len() <= self.batch_limit
            || changes.len() <= Checkpoint::MAX_BATCH && changes.iter().all(is_record);
        match self.batched.back_mut() {
            Some(Output::Commit(batched)) if is_small => {
                batched.applied = transaction.applied;
                batched.digest = transaction.digest;
                batched.changes.extend(transaction.changes);
            }
            Some(_) | None => self.batched.push_back(Output::Commit(transaction)),
        }
    }

    /// A snapshot has replaced the commits after this index. The store will not run their host commands, so there are
    /// no replies to return.
    fn fail_host_replies(&mut self, after: LogIndex) {
        for queued in self.queue.iter_mut().filter(|queued| queued.after > after) {
            if let Output::Answer { answer: answer @ Ok(Response::Host { .. }), .. } =
                &mut queued.output
            {
                *answer = Err(RequestError::Unknown);
                queued.after = LogIndex::default();
            }
        }
        self.first_deadline = self.earliest_deadline();
        self.position = 0;
    }

    /// No later entry will be committed, so responses that wait for a partly applied one fail with `Unknown`.
    pub(crate) fn fail_after(&mut self, applied: LogIndex) {
        for queued in self.queue.iter_mut().filter(|queued| queued.after > applied) {
            queued.deadline = Instant::ZERO;
            self.first_deadline = Some(Instant::ZERO);
        }
        self.handle_timeout(Instant::ZERO);
    }

    /// The next output that waits for nothing. Commits come last, because they grow until they are taken.
    pub(crate) fn poll(&mut self) -> Option<Output> {
        if let Some(Transaction { applied, .. }) = self.next_commit() {
            self.committing = Some(*applied);
            return self.batched.pop_front();
        }
        self.queue.remove(self.position).map(|queued| queued.output)
    }

    /// The next output, if it is a commit.
    pub(crate) fn next_commit(&mut self) -> Option<&Transaction> {
        while self.queue.get(self.position).is_some_and(|queued| queued.after > self.durable) {
            self.position += 1;
        }
        let is_next = self.position == self.queue.len() && self.committing.is_none();
        let Output::Commit(transaction) = self.batched.front().filter(|_| is_next)? else {
            return None;
        };
        Some(transaction)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Output> {
        let queue = self.queue.iter().map(|queued| &queued.output);
        queue.chain(&self.batched)
    }

    /// Notes that everything up to `applied` is durable.
    pub(crate) fn persisted(&mut self, applied: LogIndex) {
        self.committing.take_if(|committing| *committing <= applied);
        self.durable = self.durable.max(applied);
        self.prune();
        self.position = 0;
        self.first_deadline = self.earliest_deadline();
    }

    /// When to call [`handle_timeout`](Self::handle_timeout).
    pub(crate) fn poll_timeout(&self) -> Option<Instant> {
        self.first_deadline
    }

    /// Fails held responses past their deadline with `Unknown`.
    pub(crate) fn handle_timeout(&mut self, now: Instant) {
        if self.first_deadline.is_none_or(|first| first > now) {
            return;
        }
        for queued in &mut self.queue {
            if queued.after > self.durable
                && queued.deadline <= now
                && let Output::Answer { answer, .. } = &mut queued.output
            {
                *answer = Err(RequestError::Unknown);
                queued.after = LogIndex::default();
            }
        }
        self.first_deadline = self.earliest_deadline();
        self.position = 0;
    }

    fn earliest_deadline(&self) -> Option<Instant> {
        let held_back = self.queue.iter().filter(|queued| queued.after > self.durable);
        held_back.map(|queued| queued.deadline).min()
    }

    /// Drops the response to a request, if it is still queued.
    pub(crate) fn forget(&mut self, ticket: Ticket) {
        self.queue.retain(|queued| match &queued.output {
            Output::Answer { ticket: of, .. } | Output::Waits(of) => *of != ticket,
            Output::Propose(_)
            | Output::Confirm(_)
            | Output::Campaign
            | Output::Resign
            | Output::Commit(_)
            | Output::Expired(_) => true,
        });
        self.position = 0;
    }

    // The indexes that responses depend on

    /// Notes that a command at this index changes leases.
    pub(crate) fn touch(&mut self, command: &Command, at: LogIndex) {
        match command {
            Command::Grant { id, .. } => self.touch_record(*id, at),
            Command::Revoke { id } => {
                self.touch_record(*id, at);
                self.detached = at;
            }
            Command::Attach { id, .. } | Command::Claim { id, .. } => self.touch_items(&[*id], at),
            Command::Detach { id, .. } => {
                self.touch_items(&[*id], at);
                self.detached = at;
            }
            Command::Host(command) => {
                self.touch_items(command.lease.as_slice(), at);
                if command.lease.is_none() {
                    self.detached = at;
                }
            }
            Command::Checkpoint { checkpoints } => {
                let touched = Touched { last: at, record: at };
                self.touched.extend(checkpoints.iter().map(|checkpoint| (checkpoint.id, touched)));
            }
        }
    }

    fn touch_record(&mut self, id: LeaseId, at: LogIndex) {
        self.touched.insert(id, Touched { last: at, record: at });
        self.resume_pruning();
    }

    /// Notes that items lose their holder.
    pub(crate) fn touch_detached(&mut self, at: LogIndex) {
        self.detached = at;
    }

    /// Notes that these leases gain or lose items.
    pub(crate) fn touch_items(&mut self, leases: &[LeaseId], at: LogIndex) {
        for id in leases {
            self.touched.entry(*id).or_default().last = at;
        }
        self.resume_pruning();
    }

    fn resume_pruning(&mut self) {
        if self.prune_cursor.is_some() {
            self.prune();
        }
    }

    /// Prunes a batch of leases whose last change is durable, and so delays no response.
    fn prune(&mut self) {
        let from = self.prune_cursor.map_or(Bound::Unbounded, Bound::Excluded);
        let behind = self.touched.range((from, Bound::Unbounded));
        let some: Vec<(LeaseId, LogIndex)> =
            behind.take(self.batch_limit).map(|(id, touched)| (*id, touched.last)).collect();
        self.prune_cursor =
            some.last().filter(|_| some.len() == self.batch_limit).map(|(id, _)| *id);
        for (id, at) in some {
            if at <= self.durable {
                self.touched.remove(&id);
            }
        }
    }

    /// Records a snapshot install.
    pub(crate) fn touch_everything(&mut self, at: LogIndex) {
        self.replaced = at;
    }

    /// The index of a lease's last change. May be lower once that change is durable.
    pub(crate) fn touched(&self, id: LeaseId) -> LogIndex {
        self.touched.get(&id).copied().unwrap_or_default().last.max(self.replaced)
    }

    /// As [`touched`](Self::touched), without the changes of items. A renew reports none of those.
    pub(crate) fn record_touched(&self, id: LeaseId) -> LogIndex {
        self.touched.get(&id).copied().unwrap_or_default().record.max(self.replaced)
    }

    /// The index of the last item removal, on which a "no holder" response depends.
    pub(crate) fn detached(&self) -> LogIndex {
        self.detached.max(self.replaced)
    }
}

#[cfg(feature = "recording")]
record::convert!(Queued, Queued { output, after, deadline });

#[cfg(feature = "recording")]
impl Outbox {
    pub(super) fn to_record(&self) -> record::Outbox {
        let Self {
            position,
            first_deadline,
            committing,
            durable,
            batch_limit,
            prune_cursor,
            detached,
            replaced,
            ..
        } = *self;
        record::Outbox {
            queue: self.queue.iter().map(Into::into).collect(),
            batched: self.batched.clone(),
            touched: self.touched.iter().map(|(id, touched)| (*id, touched.last)).collect(),
            position,
            first_deadline,
            committing,
            durable,
            batch_limit,
            prune_cursor,
            detached,
            replaced,
        }
    }

    /// Takes each lease's last change for one of its record, until [`set_record_changes`](Self::set_record_changes).
    pub(super) fn from_record(record: record::Outbox) -> Self {
        let record::Outbox {
            position,
            first_deadline,
            committing,
            durable,
            batch_limit,
            prune_cursor,
            detached,
            replaced,
            ..
        } = record;
        let touched = |(id, last)| (id, Touched { last, record: last });
        Self {
            queue: record.queue.into_iter().map(Into::into).collect(),
            batched: record.batched,
            touched: record.touched.into_iter().map(touched).collect(),
            position,
            first_deadline,
            committing,
            durable,
            batch_limit,
            prune_cursor,
            detached,
            replaced,
        }
    }

    pub(super) fn record_changes(&self) -> record::RecordChanges {
        let differs = self.touched.iter().filter(|(_, touched)| touched.record != touched.last);
        differs.map(|(id, touched)| (*id, touched.record)).collect()
    }

    pub(super) fn set_record_changes(&mut self, changes: record::RecordChanges) {
        for (id, at) in changes {
            self.touched.entry(id).and_modify(|touched| touched.record = at);
        }
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;

    use super::*;
    use crate::Digest;

    #[test]
    fn snapshot_makes_host_command_unknown() {
        let mut outbox = Outbox::new(LogIndex(0), 1_000);
        let commit = |after, applied, reset| {
            let after = LogIndex(after);
            let applied = LogIndex(applied);
            Transaction { after, applied, digest: Digest::default(), reset, changes: Vec::new() }
        };
        let done = |index| Ok(Response::Host { index: LogIndex(index), reply: Vec::new() });
        for index in [1, 2] {
            outbox.answer(Ticket(index), done(index), LogIndex(index), Instant::MAX);
            outbox.commit(commit(index - 1, index, false));
            assert_eq!(outbox.poll().is_some(), index == 1, "one commit at a time");
        }
        outbox.commit(commit(2, 9, true));
        assert_eq!(
            outbox.poll(),
            Some(Output::Answer { ticket: Ticket(2), answer: Err(RequestError::Unknown) })
        );
        outbox.persisted(LogIndex(1));
        assert_eq!(outbox.poll(), Some(Output::Answer { ticket: Ticket(1), answer: done(1) }));
    }

    #[test]
    fn response_awaits_only_its_commit() {
        let mut outbox = Outbox::new(LogIndex(4), 1_000);
        outbox.answer(Ticket(1), Ok(Response::Done), LogIndex(5), Instant::MAX);
        outbox.answer(Ticket(2), Ok(Response::Done), LogIndex(4), Instant::MAX);
        assert_eq!(tickets(&mut outbox), [2]);
        outbox.persisted(LogIndex(5));
        assert_eq!(tickets(&mut outbox), [1]);
    }

    #[test]
    fn commit_is_last_and_batched() {
        let mut outbox = Outbox::new(LogIndex(4), 1_000);
        let commit = |after, applied| Transaction {
            after: LogIndex(after),
            applied: LogIndex(applied),
            digest: Digest::default(),
            reset: false,
            changes: Vec::new(),
        };
        outbox.commit(commit(4, 5));
        outbox.answer_now(Ticket(1), Ok(Response::Done));
        assert_eq!(outbox.next_commit(), None);
        assert!(matches!(outbox.poll(), Some(Output::Answer { .. })));
        assert_eq!(outbox.next_commit(), Some(&commit(4, 5)));
        outbox.commit(commit(5, 6));
        assert_eq!(outbox.poll(), Some(Output::Commit(commit(4, 6))));
        outbox.commit(commit(6, 7));
        assert_eq!(outbox.next_commit(), None);
        assert_eq!(outbox.poll(), None);
    }

    fn tickets(outbox: &mut Outbox) -> Vec<u64> {
        let ticket = |output| {
            let Output::Answer { ticket, .. } = output else {
                panic!("{output:?} is not a response")
            };
            ticket.0
        };
        core::iter::from_fn(|| outbox.poll()).map(ticket).collect()
    }
}
