//! What happens when, in order; equal times in the order in which they were planned.

use std::collections::BTreeMap;
use std::time::Duration;

use lessor::{MemberId, Request, RequestError, Response};

use crate::env::packet::Packet;

/// What is planned.
#[derive(Default)]
pub(super) struct Agenda {
    entries: BTreeMap<Slot, Due>,
    planned: u64,
}

/// Where on the agenda something is.
pub(super) type Slot = (Duration, u64);

/// Something on the agenda.
#[derive(Debug)]
pub(super) enum Due {
    Step(usize),
    Expect(usize),
    Lessee(usize),
    /// The request of a step goes to another member.
    AskAgain(usize),
    /// A client's request times out.
    GiveUp(u64),
    /// A paused process resumes, if it is still this one.
    Resume(MemberId, u64),
    /// The lasting fault of this step is over.
    Over(usize),
    /// A delayed message is sent on.
    Send(Packet),
    /// A message reaches the process with this number.
    Arrive(Packet, u64),
    /// The timer of the registered fault of this step.
    Injector(usize),
    Health,
    Ending,
    /// The audit's probe of this number sends its next request.
    Probe(usize),
    /// The audit looks at what is pending.
    Audit,
    Elect,
    Revive(MemberId),
    Client(ClientDue),
}

#[derive(Debug)]
pub(super) enum ClientDue {
    Start(usize),
    /// An operation that the `recipes` step has drawn.
    Recipe(Box<crate::scenario::recipe::Recipe>),
    /// A request reaches the cluster.
    Arrive {
        client: usize,
        id: u64,
        request: Request,
    },
    /// A response or a timeout reaches the client. The first one counts.
    Respond(u64, Result<Response, RequestError>),
    Finish,
}

impl Agenda {
    pub(super) fn plan(&mut self, at: Duration, due: Due) -> Slot {
        self.planned += 1;
        let slot = (at, self.planned);
        self.entries.insert(slot, due);
        slot
    }

    pub(super) fn cancel(&mut self, slot: Slot) {
        self.entries.remove(&slot);
    }

    /// Drops the messages in flight.
    pub(super) fn forget_messages(&mut self) {
        self.entries.retain(|_, due| !matches!(due, Due::Send(_) | Due::Arrive(..)));
    }

    /// The next thing that is due, if one is.
    pub(super) fn pop_due(&mut self, now: Duration) -> Option<Due> {
        let entry = self.entries.first_entry()?;
        (entry.key().0 <= now).then(|| entry.remove())
    }

    /// When the next thing is due.
    pub(super) fn poll_timeout(&self) -> Option<Duration> {
        self.entries.keys().next().map(|(at, _)| *at)
    }
}
