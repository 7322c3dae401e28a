//! A group of members that share a fake log, and the actions that drive them.

use std::fmt;

use lessor::{Command, Config, Instant, MemberInput, Output, Proposal, Request, Ticket};

use super::log::{FakeLog, Proposals};
use super::node::Node;
use super::subject::Subject;
use crate::Deviation;

#[derive(Clone)]
pub struct Group<S> {
    pub log: FakeLog,
    pub nodes: Vec<Node<S>>,
    config: Config,
    tickets: u64,
}

/// An event at one member. Indexes wrap around and an action without a target is a no-op, so that
/// cases can be shrunk freely.
#[derive(Clone, Debug)]
pub enum Action {
    /// Submits a request under a new ticket.
    Request(Request),
    /// Cancels the request that was submitted `back` requests before the group's latest one.
    Cancel { back: u64 },
    /// Passes an input to the member unchanged.
    Input(MemberInput),
    /// Completes the commit in flight.
    Fsync,
    /// Restarts the member from its store. `kept` is whether the commit in flight survives.
    Restart { kept: bool },
    /// Reports the role that the log has for the member, even in a term that the member has left.
    NotifyRole,
    /// Responds to a ReadIndex request. With `late`, the response reflects the log at the time of the request, if the
    /// member was the leader then. With `again`, the request stays in flight.
    Confirm { which: usize, late: bool, again: bool },
    /// Drops a ReadIndex request.
    LoseRead(usize),
    /// Delivers up to `entries` new entries, after `again` duplicates.
    Deliver { entries: u64, again: u64 },
    /// Installs a snapshot at the applied index of another member.
    Install { from: usize },
    /// Elects the member without notifying it. The oldest `survive` proposals of the old term commit first.
    Elect { survive: usize },
    /// Begins a term that no member of the group leads, without notifying the members.
    Depose,
    /// Commits a command of a leader outside the group, unless a member leads.
    Foreign(Command),
    /// Commits up to the given number of proposals, oldest first, in the current term.
    Commit(Proposals, usize),
    /// Drops up to the given number of proposals, oldest first.
    Lose(Proposals, usize),
}

impl<S: Subject> Group<S> {
    /// A group without a leader. The subjects must have started from an empty store.
    pub fn new(config: &Config, subjects: Vec<S>) -> Self {
        let nodes = subjects.into_iter().map(|subject| Node::new(config, subject)).collect();
        Self { log: FakeLog::default(), nodes, config: config.clone(), tickets: 0 }
    }

    /// Performs an action at the member's time `now`, and returns the outputs that it caused.
    pub fn step(
        &mut self,
        now: Instant,
        member: usize,
        action: Action,
    ) -> Result<Vec<Output>, Deviation> {
        let input = self.perform(member, action);
        self.nodes[member].handle_input(now, input, &self.log)?;
        self.nodes[member].drain(now, member, &mut self.log)
    }

    /// Applies an action to the log or the host, and returns the resulting input for the member, if any.
    fn perform(&mut self, member: usize, action: Action) -> Option<MemberInput> {
        let log = &mut self.log;
        let node = &mut self.nodes[member];
        match action {
            Action::Request(request) => {
                self.tickets += 1;
                node.pending.insert(Ticket(self.tickets));
                return Some(MemberInput::Request { ticket: Ticket(self.tickets), request });
            }
            Action::Cancel { back } => {
                return Some(MemberInput::Forget(Ticket(self.tickets.saturating_sub(back))));
            }
            Action::Input(input) => return Some(input),
            Action::Fsync => return node.fsync(),
            Action::NotifyRole => return Some(MemberInput::Role(log.role(member))),
            Action::Confirm { which, late, again } => {
                let which = which.checked_rem(node.reads.len())?;
                let read = if again { node.reads[which] } else { node.reads.remove(which) };
                let committed = read.committed.filter(|_| late).or(log.read_index(member));
                return Some(MemberInput::Confirmed { confirmation: read.confirmation, committed });
            }
            Action::Deliver { entries, again } => {
                let first = node.delivered.0.saturating_sub(again) + 1;
                node.delivered.0 = node.delivered.0.saturating_add(entries).min(log.last_index().0);
                let range = first..=node.delivered.0;
                let entries = log.entries.iter().filter(|entry| range.contains(&entry.index.0));
                return Some(MemberInput::Committed(entries.cloned().collect()));
            }
            Action::Install { from } => {
                let applied = self.nodes[from % self.nodes.len()].member().applied();
                return Some(MemberInput::Installed(log.snapshot(applied)));
            }
            Action::Restart { kept } => {
                log.leader.take_if(|leader| *leader == member);
                node.restart(&self.config, log, kept);
            }
            Action::LoseRead(which) => _ = node.reads.remove(which.checked_rem(node.reads.len())?),
            Action::Elect { survive } => {
                log.commit(member, Proposals::Current, survive);
                log.begin_term(Some(member));
            }
            Action::Depose => log.begin_term(None),
            Action::Foreign(_) if log.leader.is_some() => {}
            Action::Foreign(command) => {
                let term = log.term;
                let sequence = log.last_index().0;
                log.append(Some(Proposal { term, sequence, command }));
            }
            Action::Commit(which, count) => log.commit(member, which, count),
            Action::Lose(which, count) => drop(log.take(member, which, count)),
        }
        None
    }
}

impl fmt::Display for Action {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = |which: &Proposals| match which {
            Proposals::Current => "of the current term",
            Proposals::Stale => "of an earlier term",
            Proposals::Own => "of this member",
        };
        match self {
            Self::Request(request) => write!(f, "gets the request \"{request}\""),
            Self::Cancel { back } => write!(f, "the request {back} before the latest is cancelled"),
            Self::Input(MemberInput::Forget(ticket)) => {
                write!(f, "request {} is cancelled", ticket.0)
            }
            Self::Input(MemberInput::Installed(state)) => {
                write!(f, "gets a snapshot at {}", state.applied)
            }
            Self::Input(MemberInput::GoOn) => f.write_str("applies the next chunk"),
            Self::Input(MemberInput::Timeout) => f.write_str("its timer fires"),
            Self::Input(input) => write!(f, "gets {input:?}"),
            Self::Fsync => f.write_str("its commit becomes durable"),
            Self::Restart { kept: true } => f.write_str("restarts with its commit in flight"),
            Self::Restart { kept: false } => f.write_str("restarts without its commit in flight"),
            Self::NotifyRole => f.write_str("is told its role"),
            Self::Confirm { which, late, again } => {
                let time = if *late { "its request" } else { "now" };
                let again = if *again { ", and will get another" } else { "" };
                write!(
                    f,
                    "gets a response to pending ReadIndex {which}, with the index of {time}{again}"
                )
            }
            Self::LoseRead(which) => write!(f, "pending ReadIndex {which} is lost"),
            Self::Deliver { entries, again } => {
                write!(f, "gets {again} old entries, and up to {entries} new ones")
            }
            Self::Install { from } => write!(f, "gets a snapshot of member {from}"),
            Self::Elect { survive } => {
                write!(f, "is elected, after up to {survive} older proposals commit")
            }
            Self::Depose => f.write_str("a member outside the group is elected"),
            Self::Foreign(command) => write!(f, "another leader commits \"{command}\""),
            Self::Commit(which, count) => {
                write!(f, "up to {count} proposals {} commit", kind(which))
            }
            Self::Lose(which, count) => {
                write!(f, "up to {count} proposals {} are lost", kind(which))
            }
        }
    }
}
