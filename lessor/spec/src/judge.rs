//! Compares what a member decides, holds and says with what it must.

use std::ops::Bound;

use lessor::{
    Command, Input, Instant, LeaseId, LogIndex, Member, Output, Proposal, Request, RequestError,
    Response, Ticket, Ttl,
};

use crate::specification::{Decided, Said, Specification, Stage, Task, Wanted};
use crate::store::difference;
use crate::words::{self, count};
use crate::{Clause, Deviation};

impl Specification {
    /// The member has handled the input, and its host has taken no output since.
    ///
    /// # Errors
    ///
    /// What it should have decided, or should not.
    pub fn handled(&mut self, member: &Member) -> Result<(), Deviation> {
        self.seen(member, member.outputs(), member.poll_timeout())
    }

    /// The same of a member that shows other outputs and another timer than it has: what a test does that
    /// plants a bug.
    ///
    /// # Errors
    ///
    /// What it should have decided, or should not.
    pub fn seen<'a>(
        &mut self,
        member: &Member,
        outputs: impl Iterator<Item = &'a Output>,
        timer: Option<Instant>,
    ) -> Result<(), Deviation> {
        self.apply(member)?;
        if let Some(reign) = self.reign
            && !self.core.primary
            && reign.barrier <= self.applied
        {
            let promote = Input::Promote { extend: self.config.extend };
            self.core.input(self.core.now, &promote);
            let promotions = self.tasks.extract_if(.., |task| task.is(&Request::Promote));
            for task in promotions.collect::<Vec<_>>() {
                self.answer(&task, Ok(Response::Done));
            }
        }
        let was_in_part = std::mem::replace(&mut self.in_part, member.lessor().is_applying());
        if self.in_part && !was_in_part {
            // Before that command begins, what came before it is served, and nothing overtakes it.
            let coming = std::mem::take(&mut self.coming);
            self.in_part = false;
            self.serve();
            (self.in_part, self.coming) = (true, coming);
        }
        self.serve();
        self.compare(outputs)?;
        self.judge_state(member)?;
        self.judge_timer(timer)
    }

    /// Applies what the member has applied.
    fn apply(&mut self, member: &Member) -> Result<(), Deviation> {
        let LogIndex(applied) = member.applied();
        let count = applied.saturating_sub(self.applied);
        let most = if self.must.applies { self.config.piece.get().into() } else { 0 };
        let deviates = |expected: String, came| {
            Err(Deviation::new(Clause::Pieces, expected, format!("{count} applied {came}")))
        };
        if applied < self.applied || count > most {
            return deviates(format!("at most {most} entries"), "at once");
        }
        if count > self.coming.len() as u64 {
            return deviates(format!("{} entries", self.coming.len()), "that were not handed in");
        }
        let all = count == self.coming.len() as u64;
        if member.is_applying() == all {
            return deviates("more to do until there is none".to_owned(), "and something else");
        }
        if self.must.applies && count == 0 && !all && !member.lessor().is_applying() {
            return deviates("at least one".to_owned(), "and none in part");
        }
        if self.must.applies {
            self.pieces = if self.in_part { self.pieces + 1 } else { 1 };
        }
        let (piece, mut at_once) = (self.piece(), 0);
        for _ in 0..count {
            let entry = self.coming.pop_front().expect("counted");
            self.store.applied(&entry, &self.core);
            self.applied = entry.index.0;
            let size = self.core.size_of(&entry, piece);
            let pieces = std::mem::replace(&mut self.pieces, 1);
            let before = self.core.leases.len();
            if let Some(Proposal { term, sequence, command: Command::Checkpoint { checkpoints } }) =
                &entry.proposal
                && *term == entry.term
                && self.reign.is_some_and(|reign| reign.term == term.0)
                && *sequence >= self.last_internal
            {
                self.core.clear_in_flight(checkpoints);
            }
            let expected = self.core.entry(self.core.now, &entry);
            self.unsorted += self.core.leases.len().saturating_sub(before);
            let Some(expected) = expected else { continue };
            let result = expected.result;
            let too_many = |came| {
                let expected = format!("{piece} items at a time");
                Err(Deviation::new(Clause::Pieces, expected, came))
            };
            if result.is_ok() && size > pieces * piece {
                return too_many(format!("{size} in {pieces} pieces"));
            }
            at_once += if result.is_ok() { size.max(1) } else { 1 };
            if count > 1 && at_once > piece {
                return too_many(format!("{at_once} of several entries at once"));
            }
            self.follow(expected);
            self.settle(&entry, result);
        }
        if count > 0 {
            self.digest = self.core.digest();
        }
        Ok(())
    }

    /// Compares what the member has decided with what it must have.
    fn compare<'a>(&mut self, outputs: impl Iterator<Item = &'a Output>) -> Result<(), Deviation> {
        let mut must = std::mem::take(&mut self.must);
        let mut proposals = Vec::new();
        let (mut expired, mut campaigns, mut resigns) = (Vec::new(), 0, 0);
        let mut last_commit = None;
        for output in outputs {
            match output {
                Output::Answer { ticket, answer } => {
                    if let Some(known) = self.decided.get_mut(ticket)
                        && known.or_unknown
                        && *answer == Err(RequestError::Unknown)
                    {
                        known.answer = answer.clone();
                        (known.speaks_of, known.or_of) = (0, 0);
                    }
                    let known = self.decided.get(ticket);
                    if known.is_some_and(|known| known.answer == *answer) {
                        continue;
                    }
                    let came = || words::answer(answer);
                    let page = must.pages.remove(ticket);
                    if page.is_some() {
                        self.tasks.retain(|task| task.ticket() != Some(*ticket));
                    }
                    let Some(decided) = must.answers.remove(ticket).or(page) else {
                        return Err(match known {
                            Some(known) => known.differs(Clause::Answer, *ticket, &came()),
                            None => self.is_not_due(*ticket, &came()),
                        });
                    };
                    if decided.answer != *answer {
                        return Err(decided.differs(Clause::Answer, *ticket, &came()));
                    }
                    self.decided.insert(*ticket, decided);
                }
                Output::Propose(proposal) => {
                    let number = (proposal.term.0, proposal.sequence);
                    if number > self.said.proposal {
                        self.said.proposal = number;
                        self.said.proposals.push_back(proposal.clone());
                        proposals.push(proposal.clone());
                    }
                }
                Output::Confirm(confirmation) => self.question(confirmation.0)?,
                Output::Waits(ticket) => {
                    if self.said.waits.insert(*ticket) && !must.waits.remove(ticket) {
                        let came = format!("that request {} waits", ticket.0);
                        return Err(Deviation::new(Clause::Waits, "nothing of the kind", came));
                    }
                }
                Output::Expired(batch) => expired.push(batch),
                Output::Campaign => campaigns += 1,
                Output::Resign => resigns += 1,
                Output::Commit(transaction) => last_commit = Some(transaction.applied.0),
            }
        }
        if self.unsorted == 0 {
            must.answers.append(&mut must.pages);
        }
        self.sorts = !must.pages.is_empty();
        if let Some((ticket, decided)) = must.answers.pop_first() {
            return Err(decided.differs(Clause::Answer, ticket, "none"));
        }
        if let Some(ticket) = must.waits.pop_first() {
            let expected = format!("that request {} waits", ticket.0);
            return Err(Deviation::new(Clause::Waits, expected, "nothing of the kind"));
        }
        self.judge_question()?;
        let leases = |batches: &[&lessor::ExpiredBatch]| {
            batches.iter().flat_map(|batch| &batch.leases).copied().collect::<Vec<_>>()
        };
        let gone = leases(&expired[self.said.expired.min(expired.len())..]);
        self.said.expired = expired.len();
        if gone != must.expired {
            let words = |ids: &[LeaseId]| words::ids_in_words(ids).to_string();
            return Err(Deviation::new(Clause::Expired, words(&must.expired), words(&gone)));
        }
        let roles = (
            campaigns - self.said.campaigns.min(campaigns),
            resigns - self.said.resigns.min(resigns),
        );
        (self.said.campaigns, self.said.resigns) = (campaigns, resigns);
        if roles != (must.campaigns, must.resigns) {
            let words =
                |(campaigns, resigns)| format!("{campaigns} campaigns and {resigns} resignations");
            let expected = words((must.campaigns, must.resigns));
            return Err(Deviation::new(Clause::Role, expected, words(roles)));
        }
        if self.store.owes(self.applied) && last_commit != Some(self.applied) {
            let came = last_commit.map_or("none".to_owned(), |last| format!("one up to #{last}"));
            let expected = format!("one up to #{}", self.applied);
            return Err(Deviation::new(Clause::Commit, expected, came));
        }
        self.judge_proposals(must.proposals, (must.checkpoints, must.batches), proposals)
    }

    /// An answer comes that nothing has decided.
    fn is_not_due(&self, ticket: Ticket, came: &str) -> Deviation {
        let task = self.tasks.iter().find(|task| task.ticket() == Some(ticket));
        let expected = match task.map(|task| task.stage) {
            None => "no other answer".to_owned(),
            Some(Stage::Question { .. }) => "none before a majority says that it leads".to_owned(),
            Some(Stage::Log { committed }) => format!("none before #{committed} is applied"),
            Some(Stage::Order) => "none before a command is applied as a whole".to_owned(),
            Some(Stage::Entry { .. }) => "none before its entry is applied".to_owned(),
            Some(Stage::Unset) => {
                "none before the checkpoint of its lease is taken back".to_owned()
            }
            Some(Stage::Revoke) => "none before its lease is revoked".to_owned(),
            Some(Stage::Role) => "none before the member has another role".to_owned(),
        };
        of_request(Clause::Answer, ticket, task.and_then(Task::request), &expected, came)
    }

    fn judge_proposals(
        &mut self,
        wanted: Vec<(Option<Ticket>, Wanted)>,
        (mut checkpoints, most): (Vec<(LeaseId, Option<Ttl>)>, usize),
        proposals: Vec<Proposal>,
    ) -> Result<(), Deviation> {
        let mut wanted = wanted.into_iter().peekable();
        let (mut proposed, mut commands) = (Vec::new(), 0);
        for Proposal { term, sequence, command } in proposals {
            let deviates = |clause, expected| {
                Err(Deviation::new(clause, expected, format!("{command} in term {term}")))
            };
            if self.reign.is_none_or(|reign| reign.term != term.0) {
                return deviates(Clause::Proposal, "none in a term that it does not lead".into());
            }
            if let Command::Grant { id, .. } = command {
                self.granting.insert(sequence, id);
            }
            let is_wanted =
                matches!(wanted.peek(), Some((_, Wanted::Exactly(next))) if *next == command);
            let may_be_empty =
                || !is_wanted && checkpoints.iter().any(|(id, _)| self.is_regranted(*id));
            if let Command::Checkpoint { checkpoints } = &command
                && (!checkpoints.is_empty() || may_be_empty())
            {
                if checkpoints.iter().any(|one| self.granting.values().any(|id| *id == one.id)) {
                    return deviates(Clause::Checkpoint, "none behind a grant of its lease".into());
                }
                proposed.extend(checkpoints.iter().map(|one| (one.id, one.remaining)));
                commands += 1;
                self.last_internal = sequence;
                continue;
            }
            let Some((ticket, right)) = wanted.next() else {
                return deviates(Clause::Proposal, "nothing".into());
            };
            match (&right, &command) {
                (Wanted::Exactly(right), _) if *right == command => {}
                (Wanted::Grant(right), Command::Grant { id, ttl }) if right == ttl => {
                    let new = id.get() > 0 && !self.core.leases.contains_key(id);
                    if !self.picked.insert(*id) || !new {
                        return deviates(Clause::NewId, "a new positive id".into());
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
            return Err(Deviation::new(Clause::Proposal, missing, "nothing"));
        }
        checkpoints.retain(|one| !self.is_regranted(one.0) || proposed.contains(one));
        checkpoints.sort_unstable();
        proposed.sort_unstable();
        if checkpoints != proposed {
            let words = |list: &[(LeaseId, Option<Ttl>)]| {
                let list = list
                    .iter()
                    .map(|(id, remaining)| lessor::Checkpoint { id: *id, remaining: *remaining });
                Command::Checkpoint { checkpoints: list.collect() }.to_string()
            };
            return Err(Deviation::new(Clause::Checkpoint, words(&checkpoints), words(&proposed)));
        }
        if commands > most {
            let (expected, came) = (format!("them in {most} proposals"), format!("in {commands}"));
            return Err(Deviation::new(Clause::Checkpoint, expected, came));
        }
        Ok(())
    }

    /// Whether a grant of this ID was in flight during the input, so that its checkpoints may be left out.
    fn is_regranted(&self, id: LeaseId) -> bool {
        self.granting.values().chain(&self.granted).any(|granted| *granted == id)
    }

    fn judge_state(&mut self, member: &Member) -> Result<(), Deviation> {
        let primary = |primary| if primary { "a primary" } else { "no primary" };
        if member.is_primary() != self.core.primary {
            let (expected, came) = (primary(self.core.primary), primary(member.is_primary()));
            return Err(Deviation::new(Clause::Role, expected, came));
        }
        let lessor = member.lessor();
        if lessor.is_applying() {
            return Ok(());
        }
        if lessor.digest().as_u64() != self.digest {
            let state = self.core.snapshot();
            let found = lessor.snapshot();
            let came = format!("{}, {}", count(&found), difference(&state, &found));
            return Err(Deviation::new(Clause::State, count(&state), came));
        }
        let behind = self.looked_at.map_or(Bound::Unbounded, Bound::Excluded);
        self.looked_at = None;
        for (id, row) in self.core.leases.range((behind, Bound::Unbounded)).take(DEADLINES) {
            self.looked_at = Some(*id);
            let expiry = self.core.primary.then_some(row.expiry);
            let found = lessor.lookup(*id).and_then(|lease| lease.expiry).map(Instant::as_nanos);
            if expiry != found {
                let words = |at: Option<u64>| {
                    at.map_or("never".into(), |at| format!("at {}", Instant::from_nanos(at)))
                };
                let expected = format!("lease {id} to expire {}", words(expiry));
                return Err(
                    Deviation::new(Clause::Deadline, expected, words(found)).about(Some(*id))
                );
            }
        }
        Ok(())
    }

    /// The first moment at which something is due.
    fn next(&self) -> Option<u64> {
        if self.stopped {
            return None;
        }
        let tasks = self.tasks.iter().filter(|task| task.stage != Stage::Revoke);
        let tasks = tasks.map(|task| task.until);
        let decided =
            self.decided.values().filter(|decided| decided.speaks_of > self.store.durable);
        let held = self.held.filter(|held| !held.over && self.core.primary).map(|held| held.until);
        let sorts = self.sorts.then_some(self.core.now);
        let next = tasks
            .chain(decided.map(|decided| decided.until))
            .chain(held)
            .chain(sorts)
            .chain(self.core.next());
        next.min().filter(|at| *at < u64::MAX)
    }

    fn judge_timer(&mut self, timer: Option<Instant>) -> Result<(), Deviation> {
        let timer = timer.map(Instant::as_nanos);
        let words = |at: Option<u64>| {
            at.map_or("no timer".into(), |at| format!("a timer at {}", Instant::from_nanos(at)))
        };
        let next = self.next();
        if next.is_some_and(|next| timer.is_none_or(|at| at > next.max(self.core.now))) {
            return Err(Deviation::new(Clause::Timer, words(next), words(timer)));
        }
        // At once it comes again only to put leases in order, or to give up an order, piece by piece.
        let at_once = self.timer_came && timer.is_some_and(|at| at <= self.core.now);
        self.at_once = if at_once { self.at_once + 1 } else { 0 };
        // Two passes can follow each other without other input: a build, then the teardown of an unused index.
        let pieces = self.core.leases.len().div_ceil(self.piece());
        if self.at_once > 2 * pieces.saturating_sub(1) {
            return Err(Deviation::new(Clause::Timer, "a later one", words(timer)));
        }
        Ok(())
    }

    /// The host is about to do this.
    ///
    /// # Errors
    ///
    /// What is wrong about it now.
    pub fn output(&mut self, output: &Output) -> Result<(), Deviation> {
        match output {
            Output::Answer { ticket, answer } => {
                let came = words::answer(answer);
                let Some(decided) = self.decided.remove(ticket) else {
                    return Err(self.is_not_due(*ticket, &came));
                };
                if decided.answer != *answer {
                    return Err(decided.differs(Clause::Answer, *ticket, &came));
                }
                if decided.speaks_of > self.store.durable {
                    let came = format!("it before #{} is durable", decided.speaks_of);
                    return Err(decided.differs(Clause::Durable, *ticket, &came));
                }
            }
            Output::Commit(transaction) => return self.store.commit(transaction),
            Output::Waits(ticket) => drop(self.said.waits.remove(ticket)),
            Output::Expired(_) => self.said.expired -= 1,
            Output::Campaign => self.said.campaigns -= 1,
            Output::Resign => self.said.resigns -= 1,
            Output::Propose(proposal) => {
                let decided = self.said.proposals.pop_front();
                if decided.as_ref() != Some(proposal) {
                    let expected = decided.map_or("none".into(), |one| one.command.to_string());
                    return Err(Deviation::new(Clause::Proposal, expected, &proposal.command));
                }
            }
            Output::Confirm(_) => self.said.questions -= 1,
        }
        Ok(())
    }

    /// The host has done all that there was to do.
    ///
    /// # Errors
    ///
    /// What was held back for nothing.
    pub fn settled(&self) -> Result<(), Deviation> {
        if let Some(proposal) = self.said.proposals.front() {
            return Err(Deviation::new(Clause::Proposal, &proposal.command, "nothing"));
        }
        let Said { waits, expired, campaigns, resigns, questions, .. } = &self.said;
        if let Some(ticket) = waits.first() {
            let expected = format!("that request {} waits", ticket.0);
            return Err(Deviation::new(Clause::Waits, expected, "nothing"));
        }
        if *expired > 0 {
            return Err(Deviation::new(Clause::Expired, format!("{expired} batches"), "none"));
        }
        if campaigns + resigns > 0 {
            let expected = format!("{campaigns} campaigns and {resigns} resignations");
            return Err(Deviation::new(Clause::Role, expected, "none"));
        }
        if *questions > 0 {
            let expected = format!("question {}", self.questions.asked);
            return Err(Deviation::new(Clause::Question, expected, "none"));
        }
        let held = self.decided.iter().find(|(_, decided)| decided.or_of <= self.store.durable);
        match held {
            Some((ticket, decided)) => Err(decided.differs(Clause::Durable, *ticket, "nothing")),
            None => Ok(()),
        }
    }
}

impl Decided {
    /// This answer is due, and something else comes.
    fn differs(&self, clause: Clause, ticket: Ticket, came: &str) -> Deviation {
        let expected = words::answer(&self.answer);
        of_request(clause, ticket, Some(&self.request), &expected, came)
    }
}

/// What a request got is not what it must get.
fn of_request(
    clause: Clause,
    ticket: Ticket,
    request: Option<&Request>,
    expected: &str,
    came: &str,
) -> Deviation {
    let of = request.map_or(String::new(), |request| format!(" ({request})"));
    let expected = format!("for request {}{of}: {expected}", ticket.0);
    Deviation::new(clause, expected, came).about(request.and_then(Request::lease))
}

/// So many deadlines are compared after each input; with more leases, the next ones after the next input.
const DEADLINES: usize = 32;
