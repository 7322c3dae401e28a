//! Guarantees that are checked from the clients' [history](crate::judge::history) alone, on any host.
//!
//! Each is a necessary condition of linearizability for one lease or item, so none needs a search.

use std::fmt::Display;

use crate::judge::history::{Call, Interval};
use crate::judge::{Check, Checker as _, PropertyDef, Subject};

pub(super) mod grant;
pub(super) mod holder;
pub(super) mod lease;
pub(super) mod revoke;
#[cfg(test)]
mod tests;
pub(super) mod token;

/// The properties that need nothing but responses.
pub(crate) const HISTORY_PROPERTIES: [PropertyDef; 5] = [
    lease::LastingLease::PROPERTY,
    revoke::LastingRevoke::PROPERTY,
    holder::SingleHolder::PROPERTY,
    token::TokenOrder::PROPERTY,
    grant::ValidGrant::PROPERTY,
];

/// Fails a call whose response contradicts that of the `earlier` call.
fn contradiction(expected: impl Display, call: Call<'_>, earlier: Interval) -> Check {
    let times = [earlier.sent, earlier.answered, call.during.sent, call.during.answered];
    Check::fail(expected, call)
        .with(Subject::of_request(call.request))
        .with(times.map(Subject::Event))
}

/// Returns the first failure, or else the last check; a skip if there are no checks.
fn all(checks: impl Iterator<Item = Check>) -> Check {
    let mut result = Check::skip();
    for check in checks {
        if check.is_failure() {
            return check;
        }
        result = check;
    }
    result
}
