//! A client's request, and the way back for its response.

use std::fmt;
use std::sync::{Arc, Mutex};

use lessor::{Instant, Request, RequestError, Response};

use crate::directory::Liveness;
use crate::{Directory, lock};

pub(crate) type Answer = Result<Response, RequestError>;

/// A client's request.
#[derive(Debug)]
#[non_exhaustive]
pub struct Call {
    /// What the client asks.
    pub request: Request,
    /// When the request reached the process, on its clock. That may be long before the turn.
    pub arrived: Instant,
    /// Takes the response.
    pub reply: Reply,
}

/// Takes the response to a [`Call`]. If it is dropped, the client gets `RequestError::Unknown`.
pub struct Reply {
    deliver: Option<Box<dyn FnOnce(Answer) + Send>>,
    process: Liveness,
    replies: Replies,
}

impl Reply {
    /// Responds. The client has the response at once, even if the power fails later in this turn.
    pub fn send(mut self, result: Result<Response, RequestError>) {
        self.deliver(result);
    }

    /// Responds with what `poll` returns first, for a host that answers through a channel, as in
    /// `reply.send_when(move || receiver.try_recv().ok())`. It is called after each turn, and at the moment of a kill or
    /// a power cut. Reading the channel yourself after the turn would hide a response that precedes its fsync.
    pub fn send_when(
        self,
        poll: impl FnMut() -> Option<Result<Response, RequestError>> + Send + 'static,
    ) {
        let replies = self.replies.clone();
        lock(&replies.0).push((Box::new(poll), self));
    }

    fn deliver(&mut self, result: Answer) {
        if let Some(deliver) = self.deliver.take().filter(|_| self.process.is_running()) {
            deliver(result);
        }
    }
}

impl Drop for Reply {
    fn drop(&mut self) {
        self.deliver(Err(RequestError::Unknown));
    }
}

impl fmt::Debug for Reply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Reply")
    }
}

type Poll = Box<dyn FnMut() -> Option<Answer> + Send>;

/// The replies of one process that wait for a channel. Not a stable API.
#[derive(Clone, Default)]
pub struct Replies(Arc<Mutex<Vec<(Poll, Reply)>>>);

impl Replies {
    /// Creates the replies of a process, which are polled just before its directory fails.
    pub fn new(directory: &Directory) -> Self {
        let replies = Self::default();
        let weak = Arc::downgrade(&replies.0);
        directory.before_failure(move || weak.upgrade().map(|it| Self(it).poll()).is_some());
        replies
    }

    /// Creates a call, whose response goes to `deliver` unless the directory has failed.
    pub fn call(
        &self,
        directory: &Directory,
        request: Request,
        arrived: Instant,
        deliver: impl FnOnce(Answer) + Send + 'static,
    ) -> Call {
        let process = directory.liveness();
        let reply = Reply { deliver: Some(Box::new(deliver)), process, replies: self.clone() };
        Call { request, arrived, reply }
    }

    /// Delivers the responses that are in their channels.
    pub fn poll(&self) {
        lock(&self.0).retain_mut(|(poll, reply)| poll().map(|it| reply.deliver(it)).is_none());
    }

    /// Drops the waiting replies, each of which would keep the others alive.
    pub fn clear(&self) {
        lock(&self.0).clear();
    }
}
