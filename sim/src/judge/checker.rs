//! Checkers that define their own property.

use std::fmt::Display;
use std::time::Duration;

use lessor::{LeaseId, MemberId};

use super::history::{Call, History};
use super::{ClusterEvent, Event, Fact, Finding, Judgements, Scene, Subject, Topic};
use crate::scenario::Need;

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

    #[doc(hidden)]
    fn on_cluster_event(&mut self, _now: Duration, _event: &ClusterEvent<'_>) -> Check {
        Check::skip()
    }

    /// Checks a response, which the history has already recorded.
    #[doc(hidden)]
    fn on_response(&mut self, _history: &History, _call: Call<'_>) -> Check {
        Check::skip()
    }
}

/// The identifier, name and class of a [`Checker`]'s property.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PropertyDef {
    pub(crate) id: &'static str,
    pub(crate) title: &'static str,
    pub(crate) is_liveness: bool,
    pub(crate) needs: &'static [Need],
    /// The mechanisms whose trace lines are evidence for any violation.
    pub(crate) topics: &'static [Topic],
}

impl PropertyDef {
    /// A safety property: a violation exits with code 1.
    ///
    /// `id` is the failure's fingerprint and appears in file names. It must be an ASCII capital
    /// followed by letters, digits or `-`. `title` is a short name without `]`.
    #[must_use]
    pub const fn safety(id: &'static str, title: &'static str) -> Self {
        Self { id, title, is_liveness: false, needs: &[], topics: &[] }
    }

    /// Like [`safety`](Self::safety), but a violation exits with code 3.
    #[must_use]
    pub const fn liveness(id: &'static str, title: &'static str) -> Self {
        Self { id, title, is_liveness: true, needs: &[], topics: &[] }
    }

    pub(crate) const fn needing(self, needs: &'static [Need]) -> Self {
        Self { needs, ..self }
    }

    pub(crate) const fn showing(self, topics: &'static [Topic]) -> Self {
        Self { topics, ..self }
    }

    pub(crate) const fn rare(self) -> Self {
        self.needing(&[Need::ManySeeds])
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
            checks.add_open(property.id, 1);
        }
        let Outcome::Failed { message, member, lease, subjects } = self.0 else { return None };
        Some(Finding { member, lease, ..Finding::new(property, message).with(subjects) })
    }
}
