//! The clauses of the specification, and the error that reports a violated one.

use std::fmt;

use lessor::LeaseId;

/// Generates the enum and its descriptions from one table.
macro_rules! clauses {
    ($($clause:ident $name:literal $says:literal)*) => {
        /// A clause of the specification.
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
        pub enum Clause {
            $(
                #[doc = $says]
                $clause,
            )*
        }

        impl Clause {
            /// All clauses.
            pub const ALL: [Self; [$($says),*].len()] = [$(Self::$clause),*];

            /// A short name in lower case, such as `response`.
            #[must_use]
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$clause => $name,)*
                }
            }

            /// The rule that the clause states.
            #[must_use]
            pub fn says(self) -> &'static str {
                match self {
                    $(Self::$clause => $says,)*
                }
            }
        }
    };
}

clauses! {
    Answer "response" "a request gets the right response as soon as possible"
    Durable "durability" "a response waits until what it reports is durable, and for nothing else"
    Proposal "proposal" "a member proposes exactly what was requested or is due, in its own term and in order"
    NewId "new-id" "a generated ID is new"
    Question "read-index" "a member confirms its leadership after each request, with one ReadIndex in flight"
    Expired "expiry" "leases expire when they are due, in order, within the rate and the retry interval"
    Checkpoint "checkpoint" "the remaining ttl is checkpointed after each interval and reset by a renew, in full batches"
    Deadline "deadline" "a deadline follows from the grant, the renews and the promotion"
    Waits "waiting-renew" "a member reports each renew that waits for a revoke"
    Role "role" "a member is primary from the barrier until it steps down"
    State "state" "the state follows from the log"
    Pieces "chunks" "entries are applied in order, in chunks, until none is left"
    Commit "commit" "a commit follows the previous one and leads to the state of the log"
    Digest "digest" "the digest matches the state"
    Timer "timer" "the timer is set for the next deadline"
}

/// A member's violation of a clause.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Deviation {
    /// The violated clause.
    pub clause: Clause,
    /// The expected behaviour.
    pub expected: String,
    /// The observed behaviour, as a sentence.
    pub came: String,
    /// The lease concerned, if any.
    pub lease: Option<LeaseId>,
}

impl Deviation {
    pub(crate) fn new(
        clause: Clause,
        expected: impl fmt::Display,
        came: impl fmt::Display,
    ) -> Self {
        Self { clause, expected: expected.to_string(), came: came.to_string(), lease: None }
    }

    pub(crate) fn about(self, lease: Option<LeaseId>) -> Self {
        Self { lease, ..self }
    }
}

/// Formats as `WHAT HAPPENED; expected X; rule: CLAUSE`.
impl fmt::Display for Deviation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { clause, expected, came, .. } = self;
        write!(f, "{came}; expected {expected}; rule: {}", clause.says())
    }
}

impl std::error::Error for Deviation {}
