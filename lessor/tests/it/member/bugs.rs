//! Bugs to inject between a member and its host, each with the clause that must detect it.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::num::NonZeroU32;
use std::time::Duration;

use lessor::{
    Command, Config, Confirmation, Digest, Entry, Error, Instant, LeaseId, LogContract, LogIndex,
    Member, MemberInput, Output, Proposal, Request, RequestError, Response, Role, StateAt, Term,
    Ticket, Ttl,
};
use lessor_spec::harness::Subject;
use lessor_spec::{Clause, Deviation, MILLI, Specification};

use super::requests::REQUESTS;

/// A bug between a member and its host.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Bug {
    Nothing,
    AnswerBeforeCommit,
    SecondAnswer,
    LostAnswer,
    LostWrite,
    KeptByInstall,
    AppliedTwice,
    WrongDigest,
    StaleEntry,
    EarlyPromotion,
    ForgottenDemotion,
    Unconfirmed,
    OldConfirmation,
    RenewOnlyLooks,
    UnknownIsDone,
    UnknownIsRefused,
    PickedAgain,
    WrongAnswer,
    LostProposal,
    FastClock,
    SlowClock,
    LateWake,
    NoSleep,
    LowTtl,
    ShortTimeout,
    ShortExtension,
    HiddenReadIndex,
    ShortCheckpoint,
    SilentWait,
    WholeLog,
    WholeCommand,
    LostReadIndex,
    LostWait,
    LostCampaign,
    RecordFirst,
}

impl Bug {
    pub(crate) const BUGS: [(Self, Clause); 34] = [
        (Self::AnswerBeforeCommit, Clause::Durable),
        (Self::SecondAnswer, Clause::Answer),
        (Self::LostAnswer, Clause::Durable),
        (Self::LostWrite, Clause::Commit),
        (Self::KeptByInstall, Clause::Commit),
        (Self::AppliedTwice, Clause::State),
        (Self::WrongDigest, Clause::Digest),
        (Self::StaleEntry, Clause::State),
        (Self::EarlyPromotion, Clause::Role),
        (Self::ForgottenDemotion, Clause::Role),
        (Self::Unconfirmed, Clause::Answer),
        (Self::OldConfirmation, Clause::Answer),
        (Self::RenewOnlyLooks, Clause::Deadline),
        (Self::UnknownIsDone, Clause::Answer),
        (Self::UnknownIsRefused, Clause::Answer),
        (Self::PickedAgain, Clause::NewId),
        (Self::WrongAnswer, Clause::Answer),
        (Self::LostProposal, Clause::Proposal),
        (Self::FastClock, Clause::Expired),
        (Self::SlowClock, Clause::Expired),
        (Self::LateWake, Clause::Timer),
        (Self::NoSleep, Clause::Timer),
        (Self::LowTtl, Clause::Proposal),
        (Self::ShortTimeout, Clause::Answer),
        (Self::ShortExtension, Clause::Deadline),
        (Self::HiddenReadIndex, Clause::Question),
        (Self::ShortCheckpoint, Clause::Checkpoint),
        (Self::SilentWait, Clause::Waits),
        (Self::WholeLog, Clause::Pieces),
        (Self::WholeCommand, Clause::Pieces),
        (Self::LostReadIndex, Clause::Question),
        (Self::LostWait, Clause::Waits),
        (Self::LostCampaign, Clause::Role),
        (Self::RecordFirst, Clause::Commit),
    ];

    fn config(self, mut config: Config) -> Config {
        if self == Self::LowTtl {
            config.min_ttl = Ttl::MIN;
        } else if self == Self::ShortTimeout {
            config.request_timeout /= 2;
        } else if self == Self::ShortExtension {
            config.extend /= 2;
        } else if self == Self::WholeLog {
            config.chunk_size = NonZeroU32::MAX;
        }
        config
    }
}

/// A member whose inputs and outputs pass through its contract's checker, and through an injected bug.
#[derive(Clone)]
pub(crate) struct Adapter {
    member: Member,
    pub(crate) contract: LogContract,
    /// The applied index at the start of this process.
    pub(crate) started_at: LogIndex,
    /// The last index that this process has received.
    received: LogIndex,
    /// The last proposal that this process has received in an entry of the proposal's term.
    pub(crate) last_proposal: Option<Proposal>,
    /// The last term that the log has told this process to lead, and whether that was its last role.
    pub(crate) last_led: Term,
    pub(crate) leads_in_log: bool,
    /// Whether the host leaves the next commit with the member, to serve further inputs first.
    pub(crate) delays_commit: Cell<bool>,
    bug: Bug,
    as_data: bool,
    /// The renews that were turned into lookups.
    looks: BTreeSet<Ticket>,
    /// The latest ReadIndex, and the first ID that the member generated.
    read_index: u64,
    picked: Option<LeaseId>,
}

