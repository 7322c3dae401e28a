//! The world's timers, and the actions that wait for the host. Timers with equal times fire in insertion order.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use lessor::{MemberId, Request, RequestError, Response};

use super::action::HostAction;
use crate::env::packet::Packet;

#[derive(Default)]
pub(crate) struct Agenda {
    entries: BTreeMap<Slot, Due>,
    planned: u64,
    /// When the host will next call `advance` by itself.
    armed: Duration,
    /// What the host is to do now.
    actions: VecDeque<HostAction>,
    wake_host: Option<Box<dyn Fn() + Send>>,
}

/// Identifies a timer.
pub(crate) type Slot = (Duration, u64);

/// What a timer triggers.
#[derive(Debug)]
pub(crate) enum Due {
    /// The world looks for the first primary, at this time.
    FirstPrimary(Duration),
    Step(usize),
    /// The world looks whether a step or check that follows another is due.
    Scheduler,
    Expect(usize),
    /// The period of this expectation is over.
    ExpectEnds(usize),
    HerdClient(usize),
    /// The request of a step goes to another member.
    Retry(usize),
    /// The `for` of this step's demotion of a member is over.
    Promote(usize, MemberId),
    /// A client's request times out.
    Timeout(u64),
    /// The member's paused process resumes, if it still has this number.
    Resume(MemberId, u64),
    /// The downtime ends that began with the exit of the member's process of this number.
    Restart(MemberId, u64),
    /// The lasting fault of this step is over.
    FaultEnds(usize),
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
    /// The audit sends its next read.
    ReadBack,
    /// The audit checks what is pending.
    Audit,
    /// The election that was scheduled for this time.
    Elect(Duration),
    Revive(MemberId),
    Client(ClientDue),
}

#[derive(Debug)]
pub(crate) enum ClientDue {
    Start(usize),
    /// A pause may be over.
    Resume(usize),
    /// The grace period ends for the client's process of this number.
    Kill(usize, u64),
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
    /// The quota's rejection reaches the client, unless its timeout came first.
    RejectOverQuota(u64),
    Finish,
}

impl Agenda {
    pub(crate) fn plan(&mut self, at: Duration, due: Due) -> Slot {
        self.planned += 1;
        let slot = (at, self.planned);
        self.entries.insert(slot, due);
        slot
    }

    /// Sets a timer and wakes the host. Use it for timers that any event can set, even while the host sleeps.
    pub(crate) fn plan_and_wake(&mut self, at: Duration, due: Due) {
        self.plan(at, due);
        if let Some(wake) = &self.wake_host {
            wake();
        }
    }

    pub(crate) fn set_waker(&mut self, wake_host: impl Fn() + Send + 'static) {
        self.wake_host = Some(Box::new(wake_host));
    }

    pub(crate) fn armed(&self) -> Duration {
        self.armed
    }

    pub(crate) fn arm(&mut self, at: Duration) {
        self.armed = at;
    }

    pub(crate) fn push_action(&mut self, action: HostAction) {
        self.actions.push_back(action);
    }

    pub(crate) fn has_actions(&self) -> bool {
        !self.actions.is_empty()
    }

    pub(crate) fn poll_action(&mut self) -> Option<HostAction> {
        self.actions.pop_front()
    }

    pub(crate) fn cancel(&mut self, slot: Slot) {
        self.entries.remove(&slot);
    }

    /// Drops the messages in flight.
    pub(crate) fn forget_messages(&mut self) {
        self.entries.retain(|_, due| !matches!(due, Due::Send(_) | Due::Arrive(..)));
    }

    pub(crate) fn pop_due(&mut self, now: Duration) -> Option<Due> {
        let entry = self.entries.first_entry()?;
        (entry.key().0 <= now).then(|| entry.remove())
    }

    pub(crate) fn poll_timeout(&self) -> Option<Duration> {
        self.entries.keys().next().map(|(at, _)| *at)
    }
}
