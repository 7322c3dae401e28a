//! Says in typed values what each trace line is about, so that no reader of the trace parses its text.

use std::sync::Arc;

use lessor::{
    Change, Command, Entry, Error, MemberInput, Output, Request, RequestError, Response, Write,
};
use lessor_raft::internal::Activity;

use crate::env::disk::Noted;
use crate::env::packet::{Content, Packet};
use crate::env::raft::{Message, Note};
use crate::judge::oracle::Oracle;
use crate::judge::{Event, GuardNews, Kind, Subject, Topic};
use crate::model::text;
use crate::scenario::Fault;

#[derive(Clone, Debug, Default)]
pub(crate) struct Tag {
    pub(crate) topic: Topic,
    /// Shared, because each lease of an expired batch may have a line.
    pub(crate) subjects: Arc<[Subject]>,
    /// The application's or built-in client whose line it is.
    pub(crate) client: Option<String>,
    pub(crate) call: Option<CallTag>,
    /// Whether the line ends a call that no member has served, so that its client may retry it.
    pub(crate) is_retryable: bool,
    /// Whether the line is that of a power cut during unsynced writes.
    pub(crate) hits_writes: bool,
    /// The behaviour of etcd that a server has imitated.
    pub(crate) imitation: Option<Box<str>>,
}

/// The call of a step or a client group that a line begins or ends.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CallTag {
    pub(crate) id: u64,
    pub(crate) operation: &'static str,
    pub(crate) stage: CallStage,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum CallStage {
    Sent,
    Succeeded,
    Failed,
}

impl From<Topic> for Tag {
    fn from(topic: Topic) -> Self {
        Self { topic, ..Self::default() }
    }
}

#[expect(clippy::wildcard_enum_match_arm, reason = "each function singles out a few events")]
impl Tag {
    pub(crate) fn new(topic: Topic, subjects: impl IntoIterator<Item = Subject>) -> Self {
        Self {
            topic,
            subjects: subjects.into_iter().collect(),
            client: None,
            call: None,
            is_retryable: false,
            hits_writes: false,
            imitation: None,
        }
    }

    /// The tag of a line that has none but its kind.
    pub(super) fn of_kind(kind: &str) -> Self {
        Self::from(match kind {
            "setup" => Topic::Setup,
            "fault" | "admin" => Topic::Fault,
            "boot" | "stop" => Topic::Process,
            "log" | "role" => Topic::Leadership,
            "audit" | "expect" => Topic::Audit,
            "request" | "client" => Topic::Call,
            _ => Topic::Routine,
        })
    }

    /// The tag of an event's lines; `None` if their kind says enough, or if each has its own.
    pub(super) fn of_event(event: &Event<'_>, oracle: &Oracle) -> Option<Self> {
        Some(match event.kind {
            Kind::Log(note) => Self::of_note(note),
            // The output that caused these has a line already.
            Kind::Proposed(_) | Kind::Confirm(_) => Topic::Routine.into(),
            Kind::Committed(entry) => Self::of_entry(entry),
            Kind::Heard(packet) => Self::of_packet(packet),
            Kind::Input(input) => Self::of_input(input)?,
            Kind::Output(output) => Self::of_output(event, output, oracle),
            Kind::Forwarded { request, .. } => Self::of_request(Topic::Request, request),
            Kind::Disk(Noted::Write { .. } | Noted::Length { .. }) => Topic::DiskWrite.into(),
            Kind::Disk(_) => Topic::Disk.into(),
            Kind::Fault { fault, .. } => Self::of_fault(Topic::Fault, fault),
            Kind::Over { fault, .. } => Self::of_fault(Topic::FaultEnd, fault),
            Kind::PowerLost { cut, .. } => {
                Self { hits_writes: cut.is_some_and(|it| it.unsynced > 0), ..Topic::Fault.into() }
            }
            Kind::KeysLeft { .. } => Topic::Commit.into(),
            Kind::Asked { call, request, .. } => Self::of_call(call, request, CallStage::Sent),
            Kind::Answered { call, request, answer, .. } => Self::of_answer(call, request, answer),
            Kind::LostOnTheWay { call, request, .. } | Kind::GaveUp { call, request, .. } => {
                Self { is_retryable: true, ..Self::of_call(call, request, CallStage::Failed) }
            }
            Kind::NobodyToAsk { request, .. } => {
                Self { is_retryable: true, ..Self::of_request(Topic::Error, request) }
            }
            Kind::Guard { lease, news: GuardNews::Lives { call }, .. } => {
                Self::of_call(call, &Request::Renew { id: lease }, CallStage::Succeeded)
            }
            Kind::Guard { lease, .. } => Self::new(Topic::Error, [Subject::Lease(lease)]),
            _ => return None,
        })
    }

    pub(super) fn of_entry(entry: &Entry) -> Self {
        let index = [Subject::Entry(entry.index)];
        match &entry.proposal {
            Some(proposal) => Self::of_command(Topic::Entry, &proposal.command, &index),
            None => Self::new(Topic::Entry, index),
        }
    }

    pub(crate) fn of_request(topic: Topic, request: &Request) -> Self {
        let is_of_role = matches!(request, Request::Promote | Request::Demote);
        Self::new(if is_of_role { Topic::Leadership } else { topic }, Subject::of_request(request))
    }