impl Adapter {
    pub(crate) fn new(bug: Bug, as_data: bool, config: &Config, stored: &StateAt) -> Self {
        let config = bug.config(config.clone());
        let member = Member::new(&config, stored).expect("a valid store is refused");
        Self {
            member,
            contract: LogContract::new(stored.applied),
            started_at: stored.applied,
            received: stored.applied,
            last_proposal: None,
            last_led: Term(0),
            leads_in_log: false,
            delays_commit: Cell::new(false),
            bug,
            as_data,
            looks: BTreeSet::new(),
            read_index: 0,
            picked: None,
        }
    }

    /// Passes an input to the contract's checker, which must accept it.
    fn check_contract(&mut self, input: &MemberInput) {
        let violation = self.contract.check_input(input).err().or(self.contract.poll_warning());
        if let Some(violation) = violation.filter(|_| self.bug == Bug::Nothing) {
            panic!("`LogContract` reports \"{violation}\"; expected it to accept a correct log");
        }
        if let MemberInput::Committed(entries) = input {
            for entry in entries.iter().skip_while(|it| it.index <= self.received) {
                let proposal = entry.proposal.as_ref().filter(|it| it.term == entry.term);
                self.last_proposal = proposal.cloned().or(self.last_proposal.take());
            }
            self.received = entries.iter().map(|it| it.index).fold(self.received, Ord::max);
        } else if let MemberInput::Installed(state) = input {
            self.received = self.received.max(state.applied);
        } else if let MemberInput::Role(role) = input {
            self.leads_in_log = matches!(role, Role::Leader { .. });
            if let Role::Leader { term, .. } = role {
                self.last_led = *term;
            }
        }
    }

    fn make(&mut self, now: Instant, input: MemberInput) {
        if self.as_data {
            return self.member.handle_input(now, input).expect("a valid snapshot is refused");
        }
        match input {
            MemberInput::Request { ticket, request } => self.member.request(now, ticket, request),
            MemberInput::Committed(entries) => self.member.handle_committed(now, entries),
            MemberInput::Role(role) => self.member.handle_role(now, role),
            MemberInput::Confirmed { confirmation, committed } => {
                self.member.handle_confirmed(now, confirmation, committed);
            }
            MemberInput::Installed(state) => {
                self.member.handle_installed(now, &state).expect("a valid snapshot is refused");
            }
            MemberInput::GoOn => self.member.resume_apply(now),
            MemberInput::Persisted(applied) => self.member.handle_persisted(now, applied),
            MemberInput::Forget(ticket) => self.member.forget(now, ticket),
            MemberInput::HoldExpired(hold) => self.member.hold_expired(now, hold),
            MemberInput::Timeout => self.member.handle_timeout(now),
            MemberInput::Stop => self.member.stop(now),
        }
    }

    /// The member's queued outputs.
    fn outputs(&self) -> Vec<Output> {
        let shown = |output: &&Output| match (self.bug, output) {
            (Bug::HiddenReadIndex, Output::Confirm(_)) | (Bug::SilentWait, Output::Waits(_)) => {
                false
            }
            (_, _) => true,
        };
        self.member.outputs().filter(shown).map(|output| self.distort(output.clone())).collect()
    }

    /// Applies the bug to an output.
    fn distort(&self, mut output: Output) -> Output {
        if let Output::Propose(Proposal { command: Command::Grant { id, .. }, .. }) = &mut output
            && self.bug == Bug::PickedAgain
            && let Some(first) = self.picked
            && is_picked(*id)
        {
            *id = first;
        }
        if let Output::Propose(Proposal { command: Command::Checkpoint { checkpoints }, .. }) =
            &mut output
            && self.bug == Bug::ShortCheckpoint
        {
            for checkpoint in checkpoints {
                checkpoint.remaining = checkpoint.remaining.map(|_| Ttl::MIN);
            }
        }
        let Output::Answer { ticket, answer } = output else { return output };
        let not_found = Err(RequestError::Refused(Error::LeaseNotFound));
        let answer = match (self.bug, answer) {
            (Bug::UnknownIsDone, Err(RequestError::Unknown)) => Ok(Response::Done),
            (Bug::UnknownIsRefused, Err(RequestError::Unknown)) => not_found,
            (_, Ok(Response::Lookup(found))) if self.looks.contains(&ticket) => {
                let ttl = found.map(|status| status.record.ttl);
                ttl.map_or(not_found, |ttl| Ok(Response::Renewed { ttl }))
            }
            (_, answer) => answer,
        };
        Output::Answer { ticket, answer }
    }

    fn poll_timeout(&self) -> Option<Instant> {
        let timeout = self.member.poll_timeout();
        if self.bug == Bug::NoSleep {
            return timeout.map(|_| Instant::ZERO);
        }
        let late = Duration::from_nanos(u64::from(self.bug == Bug::LateWake));
        timeout.map(|at| at.saturating_add(late))
    }
}

impl Subject for Adapter {
    fn member(&self) -> &Member {
        &self.member
    }

