//! Mistakes that a host of the bare core can make.

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Bug {
    /// It writes nothing, but promises durability.
    NoStorage,
    /// It promises replication, but each member is a primary with leases of its own.
    TwoPrimaries,
    /// It responds before the fsync.
    EarlyResponse,
    /// It stores deadlines, and compares them with the clock of a later process.
    StoredDeadline,
    /// It deletes a revoked lease's keys in a second transaction.
    SecondTransaction,
    /// It judges a renew by when it handles it, and not by when it has arrived.
    LateRenews,
    /// It looks at its timer only while no request waits.
    StarvedTimer,
}

impl Bug {
    pub(crate) const ALL: [(&str, Self); 7] = [
        ("no-storage", Self::NoStorage),
        ("two-primaries", Self::TwoPrimaries),
        ("early-response", Self::EarlyResponse),
        ("stored-deadline", Self::StoredDeadline),
        ("second-transaction", Self::SecondTransaction),
        ("late-renews", Self::LateRenews),
        ("starved-timer", Self::StarvedTimer),
    ];
}
