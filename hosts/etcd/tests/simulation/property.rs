//! What is checked. docs/ETCD.md describes each property.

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
}

impl Property {
    pub(crate) const ALL: [Self; 13] = [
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

pub(crate) fn violated(result: Result<(), Violation>) -> Option<Property> {
    result.err().map(|violation| violation.0)
}
