//! The life cycle of a request: when it is proposed, and when it gets which response.

use std::fmt;
use std::time::Duration;

use lessor::{
    Command, Entry, Error, HostCommand, Input, Item, Lease, LeaseId, LeaseOrder, LeaseStatus,
    LogIndex, Request, RequestError, Response, Ticket, TimeToLive, Ttl,
};

use crate::specification::{Answer, ExpectedCommand, Specification, Stage, Task, Work};
use crate::{Clause, Deviation};

impl Task {
    pub(crate) fn request(&self) -> Option<&Request> {
        match &self.work {
            Work::Request { request, .. } => Some(request),
            Work::Revoke(_) => None,
        }
    }

    pub(crate) fn ticket(&self) -> Option<Ticket> {
        match &self.work {
            Work::Request { ticket, .. } => Some(*ticket),
            Work::Revoke(_) => None,
        }
    }

    pub(crate) fn is(&self, request: &Request) -> bool {
        self.request() == Some(request)
    }
}

impl Specification {
    /// Handles a client request.
    pub(crate) fn handle_request(&mut self, mut task: Task) {
        let request = task.request().expect("the task is a request").clone();
        if self.stopped {
            return self.answer(&task, Err(RequestError::Stopped));
        }
        match (&request, self.leadership) {
            (Request::Promote, Some(_)) if self.core.primary => {
                let promote = Input::Promote { extend: self.config.extend };
                self.core.input(self.core.now, &promote);
                self.unsorted = self.core.leases.len();
                self.sort_chunk();
                return self.answer(&task, Ok(Response::Done));
            }
            (Request::Promote, _) => self.required.campaigns += 1,
            (Request::Demote, Some(_)) => self.required.resigns += 1,
            (Request::Demote, None) => return self.answer(&task, Ok(Response::Done)),
            (_, _) if !self.core.primary => {
                let leader = self.leader;
                return self.answer(&task, Err(RequestError::NotPrimary { leader }));
            }
            (_, _) => {
                if let Some(error) = validation_error(&request) {
                    return self.answer(&task, Err(RequestError::Refused(error)));
                }
                task.stage = self.propose(&task);
            }
        }
        self.tasks.push(task);
    }

    /// Proposes a write. A read, or a grant of an ID in use, waits for a ReadIndex instead.
    fn propose(&mut self, task: &Task) -> Stage {
        let Some(wanted) = task.request().and_then(|request| self.change(request)) else {
            return Stage::ReadIndex { after: self.read_indexes.asked };
        };
        self.required.proposals.push((task.ticket(), wanted));
        Stage::Entry { sequence: 0 }
    }

    fn change(&self, request: &Request) -> Option<ExpectedCommand> {
        let grant = |id, ttl: Ttl| {
            let free = !self.core.leases.contains_key(&id);
            free.then_some(Command::Grant { id, ttl: ttl.max(self.config.min_ttl) })
        };
        let command = match request.clone() {
            Request::Grant { id: None, ttl } => {
                return Some(ExpectedCommand::Grant(ttl.max(self.config.min_ttl)));
            }
            Request::Grant { id: Some(id), ttl } => grant(id, ttl),
            Request::GrantOnce { request, ttl } => grant(request.lease(), ttl),
            Request::Revoke { id } => Some(Command::Revoke { id }),
            Request::Attach { id, items } => Some(Command::Attach { id, items }),
            Request::Detach { id, items } => Some(Command::Detach { id, items }),
            Request::Claim { id, items } => Some(Command::Claim { id, items }),
            Request::Host(command) => Some(Command::Host(Box::new(command))),
            Request::Renew { .. }
            | Request::Lookup { .. }
            | Request::TimeToLive { .. }
            | Request::Items { .. }
            | Request::Leases { .. }
            | Request::LeaseOf { .. }
            | Request::Promote
            | Request::Demote => None,
        };
        command.map(ExpectedCommand::Exactly)
    }

