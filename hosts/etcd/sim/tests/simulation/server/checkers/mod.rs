//! Compares responses with the model. A response, also an error, must be right for some state during its call.

use std::time::Duration;

use lessor_etcd::{Error, Settings};
use test_support::etcd::spec::KeySpace;

use crate::server::model::{Model, sample};
use crate::server::property::Property::Availability;
use crate::server::property::{Violation, violated};

pub(crate) mod cluster;
pub(crate) mod compactor;
pub(crate) mod election;
pub(crate) mod kv;
pub(crate) mod lease;
pub(crate) mod maintenance;
pub(crate) mod metrics;
pub(crate) mod stream;
pub(crate) mod watch;

/// What was known when a call began, and how long it took.
pub(crate) struct Call {
    /// The position of the log at the start of the call.
    pub(crate) start: usize,
    pub(crate) process: usize,
    /// The position that the process had applied.
    pub(crate) applied: usize,
    /// The highest revision that the node had returned.
    pub(crate) revealed: i64,
    pub(crate) settings: Settings,
    /// Whether the call asked to fail before the request timeout if there is no leader.
    pub(crate) requires_leader: bool,
    /// The call's duration. It is zero unless `Connection::call` made the call.
    pub(crate) took: Duration,
}

impl Call {
    /// The states of the log during the call.
    pub(crate) fn states<'a>(&self, model: &'a Model) -> &'a [KeySpace] {
        &model.states[self.start..]
    }

    /// The states of the member during the call.
    pub(crate) fn local_states<'a>(&self, model: &'a Model) -> &'a [KeySpace] {
        &model.states[self.applied..=model.applied(self.process)]
    }

    /// Returns a call that began at position `start`, for the canaries.
    fn at(start: usize) -> Self {
        Self {
            start,
            process: 0,
            applied: 0,
            revealed: 0,
            settings: Settings::default(),
            requires_leader: false,
            took: Duration::ZERO,
        }
    }
}

/// Whether a client should try another member.
pub(crate) fn is_unavailable(error: Error) -> bool {
    use Error::{Lagging, NoLeader, Stopped, Timeout, TooManyRequests};
    matches!(error, NoLeader | Timeout | Lagging | Stopped | TooManyRequests)
}

/// A node waits for a leader before it gives up, and claims to have stopped only if it has.
pub(crate) fn availability(
    model: &Model,
    call: &Call,
    error: Error,
    waited: Duration,
) -> Result<(), Violation> {
    let is_early = error == Error::NoLeader
        && !call.requires_leader
        && waited < call.settings.limits.request_timeout;
    let is_false = error == Error::Stopped && !model.process(call.process).has_stopped;
    Availability.require(!is_early && !is_false, || format!("{error:?} after {waited:?}"))
}

/// A watch or an observer ends only because its member is unavailable.
pub(crate) fn end_of_stream(model: &Model, call: &Call, error: Error) -> Result<(), Violation> {
    Availability.require(is_unavailable(error), || format!("a stream ends with {error:?}"))?;
    availability(model, call, error, Duration::MAX)
}

#[test]
fn canary_false_unavailability() {
    let check = |error, seconds| {
        violated(availability(&sample(), &Call::at(0), error, Duration::from_secs(seconds)))
    };
    assert_eq!(check(Error::NoLeader, 7), None);
    assert_eq!([check(Error::NoLeader, 6), check(Error::Stopped, 7)], [Some(Availability); 2]);
}
