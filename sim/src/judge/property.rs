//! The catalogue of built-in properties: ID, name, preconditions and public bug reports.

use std::sync::LazyLock;

use super::Topic;
use crate::scenario::Need;

macro_rules! catalogue {
    ($($id:ident $title:literal $needs:literal $reports:literal $([$($need:ident)*])?)*) => {
        /// A built-in property, as listed in docs/reference/properties.md. A [`Checker`](super::Checker)
        /// defines its own.
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
        pub enum Property {
            $(
                #[doc = $title]
                $id,
            )*
        }

        impl Property {
            /// All variants, including retired ones.
            pub const ALL: [Self; [$($title),*].len()] = [$(Self::$id),*];

            /// The property's identifier, such as `S1a`.
            #[must_use]
            pub fn id(self) -> &'static str {
                match self {
                    $(Self::$id => stringify!($id),)*
                }
            }

            /// The property's short name, such as "smoothing".
            #[must_use]
            pub fn title(self) -> &'static str {
                match self {
                    $(Self::$id => $title,)*
                }
            }

            /// Looks up a property by its identifier, such as `S1a`.
            #[must_use]
            pub fn of_id(id: &str) -> Option<Self> {
                Self::ALL.into_iter().find(|property| property.id() == id)
            }

            /// The property's preconditions; empty if it has none.
            #[must_use]
            pub fn needs(self) -> &'static str {
                match self {
                    $(Self::$id => $needs,)*
                }
            }

            pub(crate) fn requirements(self) -> &'static [Need] {
                match self {
                    $(Self::$id => &[$($(Need::$need),*)?],)*
                }
            }

            /// Public reports of violations, which are etcd issues unless stated otherwise.
            fn reports(self) -> &'static str {
                match self {
                    $(Self::$id => $reports,)*
                }
            }
        }
    };
}

/// The known bugs that break a property, such as `bug 16, raft/03`. A test generates the file from the patches' headers.
pub(crate) fn known_bugs(id: &str) -> Option<&'static str> {
    let mut rows = include_str!("known_bugs.txt").lines();
    rows.find_map(|row| row.strip_prefix(id)?.strip_prefix(": "))
}

impl Property {
    /// Known violations: issues of other projects, and numbers of known bugs.
    #[must_use]
    pub fn broken_by(self) -> &'static str {
        static TEXTS: LazyLock<[String; Property::ALL.len()]> = LazyLock::new(|| {
            Property::ALL.map(|property| {
                let reports = Some(property.reports()).filter(|text| !text.is_empty());
                Vec::from_iter(reports.into_iter().chain(known_bugs(property.id()))).join("; ")
            })
        });
        &TEXTS[self as usize]
    }

    /// Whether this is a liveness property rather than a safety property.
    #[must_use]
    pub fn is_liveness(self) -> bool {
        self.id().starts_with('L')
    }

    /// Whether the property concerns a store's contents.
    #[must_use]
    pub fn is_of_storage(self) -> bool {
        matches!(self, Self::S4 | Self::S4a | Self::S4b | Self::S4c | Self::S4d)
    }

    /// The mechanisms whose trace lines are evidence for any violation.
    #[expect(clippy::wildcard_enum_match_arm, reason = "the others need only their subjects")]
    pub(crate) fn topics(self) -> &'static [Topic] {
        use Topic::*;
        match self {
            _ if self.is_of_storage() => &[Commit, Disk, Snapshot],
            Self::S3 | Self::S3a | Self::S12a | Self::S12b | Self::S12c => &[Commit, Snapshot],
            Self::S20 | Self::L11 => &[Commit, Snapshot],
            Self::S5 | Self::S11 | Self::S7a => &[Entry, Snapshot, Vote],
            Self::L3 => &[Entry, Snapshot, Message],
            Self::L7 => &[Vote, Role],
            Self::S6 | Self::S6b | Self::S9b | Self::S22 => &[Role],
            Self::S1a | Self::S10 => &[Expiry],
            Self::S19 => &[Expiry, Backpressure],
            Self::S1d | Self::S9e => &[Request],
            Self::S9 | Self::L6 | Self::L12 => &[Response],
            Self::S12 | Self::L1 => &[Timer],
            _ => &[],
        }
    }
}

