//! The trait through which a test knows a host's protocol and its promises.

use std::fmt::Debug;
use std::time::Duration;

use lessor::{Config, Ttl};

use crate::delays::Delays;
use crate::{Guarantees, HostError, Step};

/// How late a lease may end, as with a host that looks at its timer once a second.
pub(crate) const GRACE: Duration = Duration::from_millis(1_100);

/// What the clients of a host know. It outlives the host's processes, and hears only the answers
/// that have reached a client before a kill or a power cut. [`Leases`](crate::Leases) is the model
/// of lessor's own requests.
pub trait Model: Default + 'static {
    /// What a step holds, such as "acknowledge the last job". It is drawn before the run.
    type Choice: Clone + Debug + 'static;
    /// What a client sends.
    type Request: Clone + Debug;
    /// What the host responds. If it does not know the outcome, it drops the [`Reply`](crate::Reply).
    type Answer: Debug + Send + 'static;

    /// Turns a choice into a request, with what earlier answers have told. `None` skips the step.
    fn request(&mut self, choice: &Self::Choice) -> Option<Self::Request>;

    /// Hears a call that has ended. Calls that end in one turn come in the order of their arrival.
    ///
    /// # Errors
    ///
    /// The promise that the answer breaks, which fails the test.
    fn check(&mut self, call: &Exchange<Self>) -> Result<(), HostError>;

    /// Requests that change nothing. They follow each step and each restart until [`Step::StopProbes`],
    /// so that a failure shows at its cause. A host with a standby needs at least one.
    fn probes(&self) -> Vec<Self::Request> {
        Vec::new()
    }

    /// Hears that the host may rightly have lost acknowledged changes: a backup was put back, or a
    /// process [without durability](Guarantees::without_durability) has ended.
    fn forget(&mut self) {}

    /// Whether this answer says that the process does not serve, as a standby or after a restore.
    fn is_not_primary(_answer: &Self::Answer) -> bool {
        false
    }

    /// The operator's request that promotes a standby, if there is one.
    fn promotion(&self) -> Option<Self::Request> {
        None
    }

    /// The operator's request that demotes the primary, if there is one.
    fn demotion(&self) -> Option<Self::Request> {
        None
    }

    // The rest serves the checks and the messages of `Leases`, and is not a stable API.

    #[doc(hidden)]
    fn hear(&mut self, _event: Event<'_, Self>) {}

    /// A request that shows whether a process serves.
    #[doc(hidden)]
    fn ping(&self) -> Option<Self::Request> {
        self.probes().into_iter().next()
    }

    #[doc(hidden)]
    fn is_unknown(_answer: &Self::Answer) -> bool {
        false
    }

    /// How long the run waits for the last leases to end, and the steps that follow.
    #[doc(hidden)]
    fn closing(&self) -> (Duration, Vec<Step<Self::Choice>>) {
        (Duration::from_secs(24), Vec::new())
    }

    /// Whether a durable host must have written by now.
    #[doc(hidden)]
    fn needs_files(&self) -> bool {
        false
    }

    #[doc(hidden)]
    fn describe(request: &Self::Request, answer: Option<&Self::Answer>) -> String {
        answer.map_or_else(|| format!("{request:?}"), |answer| format!("{request:?}: {answer:?}"))
    }

    #[doc(hidden)]
    fn describe_probes(probes: &[Exchange<Self>]) -> String {
        let lines = probes.iter().map(|it| Self::describe(&it.request, it.answer.as_ref()));
        Vec::from_iter(lines).join(", ")
    }

    /// What to do about a request without an answer.
    #[doc(hidden)]
    fn advice(_request: &Self::Request) -> String {
        String::new()
    }
}

/// A call that has ended. Its times are true ones, which count from the start of the run.
#[derive(Debug)]
pub struct Exchange<M: Model> {
    /// What the client has asked.
    pub request: M::Request,
    /// `None` if the outcome is unknown: the request may have taken effect or not. If a process goes
    /// on after such a call, the model hears the call once more when that process ends, because
    /// its disk may have what its memory lacked.
    pub answer: Option<M::Answer>,
    /// When the request was sent. A TTL that it gets counts from then at the earliest.
    pub sent: Duration,
    /// When the call ended.
    pub ended: Duration,
    pub(crate) number: u64,
    pub(crate) delays: Delays,
}

#[doc(hidden)]
pub enum Event<'a, M: Model> {
    Began(&'a Config, Guarantees),
    Sent {
        number: u64,
        request: &'a M::Request,
        at: Duration,
    },
    /// No call is open.
    Settled,
    /// A backup was put back. It follows `forget`.
    Restored,
}

impl<M: Model> Exchange<M> {
    /// Whether a lease must have ended before this call, if its last grant or renew has ended at
    /// `renewed`. It allows for restarts, for the minimum TTL, for a busy host, and for 1.1 s more.
    pub fn outlasts(&self, renewed: Duration, ttl: impl Into<Ttl>) -> bool {
        self.sent >= self.latest_end(renewed, ttl.into()).saturating_add(GRACE)
    }

    pub(crate) fn latest_end(&self, renewed: Duration, ttl: Ttl) -> Duration {
        self.delays.latest_end(renewed, ttl)
    }
}
