//! The trace lines of one RPC. Not a stable API.

use lessor::{LeaseId, MemberId};
use lessor_etcd::proto::etcdserverpb::{LeaseGrantResponse, LeaseKeepAliveResponse};
use lessor_sim::internal::server::{KeyRange, Note, NoteKind};
use tonic::Status;

use crate::describe::{self, Subject, decode};

/// An RPC, with what its last request was about.
pub struct Rpc {
    pub(crate) method: String,
    member: MemberId,
    pub(crate) subject: Subject,
}

impl Rpc {
    /// A call of the method with this name, such as `Put`.
    #[must_use]
    pub fn new(method: &str, member: MemberId) -> Self {
        Self { method: method.to_owned(), member, subject: Subject::default() }
    }

    /// Handles an encoded request. Returns a line if the request can have an effect without a response.
    pub fn handle_request(&mut self, message: &[u8]) -> Option<Note> {
        let subject = describe::request(&self.method, message);
        // The requests to cancel a watch, or for its progress, have no subject.
        if !subject.text.is_empty() {
            self.subject = subject;
        }
        self.subject.may_write.then(|| self.note(NoteKind::Call, "sent"))
    }

    /// The line of an encoded response.
    #[must_use]
    pub fn response(&self, message: &[u8]) -> Note {
        let kind = match self.method.as_str() {
            "LeaseKeepAlive" if decode::<LeaseKeepAliveResponse>(message).ttl > 0 => {
                NoteKind::Renew
            }
            "LeaseKeepAlive" => NoteKind::Error,
            "Compact" => NoteKind::Compaction,
            _ => NoteKind::Call,
        };
        let mut note = self.note(kind, &describe::response(&self.method, message));
        if self.method == "LeaseGrant" {
            note.leases.extend(LeaseId::new(decode::<LeaseGrantResponse>(message).id));
        }
        note
    }

    /// The line of an error status.
    #[must_use]
    pub fn failure(&self, status: &Status) -> Note {
        self.note(NoteKind::Error, &format!("fails with {:?}: {}", status.code(), status.message()))
    }

    /// The line of a call that the client has dropped before its response.
    #[must_use]
    pub fn cancellation(&self) -> Note {
        self.note(NoteKind::Error, "cancelled by the client")
    }

    /// The line of any other outcome.
    #[must_use]
    pub fn note(&self, kind: NoteKind, outcome: &str) -> Note {
        let Self { method, member, subject } = self;
        let space = if subject.text.is_empty() { "" } else { " " };
        Note {
            text: format!("{method}{space}{} at member-{member}: {outcome}", subject.text),
            kind,
            keys: subject.keys.iter().map(|(start, end)| KeyRange::new(start, end)).collect(),
            leases: subject.leases.iter().filter_map(|id| LeaseId::new(*id)).collect(),
        }
    }
}