catalogue! {
    S1 "no early expiry" "" "etcd #2508, #2660"
    S1a "smoothing" "" ""
    S1b "monotonic deadline" "" "CockroachDB #121480, #123442"
    S1c "checkpoint safety" "bounded clock drift" "etcd #14078, #14087"
    S1d "renew before expiry" "" ""
    S2 "TTL guarantee" "bounded clock drift" "etcd #2660, #7029, #12528, #15247"
    S2a "granted TTL" "" ""
    S2b "unique ID" "" ""
    S3 "deletion safety" "" "etcd #6102, #8185"
    S3a "complete revoke" "" ""
    S3b "no-op entry" "" "etcd #6093, #21186"
    S4 "atomicity" "no corruption" ""
    S4a "durability" "no corruption" ""
    S4b "recovery" "no corruption" "etcd #13508; ZOOKEEPER-4837"
    S4c "log replay" "few leases" ""
    S4d "corruption detection" "corruption" "" [LogDisk ManySeeds]
    S5 "agreement" "" "etcd #13508"
    S5a "replicated state" "few leases" ""
    S6 "primary only" "" ""
    S6a "no follower deadlines" "few leases" "etcd #11495, #14078"
    S6b "promotion barrier" "" "etcd #7029"
    S7 "no resurrection" "" "etcd #9006"
    S7a "at-most-once commit" "" "etcd #21186"
    S8 "unique deadline" "few leases" "etcd #14019"
    S9 "single response" "" ""
    S9a "no renew after revoke" "" "etcd #14758, #21389"
    S9b "no stale leader" "" "etcd #15247"
    S9c "no renew after expiry" "" "etcd #14758"
    S9d "request timeout" "steady clocks" ""
    S9e "admission" "" ""
    S9f "cancellation" "no identical request" ""
    S10 "expiry rate limit" "a clock that does not step back" "etcd #9360, #9496, #9699, #11495"
    S11 "term fencing" "" "etcd #12528, #14067, #15247"
    S12 "determinism" "" ""
    S12a "duplicate commit" "" ""
    S12b "fail-stop" "" "etcd #9935, #10686"
    S12c "commit order" "" ""
    S13 "deadline bound" "few leases" "etcd #6537, #9006, #9395, #17642"
    S14 "linearizability" "" "etcd #14758, #15247, #20418"
    S15 "no panic" "" "etcd #6093, #6537, #21186"
    S16 "backward clock step" "few leases" ""
    S17 "exclusive claim" "" ""
    S17a "fencing token" "" ""
    S18 "keep-alive" "" "" [Handle]
    S18a "keep-alive guarantee" "bounded clock drift" "" [Handle]
    S19 "subscription" "" "" [Handle ManySeeds]
    S20 "host keys" "a host with keys" "" [HostData]
    S21 "flight recording" "" ""
    S22 "forwarding" "members that forward" "" [Peers Handle]
    S23 "metrics" "a host with metrics" "" [Handle]
    S24 "display text" "" ""
    L1 "timely revoke" "a healthy majority" "etcd #9935, #10686; ZOOKEEPER-2355"
    L2 "lease survival" "a healthy majority, bounded drift after the faults" "etcd #2660; Keeper #111102"
    L3 "convergence" "a healthy majority" "ZOOKEEPER-4837"
    L4 "revoke retry" "a stable primary" ""
    L4a "prompt expiry" "a stable primary" ""
    L5 "bounded lifetime" "steady clocks" "etcd #9888, #13294, #13491, #17132, #20273"
    L6 "eventual response" "a healthy majority" "etcd #10492, #14080"
    L7 "leader election" "a healthy majority" ""
    L8 "expiry order" "few leases" "etcd #9360"
    L9 "timer rate" "" ""
    L10 "start-up and shutdown" "a healthy majority" "ZOOKEEPER-2355"
    L11 "deletion retry" "host keys, a healthy majority, steady clocks" "" [HostKeys ManySeeds]
    L12 "request progress" "a healthy majority" ""
    SPEC "specification" "at most 256 leases" ""
}
