//! What is checked. docs/reference/properties.md describes each property.

use std::fmt;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Property {
    Linearizable,
    KeyLifetime,
    Agreement,
    Exclusion,
    Ordered,
    Unique,
    Reliable,
    Atomic,
    Resumable,
    Bookmarkable,
    PrevKv,
    IsCreate,
    Filter,
    Refusal,
    Validation,
    Quota,
    Availability,
    Monotonic,
    Leases,
    Membership,
    Tenure,
    Leader,
    Stream,
    Protocol,
    Limits,
    Monitoring,
    Retention,
    Durable,
    Native,
}

impl Property {
    pub(crate) const ALL: [Self; 29] = [
        Self::Linearizable,
        Self::KeyLifetime,
        Self::Agreement,
        Self::Exclusion,
        Self::Ordered,
        Self::Unique,
        Self::Reliable,
        Self::Atomic,
        Self::Resumable,
        Self::Bookmarkable,
        Self::PrevKv,
        Self::IsCreate,
        Self::Filter,
        Self::Refusal,
        Self::Validation,
        Self::Quota,
        Self::Availability,
        Self::Monotonic,
        Self::Leases,
        Self::Membership,
        Self::Tenure,
        Self::Leader,
        Self::Stream,
        Self::Protocol,
        Self::Limits,
        Self::Monitoring,
        Self::Retention,
        Self::Durable,
        Self::Native,
    ];

    pub(crate) fn require(
        self,
        holds: bool,
        what: impl FnOnce() -> String,
    ) -> Result<(), Violation> {
        if holds { Ok(()) } else { Err(Violation(self, what())) }
    }
}

#[derive(Debug)]
pub(crate) struct Violation(pub(crate) Property, pub(crate) String);

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&super::text::shorten(&self.1))
    }
}

pub(crate) fn violated(result: Result<(), Violation>) -> Option<Property> {
    result.err().map(|violation| violation.0)
}