    fn restart(&mut self, config: &Config, stored: &StateAt) {
        *self = Self::new(self.bug, self.as_data, config, stored);
    }

    fn handle_input(&mut self, mut at: Instant, mut input: MemberInput, log: &[Entry]) {
        let now = at.as_nanos();
        self.check_contract(&input);
        match (self.bug, &mut input) {
            (Bug::FastClock, MemberInput::Timeout) => {
                at = Instant::from_nanos(now.saturating_add(MILLI));
            }
            (Bug::SlowClock, MemberInput::Timeout) => {
                at = Instant::from_nanos(now.saturating_sub(MILLI));
            }
            (Bug::EarlyPromotion, MemberInput::Role(Role::Leader { barrier, .. })) => {
                *barrier = LogIndex(0);
            }
            (Bug::ForgottenDemotion, MemberInput::Role(Role::Follower { .. })) => return,
            (Bug::StaleEntry, MemberInput::Committed(entries)) => {
                for entry in entries {
                    entry.term = entry.proposal.as_ref().map_or(entry.term, |own| own.term);
                }
            }
            (Bug::AppliedTwice, MemberInput::Committed(entries)) => {
                // Replaces the no-op that opens a term.
                for entry in entries.iter_mut().filter(|entry| entry.proposal.is_none()) {
                    let before = log.iter().rev();
                    let mut before = before.skip_while(|old| old.index >= entry.index).skip(1);
                    if let Some(first) = before.find(|old| old.proposal.is_some()) {
                        *entry = Entry { index: entry.index, ..first.clone() };
                    }
                }
            }
            (Bug::OldConfirmation, MemberInput::Confirmed { confirmation, .. }) => {
                confirmation.0 = self.read_index;
            }
            (Bug::RenewOnlyLooks, MemberInput::Request { ticket, request }) => {
                if let Request::Renew { id } = *request {
                    self.looks.insert(*ticket);
                    *request = Request::Lookup { id };
                }
            }
            (_, _) => {}
        }
        self.make(at, input);
        self.contract.handle_member(at, &self.member);
        while self.bug == Bug::WholeCommand && self.member.lessor().is_applying() {
            self.member.resume_apply(at);
        }
        for output in self.member.outputs() {
            if let Output::Confirm(Confirmation(number)) = output {
                self.read_index = self.read_index.max(*number);
            }
            if let Output::Propose(Proposal { command: Command::Grant { id, .. }, .. }) = output
                && is_picked(*id)
            {
                self.picked.get_or_insert(*id);
            }
        }
        if self.bug == Bug::Unconfirmed {
            let committed = Some(self.member.applied());
            self.member.handle_confirmed(at, Confirmation(self.read_index), committed);
        }
    }

    fn poll_output(&mut self) -> Option<Vec<Output>> {
        if self.delays_commit.get() && self.member.next_commit().is_some() {
            return None;
        }
        let mut output = self.member.poll_output()?;
        if let Output::Propose(proposal) = &output {
            self.contract.handle_proposal(proposal);
        }
        output = self.distort(output);
        match (self.bug, &mut output) {
            (Bug::LostAnswer, Output::Answer { .. })
            | (Bug::LostReadIndex, Output::Confirm(_))
            | (Bug::LostWait, Output::Waits(_))
            | (Bug::LostCampaign, Output::Campaign)
            | (Bug::LostProposal, Output::Propose(_)) => return Some(Vec::new()),
            (Bug::SecondAnswer, Output::Answer { .. }) => {
                return Some(vec![output.clone(), output]);
            }
            (Bug::WrongAnswer, Output::Answer { answer, .. }) => {
                if let Ok(Response::Renewed { ttl }) = answer {
                    *ttl = Ttl::from_millis(ttl.as_millis() + 1);
                }
            }
            (Bug::LostWrite, Output::Commit(transaction)) => {
                transaction.changes.pop();
            }
            (Bug::RecordFirst, Output::Commit(transaction)) => transaction.changes.reverse(),
            (Bug::WrongDigest, Output::Commit(transaction)) => {
                transaction.digest = Digest::default();
            }
            (Bug::KeptByInstall, Output::Commit(transaction)) => transaction.reset = false,
            (Bug::AnswerBeforeCommit, Output::Commit(transaction)) => {
                self.member.handle_persisted(Instant::ZERO, transaction.applied);
            }
            (_, _) => {}
        }
        Some(vec![output])
    }

    fn check(&self, specification: &mut Specification) -> Result<(), Deviation> {
        if self.bug == Bug::Nothing {
            return specification.handled(&self.member);
        }
        specification.seen(&self.member, self.outputs().iter(), self.poll_timeout())
    }
}

/// Whether a member generated this ID.
fn is_picked(id: lessor::LeaseId) -> bool {
    id.get() > 1 << 32 && REQUESTS.iter().all(|request| request.lease() != id)
}
