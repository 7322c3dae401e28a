//! The clauses of the specification, and the error that reports a violated one.

use std::fmt;

use lessor::LeaseId;

/// Generates the enum and its descriptions from one table.
macro_rules! clauses {
    ($($clause:ident $says:literal)*) => {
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
    Answer "a request gets the right response as soon as possible"
    Durable "a response waits until what it reports is durable, and for nothing else"
    Proposal "a member proposes what was requested or is due, in its own term and in order"
    NewId "a generated ID is new"
    Question "a member confirms its leadership after each request, with one ReadIndex in flight"
    Expired "leases expire when they are due, in order, within the rate and the retry interval"
    Checkpoint "a checkpoint is proposed after its interval, with the remaining ttl"
    Deadline "a deadline follows from the grant, the renews and the promotion"
    Waits "a member reports each renew that waits for a revoke"
    Role "a member is primary from the barrier until it steps down"
    State "the state follows from the log"
    Pieces "entries are applied in order, in chunks, until none is left"
    Commit "a commit follows the previous one and leads to the state of the log"
    Digest "the digest matches the state"
    Timer "the timer is set for the next deadline"
}

/// A member's violation of a clause.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Deviation {
    /// The violated clause.
    pub clause: Clause,
    /// The expected behaviour.
    pub expected: String,
    /// The observed behaviour.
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

/// Formats as `CLAUSE: expected X, got Y`.
impl fmt::Display for Deviation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { clause, expected, came, .. } = self;
        write!(f, "{}: expected {expected}, got {came}", clause.says())
    }
}

impl std::error::Error for Deviation {}
