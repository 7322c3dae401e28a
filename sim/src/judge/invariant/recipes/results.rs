//! S30a, justified results: every refusal and error of a session, lock, election or watch has the
//! cause that it claims, `unlock` and `close` return after their commit, and what has ended stays ended.

use std::time::Duration;

use lessor::concurrency::Error;
use lessor::driver::{CallError, RejectionKind};
use lessor::{LogIndex, Ttl};

use super::{Active, Calls, Rule, fail};
use crate::judge::{Check, PropertyDef};
use crate::model::queue::{Place, Queue};
use crate::model::recipe::{Method, Outcome};

#[derive(Default)]
pub(crate) struct JustifiedResults;

impl Rule for JustifiedResults {
    const PROPERTY: PropertyDef = PropertyDef::safety("S30a", "justified results").rare();

    fn on_result(&mut self, calls: &Calls, call: &Active, outcome: &Outcome<'_>) -> Check {
        let method = &call.call.method;
        let lease = call.call.lease;
        let is_closed = lease.is_some_and(|lease| calls.closed.contains(&lease));
        let unmet = match (method, outcome) {
            (_, Outcome::Failed(error)) => missing_cause(calls, call, error).map(str::to_owned),
            (_, Outcome::StillValid) => Some("it to stay invalid after its end".to_owned()),
            (_, Outcome::Watched(..) | Outcome::Cancelled) => return Check::skip(),
            _ if exceeded_limit(method).is_some() => {
                exceeded_limit(method).map(|limit| format!("an error for the {limit:?} limit"))
            }
            (_, Outcome::Acquired(_) | Outcome::Refused) if is_closed => {
                Some("an error, since the session is closed".to_owned())
            }
            (Method::TryLock(queue), Outcome::Refused) if calls.is_intact(call) => {
                (!has_contender(calls, call, queue)).then(|| {
                    let from = call.began.index;
                    let to = calls.history.applied();
                    format!("{queue}, for which no other caller came first from {from} to {to}")
                })
            }
            (Method::Unlock(queue, token), Outcome::Done) => {
                let is_evicted = lease.is_some_and(|lease| calls.evicted.contains(&lease));
                let tenures = calls.history.since(queue, calls.history.applied());
                let mut kept = tenures.filter(|it| it.during.start <= call.began.index);
                let ticket = kept.find(|it| it.place() == Place::Ticket(*token));
                let ticket = ticket.filter(|_| calls.is_intact(call) && !is_evicted);
                ticket.map(|ticket| format!("the log to have removed {}", ticket.item))
            }
            (Method::Close, Outcome::Done) => lease
                .filter(|lease| !calls.history.is_revoked(*lease))
                .map(|lease| format!("the log to have revoked lease {lease}")),
            _ => return Check::skip(),
        };
        unmet.map_or(Check::pass(), |expected| fail(expected, call, outcome, None))
    }
}

/// Whether a contender justifies the refusal of a `try_lock`. The call yields to a caller that holds the lock or arrived
/// first, and to a later one only after its timeout.
fn has_contender(calls: &Calls, call: &Active, queue: &Queue) -> bool {
    let queued = call.queued.filter(|_| call.elapsed < TIE_TIMEOUT).zip(call.call.lease);
    let token = queued.and_then(|(queued, lease)| calls.history.last_token(lease, queued.index));
    calls.history.attempts(queue, call.began.index, token.unwrap_or(LogIndex(u64::MAX))) > 1
}

/// Returns the expected behaviour if nothing justifies the error.
fn missing_cause(calls: &Calls, call: &Active, error: &Error) -> Option<&'static str> {
    let method = &call.call.method;
    let lease = call.call.lease;
    let is_revoked = lease.is_some_and(|lease| calls.history.is_revoked(lease));
    let (has_cause, expected) = match error {
        Error::EmptyName => (exceeded_limit(method) == Some(Limit::Empty), VALID),
        Error::NameTooLong { .. } => (exceeded_limit(method) == Some(Limit::Name), VALID),
        Error::ValueTooLong { .. } => (exceeded_limit(method) == Some(Limit::Value), VALID),
        Error::SessionClosed => (
            lease.is_some_and(|lease| calls.closed.contains(&lease)),
            "an open session, since `close` was not called",
        ),
        Error::LockLost => (
            is_revoked || lease.is_some_and(|lease| calls.evicted.contains(&lease)),
            "it to keep its place, since no other caller removed its ticket",
        ),
        Error::SessionLost(cause) if cause.refusal() == Some(lessor::Error::LeaseNotFound) => {
            (is_revoked, "a live session, since the log has not revoked its lease")
        }
        // Only the keep-alive knows when it last renewed.
        Error::SessionLost(_) => return None,
        // The timeout of `close` runs from the end of the session, which may precede the call.
        Error::Unavailable(_) => (
            matches!(method, Method::Close) || call.elapsed >= OPEN_TIMEOUT,
            "it to retry for 30 s",
        ),
        Error::Call(cause) if cause.refusal() == Some(lessor::Error::TtlTooLarge) => {
            (exceeded_limit(method) == Some(Limit::Ttl), VALID)
        }
        Error::Call(CallError::Rejected(why)) if why.kind() == RejectionKind::Quota => {
            match call.acquired {
                Some(_) => (false, "it to keep the lock that it was granted, also at a full quota"),
                None => (call.is_over_quota, "no refusal, since no quota has refused its requests"),
            }
        }
        _ => (calls.stopped.contains(&call.client), "it to retry, since its handle runs"),
    };
    (!has_cause).then_some(expected)
}

#[derive(PartialEq, Eq, Debug)]
enum Limit {
    Empty,
    Name,
    Value,
    Ttl,
}

/// The first documented limit that the arguments exceed.
fn exceeded_limit(method: &Method) -> Option<Limit> {
    let queue = match method {
        Method::Open(ttl) => return (*ttl > Ttl::MAX).then_some(Limit::Ttl),
        Method::Leader(queue) | Method::Observe(queue) => queue,
        method => method.contends_for()?,
    };
    match (queue.name.key().len(), method) {
        (0, _) => Some(Limit::Empty),
        (1_025.., _) => Some(Limit::Name),
        (_, Method::Campaign(_, value)) if value.key().len() > 16 << 10 => Some(Limit::Value),
        _ => None,
    }
}

const VALID: &str = "its arguments to be accepted, since they are within the limits";
/// The documented timeouts of `Mutex::try_lock` and `Session::new`, measured on the caller's own clock.
const TIE_TIMEOUT: Duration = Duration::from_secs(1);
const OPEN_TIMEOUT: Duration = Duration::from_secs(30);
