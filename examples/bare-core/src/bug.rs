//! Mistakes that a host of the bare core can make.

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Bug {
    /// The host writes nothing, but promises durability.
    NoStorage,
    /// The host has a standby, but takes no lock, so both processes are primaries.
    TwoPrimaries,
    /// The host responds before the fsync.
    EarlyResponse,
    /// The host stores deadlines, and compares them with the clock of a later process.
    StoredDeadline,
    /// The host deletes a revoked lease's keys in a second transaction.
    SecondTransaction,
    /// The host judges a renew by when it is handled, and not by when it arrived.
    LateRenews,
    /// The host checks its timer only while no request is waiting.
    StarvedTimer,

    // docs/use/replicated-store.md describes the mistakes of the replicated host.
    PutBeforeAttach,
    IgnoredPutAttaches,
    NoDetach,
    KeysStay,
    SnapshotWithoutLeases,
    NoTimer,
    LocalRead,
}

impl Bug {
    pub(crate) const STANDALONE: [(&str, Self); 7] = [
        ("no-storage", Self::NoStorage),
        ("two-primaries", Self::TwoPrimaries),
        ("early-response", Self::EarlyResponse),
        ("stored-deadline", Self::StoredDeadline),
        ("second-transaction", Self::SecondTransaction),
        ("late-renews", Self::LateRenews),
        ("starved-timer", Self::StarvedTimer),
    ];

    pub(crate) const REPLICATED: [(&str, Self); 7] = [
        ("put-before-attach", Self::PutBeforeAttach),
        ("ignored-put-attaches", Self::IgnoredPutAttaches),
        ("no-detach", Self::NoDetach),
        ("keys-stay", Self::KeysStay),
        ("snapshot-without-leases", Self::SnapshotWithoutLeases),
        ("no-timer", Self::NoTimer),
        ("local-read", Self::LocalRead),
    ];
}
