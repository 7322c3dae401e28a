//! Mistakes that the host can make. `docs/use/replicated-store.md` describes them.

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Bug {
    PutBeforeAttach,
    IgnoredPutAttaches,
    NoDetach,
    KeysStay,
    SnapshotWithoutLeases,
    NoTimer,
    LocalRead,
}

impl Bug {
    pub(crate) const ALL: [(&str, Self); 7] = [
        ("put-before-attach", Self::PutBeforeAttach),
        ("ignored-put-attaches", Self::IgnoredPutAttaches),
        ("no-detach", Self::NoDetach),
        ("keys-stay", Self::KeysStay),
        ("snapshot-without-leases", Self::SnapshotWithoutLeases),
        ("no-timer", Self::NoTimer),
        ("local-read", Self::LocalRead),
    ];
}
