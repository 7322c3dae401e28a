//! The API of checkers.

use std::fmt::Display;

use lessor::{LeaseId, MemberId};

use super::history::{Call, History};
use super::{Event, Fact, Finding, Judgements, PropertyDef, Scene, Subject};

/// Checks one property during one run. Register it with
/// [`Testbed::with_checker`](crate::host::Testbed::with_checker); docs/simulate/testbed.md has an example.
///
/// A checker must be deterministic. It keeps its state when the cluster is restored from a backup
/// ([`Kind::BeganAnew`](super::Kind::BeganAnew)).
pub trait Checker: Send + 'static {
    /// The property under which its checks are counted and reported.
    const PROPERTY: PropertyDef;

    /// Whether `on_response` is called, instead of the other methods.
    #[doc(hidden)]
    const READS_HISTORY: bool = false;

    /// Whether the property applies to this run; called once, at the start. A property that applies to none of a
    /// campaign's runs does not make the campaign vacuous.
    fn applies(&self) -> bool {
        true
    }

    /// Checks a raw event, such as a fault, request or response. Called after
    /// [`on_fact`](Self::on_fact) has seen the facts derived from the event.
    fn on_event(&mut self, _event: &Event<'_>) -> Check {
        Check::skip()
    }

    /// Checks a fact that the oracle derived from the log or a member's inputs and outputs.
    fn on_fact(&mut self, _scene: &Scene<'_>, _fact: &Fact<'_>) -> Check {
        Check::skip()
    }

    /// Checks a response, which the history has already recorded.
    #[doc(hidden)]
    fn on_response(&mut self, _history: &History, _call: Call<'_>) -> Check {
        Check::skip()
    }
}

/// A [`Checker`]'s result for one event or fact.
#[derive(Clone, PartialEq, Eq, Debug)]
#[must_use]
pub struct Check(Outcome);

#[derive(Clone, PartialEq, Eq, Debug)]
enum Outcome {
    Skipped,
    Passed,
    Failed {
        message: String,
        member: Option<MemberId>,
        lease: Option<LeaseId>,
        subjects: Vec<Subject>,
    },
}

impl Check {
    /// There was nothing to check. A skip does not count as a check.
    pub fn skip() -> Self {
        Self(Outcome::Skipped)
    }

    /// The property was checked and holds.
    pub fn pass() -> Self {
        Self(Outcome::Passed)
    }

    /// Ends the run with the message "expected `expected`, got `actual`".
    pub fn fail(expected: impl Display, actual: impl Display) -> Self {
        let message = format!("expected {expected}, got {actual}");
        Self(Outcome::Failed { message, member: None, lease: None, subjects: Vec::new() })
    }

    /// Attributes a failure to this member instead of the event's.
    pub fn with_member(mut self, id: MemberId) -> Self {
        if let Outcome::Failed { member, .. } = &mut self.0 {
            *member = Some(id);
        }
        self
    }

    /// Names the lease on which the trace and timeline of a failure focus.
    pub fn with_lease(mut self, id: impl Into<Option<LeaseId>>) -> Self {
        if let Outcome::Failed { lease, .. } = &mut self.0 {
            *lease = id.into();
        }
        self
    }

    /// Adds to what the evidence of a failure shows.
    pub(crate) fn with(mut self, more: impl IntoIterator<Item = Subject>) -> Self {
        if let Outcome::Failed { subjects, .. } = &mut self.0 {
            subjects.extend(more);
        }
        self
    }

    /// Whether this is a failure.
    #[must_use]
    pub fn is_failure(&self) -> bool {
        matches!(self.0, Outcome::Failed { .. })
    }

    /// Counts the check unless it was skipped, and returns its failure, if any.
    pub(super) fn count(self, property: PropertyDef, checks: &mut Judgements) -> Option<Finding> {
        if self.0 != Outcome::Skipped {
            checks.add_one(property);
        }
        let Outcome::Failed { message, member, lease, subjects } = self.0 else { return None };
        Some(Finding { member, lease, ..Finding::new(property, message).with(subjects) })
    }
}