    /// Completes the request of an applied entry. Earlier proposals of its term that are still pending are lost.
    pub(crate) fn settle(&mut self, entry: &Entry, result: Result<(), Error>) {
        let Some(proposal) = &entry.proposal else { return };
        if self.leadership.is_none_or(|leadership| leadership.term != proposal.term.0) {
            return;
        }
        self.granted
            .extend(self.granting.extract_if(..=proposal.sequence, |_, _| true).map(|(_, id)| id));
        let is_settled = |task: &mut Task| matches!(task.stage, Stage::Entry { sequence } if sequence <= proposal.sequence);
        for task in self.tasks.extract_if(.., is_settled).collect::<Vec<_>>() {
            let own = task.stage == Stage::Entry { sequence: proposal.sequence };
            let answer = if own {
                self.result(&task, &proposal.command, entry.index, result)
            } else {
                Err(RequestError::Unknown)
            };
            self.answer(&task, answer);
        }
    }

    fn result(
        &self,
        task: &Task,
        command: &Command,
        index: LogIndex,
        result: Result<(), Error>,
    ) -> Answer {
        match (task.request(), command, result) {
            (
                Some(Request::GrantOnce { .. }),
                Command::Grant { id, .. },
                Err(Error::LeaseExists),
            )
            | (_, Command::Grant { id, .. }, Ok(())) => Ok(self.granted(*id, index)),
            (_, Command::Host(_), Ok(())) => Ok(Response::Host { index, reply: Vec::new() }),
            (_, _, Ok(())) => Ok(Response::Applied { index }),
            (_, _, Err(error)) => Err(RequestError::Refused(error)),
        }
    }

    fn granted(&self, id: LeaseId, index: LogIndex) -> Response {
        let ttl = self.core.leases[&id].record(id).ttl;
        Response::Granted { id, ttl, index }
    }

    /// Serves all tasks that are ready, except reads that would observe a partially applied command.
    pub(crate) fn serve(&mut self) {
        let revokes = |task: &Task| matches!(task.work, Work::Revoke(_));
        // Expired leases go first.
        while let Some(position) = self
            .tasks
            .iter()
            .position(|task| revokes(task) && self.is_ready(task))
            .or_else(|| self.tasks.iter().position(|task| self.is_ready(task)))
        {
            let mut task = self.tasks.remove(position);
            match task.work.clone() {
                Work::Revoke(leases) => {
                    let now = self.core.now;
                    let mut left = false;
                    for id in leases {
                        let is_due = self
                            .core
                            .leases
                            .get(&id)
                            .is_some_and(|row| row.expiry <= now && !row.is_kept())
                            && !self.is_renewed(id);
                        // The revoke would end the lease that an in-flight grant creates.
                        if is_due && self.granting.values().any(|granted| *granted == id) {
                            left = true;
                        } else if is_due {
                            self.required
                                .proposals
                                .push((None, ExpectedCommand::Exactly(Command::Revoke { id })));
                        }
                    }
                    if left {
                        // Applying this no-op shows whether that grant was lost.
                        let nothing = Command::Checkpoint { checkpoints: Vec::new() };
                        self.required.proposals.push((None, ExpectedCommand::Exactly(nothing)));
                    }
                }
                Work::Request { ticket, request: Request::Renew { id } } => {
                    self.renew(task, ticket, id, position);
                }
                Work::Request { ticket, request: Request::Leases { order, after, limit } } => {
                    if task.stage != Stage::Order {
                        // The index may not exist yet. Its first chunk is built immediately.
                        self.unsorted = self.core.leases.len().saturating_sub(self.chunk_size());
                        task.stage = Stage::Order;
                    }
                    let page = Response::Leases(self.page(order, after.as_ref(), limit));
                    self.required.pages.insert(ticket, self.decide(&task, Ok(page)));
                    self.tasks.insert(position, task);
                }
                Work::Request { request, .. } => match self.read(&request) {
                    Some(answer) => self.answer(&task, answer),
                    None => {
                        task.stage = self.propose(&task);
                        self.tasks.insert(position, task);
                    }
                },
            }
        }
    }