    /// Whether the line names a lease, a key or an entry among `subjects`.
    pub(crate) fn names_any(&self, subjects: &[Subject]) -> bool {
        self.subjects.iter().any(|own| subjects.iter().any(|other| own.overlaps(other)))
    }

    fn of_command(topic: Topic, command: &Command, more: &[Subject]) -> Self {
        let (topic, items) = match command {
            Command::Checkpoint { .. } if topic != Topic::Loss => (Topic::Checkpoint, &[][..]),
            Command::Attach { items, .. }
            | Command::Detach { items, .. }
            | Command::Claim { items, .. } => (topic, &items[..]),
            _ => (topic, &[][..]),
        };
        let leases = text::leases_of_command(command).into_iter().map(Subject::Lease);
        Self::new(topic, leases.chain(items.iter().map(Subject::item)).chain(more.to_vec()))
    }

    fn of_fault(topic: Topic, fault: &Fault) -> Self {
        Self::new(topic, fault.members().into_iter().map(Subject::Member))
    }

    fn of_note(note: &Note) -> Self {
        match note {
            Note::Lost { proposal, .. } | Note::Fenced { proposal, .. } => {
                Self::of_command(Topic::Loss, &proposal.command, &[])
            }
            Note::Overwritten { .. } => Topic::Loss.into(),
            Note::Installed { .. } => Topic::Snapshot.into(),
            Note::NotElected { .. } => Topic::Vote.into(),
            _ => Topic::Leadership.into(),
        }
    }

    fn of_packet(packet: &Packet) -> Self {
        let topic = match (&packet.content, packet.activity()) {
            (Content::Raft(envelope), _) => match envelope.message {
                Message::Vote(..) | Message::Voted(_) => Topic::Vote,
                Message::Install(..) => Topic::Snapshot,
                _ => Topic::Message,
            },
            (_, Some(Activity::Vote { .. } | Activity::Handover)) => Topic::Vote,
            (_, Some(Activity::SnapshotTransfer)) => Topic::Snapshot,
            (_, None) => Topic::Message,
        };
        Self::new(topic, [Subject::Member(packet.from())])
    }

    fn of_input(input: &MemberInput) -> Option<Self> {
        Some(Self::from(match input {
            MemberInput::Committed(_) => return None,
            MemberInput::Request { request: Request::Promote | Request::Demote, .. } => Topic::Role,
            MemberInput::Request { request, .. } => {
                return Some(Self::of_request(Topic::Request, request));
            }
            MemberInput::Persisted(index) => {
                return Some(Self::new(Topic::Commit, [Subject::Entry(*index)]));
            }
            MemberInput::Role(_) => Topic::Role,
            MemberInput::Confirmed { .. } => Topic::ReadIndex,
            MemberInput::Installed(_) => Topic::Snapshot,
            MemberInput::GoOn => Topic::Entry,
            MemberInput::Forget(_) => Topic::Request,
            MemberInput::HoldExpired(_) => Topic::Backpressure,
            MemberInput::Timeout => Topic::Timer,
            MemberInput::Stop => Topic::Process,
        }))
    }

    fn of_output(event: &Event<'_>, output: &Output, oracle: &Oracle) -> Self {
        let leases = text::leases_of_output(output).into_iter().map(Subject::Lease);
        match output {
            Output::Propose(proposal) => Self::of_command(Topic::Proposal, &proposal.command, &[]),
            Output::Answer { ticket, .. } | Output::Waits(ticket) => {
                let request = event.member.and_then(|member| oracle.request_of(member, *ticket));
                Self::new(
                    Topic::Response,
                    request.into_iter().flat_map(Subject::of_request).chain(leases),
                )
            }
            Output::Commit(transaction) => {
                let items = transaction.changes.iter().flat_map(|change| match change {
                    Change::Write(Write::PutItem(item, _) | Write::DeleteItem(item)) => {
                        std::slice::from_ref(item)
                    }
                    Change::RangeDelete(delete) => &delete.items,
                    _ => &[],
                });
                let subjects = leases.chain(items.map(Subject::item));
                Self::new(Topic::Commit, subjects.chain([Subject::Entry(transaction.applied)]))
            }
            Output::Expired(_) => Self::new(Topic::Expiry, leases),
            Output::Confirm(_) => Topic::ReadIndex.into(),
            Output::Campaign | Output::Resign => Topic::Role.into(),
        }
    }

    fn of_call(id: u64, request: &Request, stage: CallStage) -> Self {
        let topic = match (request, stage) {
            (_, CallStage::Failed) => Topic::Error,
            (Request::Renew { .. }, _) => Topic::Renew,
            _ => Topic::Call,
        };
        let call = Some(CallTag { id, operation: text::name_of_request(request), stage });
        Self { call, ..Self::of_request(topic, request) }
    }

    fn of_answer(id: u64, request: &Request, answer: &Result<Response, RequestError>) -> Self {
        let stage = match answer {
            Ok(_) | Err(RequestError::Refused(Error::ItemHeld(_))) => CallStage::Succeeded,
            Err(_) => CallStage::Failed,
        };
        let tag = Self::of_call(id, request, stage);
        let granted = text::lease_of_answer(answer).map(Subject::Lease);
        let is_retryable =
            matches!(answer, Err(RequestError::NotPrimary { .. } | RequestError::Unknown));
        Self {
            is_retryable,
            subjects: tag.subjects.iter().cloned().chain(granted).collect(),
            ..tag
        }
    }
}
