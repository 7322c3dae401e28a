//! What is checked. docs/reference/properties.md describes each property.

use lessor_sim::internal::server::{KeyRange, Note, NoteKind};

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
        if holds { Ok(()) } else { Err(Violation::new(self, what())) }
    }
}

#[derive(Debug)]
pub(crate) struct Violation {
    pub(crate) property: Property,
    message: String,
    /// The keys whose history explains it. Without any, the report takes those of the last call.
    keys: Vec<KeyRange>,
}

impl Violation {
    pub(crate) fn new(property: Property, message: String) -> Self {
        Self { property, message, keys: Vec::new() }
    }

    pub(crate) fn about(mut self, key: &[u8]) -> Self {
        self.keys.push(KeyRange::new(key, &[]));
        self
    }

    pub(crate) fn to_note(&self) -> Note {
        let text = test_support::etcd::text::shorten(&self.message);
        Note { keys: self.keys.clone(), ..Note::new(NoteKind::Error, text) }
    }
}

pub(crate) fn violated(result: Result<(), Violation>) -> Option<Property> {
    result.err().map(|violation| violation.property)
}