    /// Builds a chunk of the listing index, but only if a page waits for nothing else.
    pub(crate) fn sort_chunk(&mut self) {
        if self.sorts {
            self.unsorted = self.unsorted.saturating_sub(self.chunk_size());
        }
    }

    fn is_ready(&self, task: &Task) -> bool {
        let committed = match task.stage {
            Stage::Log { committed } => committed,
            // A listing is retried once per input, since its page may or may not be ready.
            Stage::Order
                if !task
                    .ticket()
                    .is_some_and(|ticket| self.required.pages.contains_key(&ticket)) =>
            {
                0
            }
            Stage::Order
            | Stage::ReadIndex { .. }
            | Stage::Entry { .. }
            | Stage::Unset
            | Stage::Revoke
            | Stage::Role => return false,
        };
        if committed <= self.applied && !(self.mid_command && reads_items(task)) {
            return self.core.primary;
        }
        // A renew overtakes entries that are not applied yet, unless one grants or revokes its lease.
        let Some(Request::Renew { id }) = task.request() else { return false };
        let decides = |entry: &Entry| {
            let command = entry.proposal.as_ref().map(|proposal| &proposal.command);
            matches!(command, Some(Command::Grant { id: of, .. } | Command::Revoke { id: of }) if of == id)
        };
        let known = self.unapplied.back().map_or(self.applied, |entry| entry.index.0);
        committed <= known && !self.unapplied.iter().any(decides) && self.core.primary
    }

    fn renew(&mut self, mut task: Task, ticket: Ticket, id: LeaseId, position: usize) {
        // From here on the core keeps the lease alive.
        self.kept.remove(&id);
        let asked = lessor::Instant::from_nanos(task.asked);
        let expected = self.core.input(self.core.now, &Input::RenewAsked { asked, ticket, id });
        task.stage = Stage::Unset;
        let waits = !expected.answers.contains_key(&ticket);
        if waits && !self.core.leases[&id].is_kept() {
            task.stage = Stage::Revoke;
            self.required.waits.insert(ticket);
        }
        self.tasks.insert(position, task);
        self.record_effects(expected);
    }

    /// The response to a read, or `None` for a grant whose lease has ended meanwhile.
    fn read(&self, request: &Request) -> Option<Answer> {
        let core = &self.core;
        let remaining =
            |id: &LeaseId| Duration::from_nanos(core.leases[id].expiry.saturating_sub(core.now));
        let items = |id: &LeaseId| {
            let id = *id;
            core.items
                .iter()
                .filter(move |(_, holder)| **holder == id)
                .map(|(item, _)| item.clone())
        };
        let record = |id: &LeaseId| core.leases.get(id).map(|row| row.shown(*id));
        Some(Ok(match request {
            Request::Grant { id: Some(id), .. } => {
                record(id)?;
                return Some(Err(RequestError::Refused(Error::LeaseExists)));
            }
            Request::GrantOnce { request, .. } => {
                if core.leases.get(&request.lease())?.is_retired {
                    return Some(Err(RequestError::Refused(Error::LeaseExists)));
                }
                self.granted(request.lease(), LogIndex(self.applied))
            }
            Request::Lookup { id } => Response::Lookup(record(id).map(|record| LeaseStatus {
                record,
                remaining: remaining(id),
                items: items(id).collect(),
            })),
            Request::TimeToLive { id } => Response::TimeToLive(record(id).map(|record| {
                TimeToLive { record, remaining: remaining(id), items: items(id).count() }
            })),
            Request::Items { id, after, limit } => {
                let behind = |item: &Item| after.as_ref().is_none_or(|after| item > after);
                Response::Items(record(id).map(|_| items(id).filter(behind).take(*limit).collect()))
            }
            Request::LeaseOf { item } => Response::LeaseOf(core.items.get(item).copied()),
            Request::Grant { id: None, .. }
            | Request::Revoke { .. }
            | Request::Renew { .. }
            | Request::Attach { .. }
            | Request::Detach { .. }
            | Request::Claim { .. }
            | Request::Host(_)
            | Request::Leases { .. }
            | Request::Promote
            | Request::Demote => return None,
        }))
    }

