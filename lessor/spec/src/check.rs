//! Checks a member's outputs, state and timer against the specification.

use std::ops::Bound;
use std::time::Duration;

use lessor::{
    Command, Input, Instant, LeaseId, LogIndex, Member, Output, Proposal, Request, RequestError,
    Response, Ticket, Ttl,
};

use crate::display::{self, count};
use crate::specification::{Decided, ExpectedCommand, Queued, Specification, Stage, Task};
use crate::store::difference;
use crate::{Clause, Deviation};

impl Specification {
    /// Checks the member after it has handled an input, and before its host polls any output.
    ///
    /// # Errors
    ///
    /// The first deviation from the specification.
    pub fn handled(&mut self, member: &Member) -> Result<(), Deviation> {
        self.seen(member, member.outputs(), member.poll_timeout())
    }

    /// Like [`handled`](Self::handled), with the given outputs and timer in place of the member's own, so that a test
    /// can inject a bug.
    ///
    /// # Errors
    ///
    /// The first deviation from the specification.
    pub fn seen<'a>(
        &mut self,
        member: &Member,
        outputs: impl Iterator<Item = &'a Output>,
        timer: Option<Instant>,
    ) -> Result<(), Deviation> {
        self.apply(member)?;
        if let Some(leadership) = self.leadership
            && !self.core.primary
            && leadership.barrier <= self.applied
        {
            let promote = Input::Promote { extend: self.config.extend };
            self.core.input(self.core.now, &promote);
            let promotions = self.tasks.extract_if(.., |task| task.is(&Request::Promote));
            for task in promotions.collect::<Vec<_>>() {
                self.answer(&task, Ok(Response::Done));
            }
        }
        let was_mid_command =
            std::mem::replace(&mut self.mid_command, member.lessor().is_applying());
        if self.mid_command && !was_mid_command {
            // Requests that were ready before this command began are served first, and overtake no entry.
            let unapplied = std::mem::take(&mut self.unapplied);
            self.mid_command = false;
            self.serve();
            self.mid_command = true;
            self.unapplied = unapplied;
        }
        self.serve();
        self.compare(outputs)?;
        self.check_state(member)?;
        self.check_timer(timer)
    }

    /// Applies the entries that the member has applied.
    fn apply(&mut self, member: &Member) -> Result<(), Deviation> {
        let LogIndex(applied) = member.applied();
        let count = applied.saturating_sub(self.applied);
        let most = if self.required.applies { self.config.chunk_size.get().into() } else { 0 };
        let deviates = |expected: &str, how| {
            let actual = format!("the member applied {count} entries {how}");
            Err(Deviation::new(Clause::Pieces, expected, actual))
        };
        if applied < self.applied {
            let actual = format!("the applied index went back to #{applied}");
            return Err(Deviation::new(
                Clause::Pieces,
                format!("at least #{}", self.applied),
                actual,
            ));
        }
        if count > most {
            return deviates(&format!("at most {most}"), "in one step");
        }
        if count > self.unapplied.len() as u64 {
            return deviates(&format!("only the {} delivered", self.unapplied.len()), "of the log");
        }
        let all = count == self.unapplied.len() as u64;
        match (member.is_applying(), all) {
            (true, true) => return deviates("it to stop, as none is left", "and continues"),
            (false, false) => return deviates("it to apply the remaining ones", "and stopped"),
            (true, false) | (false, true) => {}
        }
        if self.required.applies && count == 0 && !all && !member.lessor().is_applying() {
            return deviates("progress on the next entry", "although some are pending");
        }
        if self.required.applies {
            self.chunks = if self.mid_command { self.chunks + 1 } else { 1 };
        }
        let chunk = self.chunk_size();
        let mut at_once = 0;
        for _ in 0..count {
            let entry = self.unapplied.pop_front().expect("counted");
            self.store.applied(&entry, &self.core);
            self.applied = entry.index.0;
            let size = self.core.size_of(&entry, chunk);
            let chunks = std::mem::replace(&mut self.chunks, 1);
            let before = self.core.leases.len();
            if let Some(Proposal { term, sequence, command: Command::Checkpoint { checkpoints } }) =
                &entry.proposal
                && *term == entry.term
                && self.leadership.is_some_and(|leadership| leadership.term == term.0)
                && *sequence >= self.last_internal
            {
                self.core.clear_in_flight(checkpoints);
            }
            let expected = self.core.entry(self.core.now, &entry);
            self.unsorted += self.core.leases.len().saturating_sub(before);
            let Some(expected) = expected else { continue };
            let result = expected.result;
            let too_many = |actual| {
                let expected = format!("at most {chunk} items in a chunk");
                Err(Deviation::new(Clause::Pieces, expected, actual))
            };
            if result.is_ok() && size > chunks * chunk {
                return too_many(format!("the member applied {size} items in {chunks} chunks"));
            }
            at_once += if result.is_ok() { size.max(1) } else { 1 };
            if count > 1 && at_once > chunk {
                return too_many(format!("one chunk applied {at_once} items of several entries"));
            }
            self.record_effects(expected);
            self.settle(&entry, result);
        }
        if count > 0 {
            self.digest = self.core.digest();
        }
        Ok(())
    }

    /// Compares the member's queued outputs with the expected ones.
    fn compare<'a>(&mut self, outputs: impl Iterator<Item = &'a Output>) -> Result<(), Deviation> {
        let mut required = std::mem::take(&mut self.required);
        let mut proposals = Vec::new();
        let mut expired = Vec::new();
        let mut campaigns = 0;
        let mut resigns = 0;
        let mut last_commit = None;
        for output in outputs {
            match output {
                Output::Answer { ticket, answer } => {
                    if let Some(known) = self.decided.get_mut(ticket)
                        && known.or_unknown
                        && *answer == Err(RequestError::Unknown)
                    {
                        known.answer = answer.clone();
                        known.depends_on = 0;
                        known.may_depend_on = 0;
                    }
                    let known = self.decided.get(ticket);
                    if known.is_some_and(|known| known.answer == *answer) {
                        continue;
                    }
                    let actual = || quoted(answer);
                    let page = required.pages.remove(ticket);
                    if page.is_some() {
                        self.tasks.retain(|task| task.ticket() != Some(*ticket));
                    }
                    let Some(decided) = required.answers.remove(ticket).or(page) else {
                        return Err(match known {
                            Some(known) => known.mismatch(Clause::Answer, *ticket, &actual()),
                            None => self.unexpected_response(*ticket, &actual()),
                        });
                    };
                    if decided.answer != *answer {
                        return Err(decided.mismatch(Clause::Answer, *ticket, &actual()));
                    }
                    self.decided.insert(*ticket, decided);
                }
                Output::Propose(proposal) => {
                    let number = (proposal.term.0, proposal.sequence);
                    if number > self.queued.proposal {
                        self.queued.proposal = number;
                        self.queued.proposals.push_back(proposal.clone());
                        proposals.push(proposal.clone());
                    }
                }
                Output::Confirm(confirmation) => self.on_read_index(confirmation.0)?,
                Output::Waits(ticket) => {
                    if self.queued.waits.insert(*ticket) && !required.waits.remove(ticket) {
                        let actual =
                            format!("request {} is reported to wait for a revoke", ticket.0);
                        return Err(Deviation::new(Clause::Waits, "no such report", actual));
                    }
                }
                Output::Expired(batch) => expired.push(batch),
                Output::Campaign => campaigns += 1,
                Output::Resign => resigns += 1,
                Output::Commit(transaction) => last_commit = Some(transaction.applied.0),
            }
        }
        if self.unsorted == 0 {
            required.answers.append(&mut required.pages);
        }
        self.sorts = !required.pages.is_empty();
        if let Some((ticket, decided)) = required.answers.pop_first() {
            return Err(decided.mismatch(Clause::Answer, ticket, "no response"));
        }
        if let Some(ticket) = required.waits.pop_first() {
            return Err(unreported_wait(ticket));
        }
        self.check_read_index()?;
        let leases = |batches: &[&lessor::ExpiredBatch]| {
            batches.iter().flat_map(|batch| &batch.leases).copied().collect::<Vec<_>>()
        };
        let gone = leases(&expired[self.queued.expired.min(expired.len())..]);
        self.queued.expired = expired.len();
        if gone != required.expired {
            let describe = |ids: &[LeaseId]| match ids {
                [] => "no lease".to_owned(),
                [id] => format!("lease {id}"),
                ids => format!("leases {}", display::ids_in_words(ids)),
            };
            let expected = format!("{} to expire now", describe(&required.expired));
            let actual = format!("the member expired {}", describe(&gone));
            let lease = first_difference(&required.expired, &gone);
            return Err(Deviation::new(Clause::Expired, expected, actual).about(lease));
        }
        let roles = (
            campaigns - self.queued.campaigns.min(campaigns),
            resigns - self.queued.resigns.min(resigns),
        );
        self.queued.campaigns = campaigns;
        self.queued.resigns = resigns;
        if roles != (required.campaigns, required.resigns) {
            let describe =
                |(campaigns, resigns)| format!("{campaigns} campaigns and {resigns} resignations");
            let expected = describe((required.campaigns, required.resigns));
            let actual = format!("the member requested {}", describe(roles));
            return Err(Deviation::new(Clause::Role, expected, actual));
        }
        if self.store.is_commit_due(self.applied) && last_commit != Some(self.applied) {
            let actual = last_commit
                .map_or("the member did not commit to its store".to_owned(), |last| {
                    format!("the member committed to its store up to #{last}")
                });
            let expected = format!("a commit up to #{}", self.applied);
            return Err(Deviation::new(Clause::Commit, expected, actual));
        }
        self.check_proposals(
            required.proposals,
            (required.checkpoints, required.batches),
            proposals,
        )
    }

    /// Reports a response that is not due.
    fn unexpected_response(&self, ticket: Ticket, actual: &str) -> Deviation {
        let task = self.tasks.iter().find(|task| task.ticket() == Some(ticket));
        let expected = match task.map(|task| task.stage) {
            None => "none, as it is not pending".to_owned(),
            Some(Stage::ReadIndex { .. }) => "none before a quorum confirms the leader".to_owned(),
            Some(Stage::Log { committed }) => format!("none before #{committed} is applied"),
            Some(Stage::Order) => "none before the current command is fully applied".to_owned(),
            Some(Stage::Entry { .. }) => "none before its entry is applied".to_owned(),
            Some(Stage::Unset) => "none before the checkpoint of its lease is reset".to_owned(),
            Some(Stage::Revoke) => "none before its lease is revoked".to_owned(),
            Some(Stage::Role) => "none before the member's role changes".to_owned(),
        };
        request_deviation(Clause::Answer, ticket, task.and_then(Task::request), &expected, actual)
    }

    fn check_proposals(
        &mut self,
        wanted: Vec<(Option<Ticket>, ExpectedCommand)>,
        (mut checkpoints, most): (Vec<(LeaseId, Option<Ttl>)>, usize),
        proposals: Vec<Proposal>,
    ) -> Result<(), Deviation> {
        let mut wanted = wanted.into_iter().peekable();
        let mut proposed = Vec::new();
        let mut commands = 0;
        for Proposal { term, sequence, command } in proposals {
            let deviates = |clause, expected| {
                let actual = format!("the member proposed \"{command}\" in term {term}");
                Err(Deviation::new(clause, expected, actual).about(first_lease(&command)))
            };
            if self.leadership.is_none_or(|leadership| leadership.term != term.0) {
                return deviates(Clause::Proposal, "none in a term that it does not lead".into());
            }
            if let Command::Grant { id, .. } = command {
                self.granting.insert(sequence, id);
            }
            let is_wanted = matches!(wanted.peek(), Some((_, ExpectedCommand::Exactly(next))) if *next == command);
            let may_be_empty =
                || !is_wanted && checkpoints.iter().any(|(id, _)| self.is_regranted(*id));
            if let Command::Checkpoint { checkpoints } = &command
                && (!checkpoints.is_empty() || may_be_empty())
            {
                if checkpoints.iter().any(|one| self.granting.values().any(|id| *id == one.id)) {
                    return deviates(Clause::Proposal, "none while its grant is in flight".into());
                }
                proposed.extend(checkpoints.iter().map(|one| (one.id, one.remaining)));
                commands += 1;
                self.last_internal = sequence;
                continue;
            }
            let Some((ticket, right)) = wanted.next() else {
                return deviates(Clause::Proposal, "no proposal".into());
            };
            match (&right, &command) {
                (ExpectedCommand::Exactly(right), _) if *right == command => {}
                (ExpectedCommand::Grant(right), Command::Grant { id, ttl }) if right == ttl => {
                    let new = id.get() > 0 && !self.core.leases.contains_key(id);
                    if !self.picked.insert(*id) || !new {
                        return deviates(Clause::NewId, "an unused, positive ID".into());
                    }
                }
                (_, _) => return deviates(Clause::Proposal, right.to_string()),
            }
            let asked = |task: &&mut Task| ticket.is_some() && task.ticket() == ticket;
            let task = self.tasks.iter_mut().find(asked);
            if task.as_ref().is_none_or(|task| task.until == u64::MAX) {
                self.last_internal = sequence;
            }
            if let Some(task) = task {
                task.stage = Stage::Entry { sequence };
            }
        }
        if let Some((_, missing)) = wanted.next() {
            return Err(Deviation::new(Clause::Proposal, missing, "the member proposed nothing"));
        }
        checkpoints.retain(|one| !self.is_regranted(one.0) || proposed.contains(one));
        checkpoints.sort_unstable();
        proposed.sort_unstable();
        if checkpoints != proposed {
            let describe = |list: &[(LeaseId, Option<Ttl>)]| {
                if list.is_empty() {
                    return "no checkpoint".to_owned();
                }
                let list = list
                    .iter()
                    .map(|(id, remaining)| lessor::Checkpoint { id: *id, remaining: *remaining });
                Command::Checkpoint { checkpoints: list.collect() }.to_string()
            };
            let actual = format!("the member proposed {}", describe(&proposed));
            let lease = first_difference(&checkpoints, &proposed).map(|(id, _)| id);
            let is_due = checkpoints.iter().any(|(id, _)| Some(*id) == lease);
            let clause = if is_due { Clause::Checkpoint } else { Clause::Proposal };
            return Err(Deviation::new(clause, describe(&checkpoints), actual).about(lease));
        }
        if commands > most {
            let actual = format!("the member split its checkpoints into {commands} proposals");
            return Err(Deviation::new(Clause::Checkpoint, format!("at most {most}"), actual));
        }
        Ok(())
    }

    /// Whether a grant of this ID was in flight during the input, so that its checkpoints may be left out.
    fn is_regranted(&self, id: LeaseId) -> bool {
        self.granting.values().chain(&self.granted).any(|granted| *granted == id)
    }

    fn check_state(&mut self, member: &Member) -> Result<(), Deviation> {
        if member.is_primary() != self.core.primary {
            let (expected, actual) = if self.core.primary {
                ("a promotion", "the leader has applied its barrier, but is not primary")
            } else {
                ("that only of a leader that has applied its barrier", "the member is primary")
            };
            return Err(Deviation::new(Clause::Role, expected, actual));
        }
        let lessor = member.lessor();
        if lessor.is_applying() {
            return Ok(());
        }
        if lessor.digest().as_u64() != self.digest {
            let state = self.core.snapshot();
            let found = lessor.snapshot();
            let actual = format!(
                "the state in memory has {}, {}",
                count(&found),
                difference(&state, &found)
            );
            return Err(Deviation::new(Clause::State, count(&state), actual));
        }
        let behind = self.looked_at.map_or(Bound::Unbounded, Bound::Excluded);
        self.looked_at = None;
        for (id, row) in self.core.leases.range((behind, Bound::Unbounded)).take(DEADLINES) {
            self.looked_at = Some(*id);
            let expiry = self.core.primary.then_some(row.expiry);
            let found = lessor.lookup(*id).and_then(|lease| lease.expiry).map(Instant::as_nanos);
            if expiry != found {
                let describe = |at| self.describe_time("deadline", at);
                let role = if self.core.primary { "the primary" } else { "a follower" };
                let actual = format!("at {role}, lease {id} has {}", describe(found));
                return Err(
                    Deviation::new(Clause::Deadline, describe(expiry), actual).about(Some(*id))
                );
            }
        }
        Ok(())
    }

    /// Formats a time relative to the member's clock, whose readings appear in no trace.
    fn describe_time(&self, noun: &str, at: Option<u64>) -> String {
        let Some(at) = at else { return format!("no {noun}") };
        let direction = if at < self.core.now { "in the past" } else { "from now" };
        format!("a {noun} {:?} {direction}", Duration::from_nanos(at.abs_diff(self.core.now)))
    }

    /// The earliest time at which the member's timer must fire.
    fn next(&self) -> Option<u64> {
        if self.stopped {
            return None;
        }
        let tasks = self.tasks.iter().filter(|task| task.stage != Stage::Revoke);
        let tasks = tasks.map(|task| task.until);
        let decided =
            self.decided.values().filter(|decided| decided.depends_on > self.store.durable);
        let held = self.held.filter(|held| !held.over && self.core.primary).map(|held| held.until);
        let sorts = self.sorts.then_some(self.core.now);
        let next = tasks
            .chain(decided.map(|decided| decided.until))
            .chain(held)
            .chain(sorts)
            .chain(self.core.next());
        next.min().filter(|at| *at < u64::MAX)
    }

    fn check_timer(&mut self, timer: Option<Instant>) -> Result<(), Deviation> {
        let timer = timer.map(Instant::as_nanos);
        let next = self.next();
        if next.is_some_and(|next| timer.is_none_or(|at| at > next.max(self.core.now))) {
            let due = next.filter(|_| next == self.core.next()).and_then(|at| self.core.due(at));
            let work = due.map_or("a pending request or backpressure".into(), |(id, work)| {
                format!("the {work} of lease {id}")
            });
            let expected = format!("{}, for {work}", self.describe_time("timer", next));
            let actual = format!("the member set {}", self.describe_time("timer", timer));
            return Err(Deviation::new(Clause::Timer, expected, actual).about(due.map(|it| it.0)));
        }
        // The timer may fire again immediately only to build or tear down an index in chunks.
        let at_once = self.timer_came && timer.is_some_and(|at| at <= self.core.now);
        self.at_once = if at_once { self.at_once + 1 } else { 0 };
        // Two passes can follow each other without other input: a build, then the teardown of an unused index.
        let chunks = self.core.leases.len().div_ceil(self.chunk_size());
        if self.at_once > 2 * chunks.saturating_sub(1) {
            return Err(Deviation::new(
                Clause::Timer,
                "a later one",
                "the timer fired and is due again at once",
            ));
        }
        Ok(())
    }

    /// Checks an output that the host is about to execute.
    ///
    /// # Errors
    ///
    /// The output is wrong, premature or out of order.
    pub fn output(&mut self, output: &Output) -> Result<(), Deviation> {
        match output {
            Output::Answer { ticket, answer } => {
                let actual = || quoted(answer);
                let Some(decided) = self.decided.remove(ticket) else {
                    return Err(self.unexpected_response(*ticket, &actual()));
                };
                if decided.answer != *answer {
                    return Err(decided.mismatch(Clause::Answer, *ticket, &actual()));
                }
                if decided.depends_on > self.store.durable {
                    let actual = format!("{} before #{} was durable", actual(), decided.depends_on);
                    let request = Some(&decided.request);
                    let expected = "it after the commit";
                    return Err(request_deviation(
                        Clause::Durable,
                        *ticket,
                        request,
                        expected,
                        &actual,
                    ));
                }
            }
            Output::Commit(transaction) => return self.store.commit(transaction),
            Output::Waits(ticket) => drop(self.queued.waits.remove(ticket)),
            Output::Expired(_) => self.queued.expired -= 1,
            Output::Campaign => self.queued.campaigns -= 1,
            Output::Resign => self.queued.resigns -= 1,
            Output::Propose(proposal) => {
                let decided = self.queued.proposals.pop_front();
                if decided.as_ref() != Some(proposal) {
                    let expected = decided.map_or("none".into(), |one| one.command.to_string());
                    let actual =
                        format!("the member proposed \"{}\" out of order", proposal.command);
                    return Err(Deviation::new(Clause::Proposal, expected, actual));
                }
            }
            Output::Confirm(_) => self.queued.read_indexes -= 1,
        }
        Ok(())
    }

    /// Checks that nothing is outstanding once the host has executed all outputs.
    ///
    /// # Errors
    ///
    /// An output was withheld without reason.
    pub fn settled(&self) -> Result<(), Deviation> {
        if let Some(proposal) = self.queued.proposals.front() {
            return Err(Deviation::new(
                Clause::Proposal,
                &proposal.command,
                "the member withheld a proposal",
            ));
        }
        let Queued { waits, expired, campaigns, resigns, read_indexes, .. } = &self.queued;
        if let Some(ticket) = waits.first() {
            return Err(unreported_wait(*ticket));
        }
        if *expired > 0 {
            return Err(Deviation::new(
                Clause::Expired,
                format!("{expired} batches"),
                "the member withheld expired leases",
            ));
        }
        if campaigns + resigns > 0 {
            let expected = format!("{campaigns} campaigns and {resigns} resignations");
            return Err(Deviation::new(
                Clause::Role,
                expected,
                "the member withheld a role change",
            ));
        }
        if *read_indexes > 0 {
            let expected = format!("ReadIndex {}", self.read_indexes.asked);
            return Err(Deviation::new(
                Clause::Question,
                expected,
                "the member withheld a ReadIndex",
            ));
        }
        let held =
            self.decided.iter().find(|(_, decided)| decided.may_depend_on <= self.store.durable);
        match held {
            Some((ticket, decided)) => Err(decided.mismatch(
                Clause::Durable,
                *ticket,
                "no response, although its result is durable",
            )),
            None => Ok(()),
        }
    }
}

