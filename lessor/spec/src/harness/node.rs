//! One member with its host. Every input and output is checked against the specification.

use std::collections::BTreeSet;

use lessor::{
    Config, Confirmation, Instant, LogIndex, Member, MemberInput, Output, StateAt, Ticket,
};

use super::log::FakeLog;
use super::subject::Subject;
use crate::{Clause, Deviation, Specification};

#[derive(Clone)]
pub struct Node<S> {
    subject: S,
    pub specification: Specification,
    /// Whether a commit is durable before the next output is polled. Default: no.
    pub inline_fsync: bool,
    /// Whether each input is followed by `GoOn` until all entries are applied. Default: yes.
    pub auto_resume: bool,
    pub reads: Vec<ReadIndex>,
    /// Requests that await a response.
    pub pending: BTreeSet<Ticket>,
    /// The applied index of the commit in flight.
    pub committing: Option<LogIndex>,
    durable: LogIndex,
    pub(super) delivered: LogIndex,
}

/// A ReadIndex request in flight.
#[derive(Clone, Copy)]
pub struct ReadIndex {
    pub confirmation: Confirmation,
    /// The commit index at the time of the request, if its member led then.
    pub committed: Option<LogIndex>,
}

impl<S: Subject> Node<S> {
    pub(super) fn new(config: &Config, subject: S) -> Self {
        Self {
            subject,
            specification: Specification::new(config, &StateAt::default()),
            inline_fsync: false,
            auto_resume: true,
            reads: Vec::new(),
            pending: BTreeSet::new(),
            committing: None,
            durable: LogIndex(0),
            delivered: LogIndex(0),
        }
    }

    pub fn member(&self) -> &Member {
        self.subject.member()
    }

    pub fn subject(&self) -> &S {
        &self.subject
    }

    /// The last entry that the member has received, in the log or in a snapshot.
    pub fn delivered(&self) -> LogIndex {
        self.delivered
    }

    /// Checks that a stopped member has responded to every request and has no timer.
    pub fn check_stopped(&self) -> Result<(), Deviation> {
        if let Some(Ticket(ticket)) = self.pending.first() {
            return Err(Deviation::new(
                Clause::Answer,
                "one",
                format!("request {ticket} got no response"),
            ));
        }
        let timer = self.member().poll_timeout();
        timer.map_or(Ok(()), |at| {
            Err(Deviation::new(
                Clause::Timer,
                "none after a stop",
                format!("the member set a timer at {at}"),
            ))
        })
    }

    /// Restarts the member from a snapshot of the log. That can replace the store, because the specification compares
    /// every commit with the log.
    pub(super) fn restart(&mut self, config: &Config, log: &FakeLog, kept: bool) {
        self.durable = self.committing.take().filter(|_| kept).unwrap_or(self.durable);
        self.delivered = self.durable;
        let stored = log.snapshot(self.durable);
        self.subject.restart(config, &stored);
        self.specification = Specification::new(config, &stored);
        self.reads.clear();
        self.pending.clear();
    }

    pub(super) fn fsync(&mut self) -> Option<MemberInput> {
        self.durable = self.committing.take()?;
        Some(MemberInput::Persisted(self.durable))
    }

    pub(super) fn handle_input(
        &mut self,
        now: Instant,
        mut next: Option<MemberInput>,
        log: &FakeLog,
    ) -> Result<(), Deviation> {
        while let Some(input) = next {
            if let MemberInput::Forget(ticket) = &input {
                self.pending.remove(ticket);
            } else if let MemberInput::Installed(state) = &input {
                self.delivered = self.delivered.max(state.applied);
            }
            self.specification.input(now, &input);
            self.subject.handle_input(now, input, &log.entries);
            self.member().check();
            self.subject.check(&mut self.specification)?;
            next = (self.auto_resume && self.member().is_applying()).then_some(MemberInput::GoOn);
        }
        Ok(())
    }

    pub(super) fn drain(
        &mut self,
        now: Instant,
        member: usize,
        log: &mut FakeLog,
    ) -> Result<Vec<Output>, Deviation> {
        let mut drained = Vec::new();
        let committed = log.read_index(member);
        while let Some(outputs) = self.subject.poll_output() {
            for output in &outputs {
                self.specification.output(output)?;
                match output {
                    Output::Propose(proposal) => log.in_flight.push((member, proposal.clone())),
                    &Output::Confirm(confirmation) => {
                        self.reads.push(ReadIndex { confirmation, committed });
                    }
                    Output::Commit(transaction) => {
                        let previous = self.committing.replace(transaction.applied);
                        assert_eq!(previous, None, "two commits in flight");
                    }
                    Output::Answer { ticket, .. } => {
                        assert!(self.pending.remove(ticket), "{ticket:?} awaits no response");
                    }
                    Output::Waits(_) | Output::Campaign | Output::Resign | Output::Expired(_) => {}
                }
            }
            drained.extend(outputs);
            if self.inline_fsync {
                let persisted = self.fsync();
                self.handle_input(now, persisted, log)?;
            }
        }
        self.specification.settled().map(|()| drained)
    }
}