    fn page(&self, order: LeaseOrder, after: Option<&Lease>, limit: usize) -> Vec<Lease> {
        let lease = |(id, row): (&LeaseId, &crate::Row)| Lease {
            record: row.shown(*id),
            expiry: Some(lessor::Instant::from_nanos(row.expiry)),
            items: self.core.items.values().filter(|holder| *holder == id).count(),
        };
        let place = |lease: &Lease| match order {
            LeaseOrder::Id => (None, lease.record.id),
            LeaseOrder::Expiry | LeaseOrder::ExpiryUntil(_) => (lease.expiry, lease.record.id),
        };
        let mut page: Vec<Lease> = self.core.leases.iter().map(lease).collect();
        page.sort_unstable_by_key(place);
        page.retain(|lease| after.is_none_or(|after| place(lease) > place(after)));
        if let LeaseOrder::ExpiryUntil(latest) = order {
            page.retain(|lease| lease.expiry <= Some(latest));
        }
        page.truncate(limit);
        page
    }

    /// Checks a ReadIndex that the member sends.
    pub(crate) fn on_read_index(&mut self, number: u64) -> Result<(), Deviation> {
        if number <= self.read_indexes.asked {
            return Ok(());
        }
        if !self.needs_read_index() {
            let actual = format!("the member sent ReadIndex {number}");
            return Err(Deviation::new(Clause::Question, "none", actual));
        }
        self.read_indexes.asked = number;
        self.queued.read_indexes += 1;
        self.read_indexes.lost = false;
        Ok(())
    }

    pub(crate) fn check_read_index(&self) -> Result<(), Deviation> {
        if self.needs_read_index() {
            return Err(Deviation::new(
                Clause::Question,
                "one, since a request waits for it",
                "the member sent no ReadIndex to confirm its leadership",
            ));
        }
        Ok(())
    }

    /// Whether a task needs a ReadIndex and none is in flight.
    fn needs_read_index(&self) -> bool {
        let read_indexes = self.read_indexes;
        let open = read_indexes.asked > read_indexes.answered && !read_indexes.lost;
        let waits = |task: &Task| matches!(task.stage, Stage::ReadIndex { .. });
        !open && self.tasks.iter().any(waits)
    }
}

/// Whether the task must wait until a chunked command is fully applied.
fn reads_items(task: &Task) -> bool {
    matches!(
        task.request(),
        Some(
            Request::Lookup { .. }
                | Request::TimeToLive { .. }
                | Request::Items { .. }
                | Request::Leases { .. }
                | Request::LeaseOf { .. }
        )
    )
}

/// Rejects a request that is invalid in any state.
fn validation_error(request: &Request) -> Option<Error> {
    match request {
        Request::Grant { ttl, .. } | Request::GrantOnce { ttl, .. } => {
            (ttl.as_millis() > 9_000_000_000_000).then_some(Error::TtlTooLarge)
        }
        Request::Attach { items, .. }
        | Request::Claim { items, .. }
        | Request::Host(HostCommand { items, .. }) => {
            items.iter().any(|item| item.key().is_empty()).then_some(Error::EmptyItem)
        }
        Request::Revoke { .. }
        | Request::Renew { .. }
        | Request::Detach { .. }
        | Request::Lookup { .. }
        | Request::TimeToLive { .. }
        | Request::Items { .. }
        | Request::Leases { .. }
        | Request::LeaseOf { .. }
        | Request::Promote
        | Request::Demote => None,
    }
}

impl fmt::Display for ExpectedCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Exactly(command) => command.fmt(f),
            Self::Grant(ttl) => write!(f, "grant a new lease, ttl {ttl}"),
        }
    }
}