impl Decided {
    /// Reports that `actual` was observed in place of this response.
    fn mismatch(&self, clause: Clause, ticket: Ticket, actual: &str) -> Deviation {
        let expected = quoted(&self.answer);
        request_deviation(clause, ticket, Some(&self.request), &expected, actual)
    }
}

/// Reports a wrong response to a request.
fn request_deviation(
    clause: Clause,
    ticket: Ticket,
    request: Option<&Request>,
    expected: &str,
    actual: &str,
) -> Deviation {
    let of = request.map_or(String::new(), |request| format!(" ({request})"));
    let actual = format!("request {}{of} got {actual}", ticket.0);
    Deviation::new(clause, expected, actual).about(request.and_then(Request::lease))
}

fn quoted(answer: &Result<Response, RequestError>) -> String {
    format!("the response \"{}\"", display::answer(answer))
}

fn unreported_wait(ticket: Ticket) -> Deviation {
    let actual = format!("the host was not told that request {} waits for a revoke", ticket.0);
    Deviation::new(Clause::Waits, "the output `Waits`", actual)
}

fn first_lease(command: &Command) -> Option<LeaseId> {
    match command {
        Command::Grant { id, .. }
        | Command::Revoke { id }
        | Command::Attach { id, .. }
        | Command::Detach { id, .. }
        | Command::Claim { id, .. } => Some(*id),
        Command::Host(command) => command.lease,
        Command::Checkpoint { checkpoints } => checkpoints.first().map(|checkpoint| checkpoint.id),
    }
}

/// The first element that only one of the lists has.
fn first_difference<T: Copy + PartialEq>(one: &[T], other: &[T]) -> Option<T> {
    one.iter().chain(other).find(|it| one.contains(it) != other.contains(it)).copied()
}

/// The number of deadlines compared per input. With more leases, the next input continues with the remaining ones.
const DEADLINES: usize = 32;
