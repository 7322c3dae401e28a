//! A client's request, and the way back for its response.

use std::fmt;
use std::sync::{Arc, Mutex};

use lessor::Instant;

use crate::directory::Liveness;
use crate::leases::Answer;
use crate::{Directory, Leases, Model, lock};

/// A client's request.
#[non_exhaustive]
pub struct Call<M: Model = Leases> {
    /// What the client asks.
    pub request: M::Request,
    /// When the request reached the process, on its clock. That may be long before the turn.
    pub arrived: Instant,
    /// Takes the response.
    pub reply: Reply<M::Answer>,
}

/// Takes the response to a [`Call`]. If it is dropped, the client learns that the outcome is unknown.
pub struct Reply<A = Answer> {
    deliver: Option<Box<dyn FnOnce(Option<A>) + Send>>,
    replies: Replies,
}

impl<A: 'static> Reply<A> {
    /// Responds. The client has the response at once, even if the power fails later in this turn.
    pub fn send(mut self, result: A) {
        self.deliver(Some(result));
    }

    /// Responds with what `poll` returns first, for a host that answers through a channel, as in
    /// `reply.send_when(move || receiver.try_recv().ok())`. It is called after each turn, and at the moment of a kill or
    /// a power cut. Reading the channel yourself after the turn would hide a response that precedes its fsync.
    pub fn send_when(mut self, mut poll: impl FnMut() -> Option<A> + Send + 'static) {
        let replies = self.replies.clone();
        lock(&replies.0.polls)
            .push(Box::new(move || poll().map(|it| self.deliver(Some(it))).is_none()));
    }
}

impl<A> Reply<A> {
    fn deliver(&mut self, result: Option<A>) {
        if let Some(deliver) =
            self.deliver.take().filter(|_| lock(&self.replies.0.process).is_running())
        {
            deliver(result);
        }
    }
}

impl<A> Drop for Reply<A> {
    fn drop(&mut self) {
        self.deliver(None);
    }
}

impl<M: Model> fmt::Debug for Call<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Call")
            .field("request", &self.request)
            .field("arrived", &self.arrived)
            .finish_non_exhaustive()
    }
}

impl<A> fmt::Debug for Reply<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Reply")
    }
}

/// The replies of one process. Not a stable API.
#[derive(Clone)]
pub struct Replies(Arc<Shared>);

struct Shared {
    /// Each reads a channel, and returns whether it must go on.
    polls: Mutex<Vec<Box<dyn FnMut() -> bool + Send>>>,
    process: Mutex<Liveness>,
}

impl Replies {
    /// Creates the replies of a process, which are polled just before its directory fails.
    pub fn new(directory: &Directory) -> Self {
        let process = Mutex::new(directory.liveness());
        let replies = Self(Arc::new(Shared { polls: Mutex::default(), process }));
        let weak = Arc::downgrade(&replies.0);
        directory.before_failure(move || weak.upgrade().map(|it| Self(it).poll()).is_some());
        replies
    }

    /// Creates a call, whose response goes to `deliver` unless the directory has failed.
    pub fn call<M: Model>(
        &self,
        request: M::Request,
        arrived: Instant,
        deliver: impl FnOnce(Option<M::Answer>) + Send + 'static,
    ) -> Call<M> {
        Call {
            request,
            arrived,
            reply: Reply { deliver: Some(Box::new(deliver)), replies: self.clone() },
        }
    }

    /// Notes that the last kill was another process's.
    pub(crate) fn survive(&self, directory: &Directory) {
        *lock(&self.0.process) = directory.liveness();
    }

    /// Delivers the responses that are in their channels.
    pub fn poll(&self) {
        lock(&self.0.polls).retain_mut(|poll| poll());
    }

    /// Drops the waiting replies, each of which would keep the others alive.
    pub fn clear(&self) {
        lock(&self.0.polls).clear();
    }
}
