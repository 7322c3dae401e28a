//! Shows each RPC in the trace: its requests, its responses, and how it ends.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use lessor::MemberId;
use lessor_etcd_sim::internal::rpc::Rpc;
use lessor_sim::internal::server::{Note, NoteKind, Observation};
use tonic::Status;

use super::Method;
use crate::server::client::Client;

/// Shared by the stream of requests and that of responses.
#[derive(Clone)]
pub(super) struct Notes {
    client: Client,
    rpc: Arc<Mutex<Rpc>>,
}

/// Reports a cancellation if it is dropped before the first response.
pub(super) struct ResponseNotes {
    notes: Notes,
    is_answered: bool,
}

impl Notes {
    pub(super) fn new(client: &Client, Method(path, _): Method, member: MemberId) -> Self {
        let method = path.rsplit('/').next().unwrap_or_default();
        Self { client: client.clone(), rpc: Arc::new(Mutex::new(Rpc::new(method, member))) }
    }

    pub(super) fn request(&self, message: &[u8]) {
        let note = self.rpc().handle_request(message);
        note.into_iter().for_each(|note| self.show(note));
    }

    /// A request of a stream always gets a line, because its response may never come.
    pub(super) fn streamed_request(&self, message: &[u8]) {
        let note = self.rpc().handle_request(message);
        self.show(note.unwrap_or_else(|| self.rpc().note(NoteKind::Call, "sent")));
    }

    pub(super) fn into_responses(self) -> ResponseNotes {
        ResponseNotes { notes: self, is_answered: false }
    }

    fn rpc(&self) -> MutexGuard<'_, Rpc> {
        self.rpc.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn show(&self, note: Note) {
        self.client.process.observe(&Observation::Call(note));
    }
}

impl ResponseNotes {
    pub(super) fn response(&mut self, response: Result<&Bytes, &Status>) {
        self.is_answered = true;
        let rpc = self.notes.rpc();
        self.notes.show(response.map_or_else(|status| rpc.failure(status), |it| rpc.response(it)));
    }
}

impl Drop for ResponseNotes {
    fn drop(&mut self) {
        if !self.is_answered {
            self.notes.show(self.notes.rpc().cancellation());
        }
    }
}
