//! A completed request, and what its response shows.

use std::fmt;
use std::time::Duration;

use lessor::{Error, Item, LeaseId, Request, RequestError, Response};
use lessor_spec::words;

/// A client's request with its definite response.
#[derive(Clone, Copy)]
pub struct Call<'a> {
    pub request: &'a Request,
    pub answer: &'a Result<Response, RequestError>,
    pub during: Interval,
}

/// When a request was sent and answered, in true time.
#[derive(Clone, Copy, Debug)]
pub struct Interval {
    pub sent: Duration,
    pub answered: Duration,
}

/// A fact that a response proves to have been true at some instant during the call.
#[derive(Clone, Copy, Debug)]
pub enum Evidence<'a> {
    Exists(LeaseId),
    Missing(LeaseId),
    Holder(&'a Item, Option<LeaseId>),
}

impl<'a> Call<'a> {
    /// Returns the facts that the response proves, in the order in which they were true.
    pub fn evidence(self) -> impl Iterator<Item = Evidence<'a>> {
        use Evidence::{Exists, Holder, Missing};
        let named = self.request.lease();
        let exists = named.map(Exists);
        let missing = named.map(Missing);
        let (first, second) = match (self.request, self.answer) {
            (Request::Grant { .. }, Ok(Response::Granted { id, .. })) => {
                (missing, Some(Exists(*id)))
            }
            (Request::Revoke { .. }, Ok(_)) => (exists, missing),
            (Request::LeaseOf { item }, Ok(Response::LeaseOf(holder))) => {
                (holder.map(Exists), Some(Holder(item, *holder)))
            }
            (
                _,
                Ok(Response::Lookup(None) | Response::TimeToLive(None) | Response::Items(None)),
            )
            | (_, Err(RequestError::Refused(Error::LeaseNotFound))) => (missing, None),
            (_, Ok(_) | Err(RequestError::Refused(Error::LeaseExists))) => (exists, None),
            (_, Err(RequestError::Refused(Error::ItemHeld(holder)))) => {
                (Some(Exists(*holder)), None)
            }
            (_, Err(_)) => (None, None),
        };
        let held: &[Item] = match (self.request, self.answer) {
            (Request::Attach { items, .. } | Request::Claim { items, .. }, Ok(_))
            | (_, Ok(Response::Items(Some(items)))) => items,
            (_, Ok(Response::Lookup(Some(status)))) => &status.items,
            _ => &[],
        };
        first.into_iter().chain(second).chain(held.iter().map(move |item| Holder(item, named)))
    }
}

impl Interval {
    /// Whether this call was answered before the other was sent.
    pub fn precedes(self, other: Self) -> bool {
        self.answered < other.sent
    }
}

impl fmt::Display for Call<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "\"{}: {}\"", self.request, words::answer(self.answer))
    }
}

/// Formats the time of the response, as the trace shows it.
impl fmt::Display for Interval {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&moment(self.answered))
    }
}

/// Formats a time in seconds, to the millisecond.
pub fn moment(at: Duration) -> String {
    format!("{}.{:03}", at.as_secs(), at.subsec_millis())
}
