//! Checkers that define their own property.

use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use lessor::{LeaseId, MemberId};

use super::obligation::WAKE_UP;
use super::{Broken, ClusterEvent, Event, Fact, Judgements, Scene};
use crate::compat;
use crate::scenario::Scenario;

/// Checks one property during one run. Register it with
/// [`Testbed::with_checker`](crate::host::Testbed::with_checker); docs/TESTBED.md has an example.
///
/// A checker must be deterministic. It keeps its state when the cluster is restored from a backup
/// ([`Kind::BeganAnew`](super::Kind::BeganAnew)).
pub trait Checker: Send + 'static {
    /// The property under which its checks are counted and reported.
    const PROPERTY: PropertyDef;

    /// Whether the property applies to this run; called once, at the start. A property that applies
    /// to none of a campaign's runs does not make it vacuous.
    fn applies(&self) -> bool {
        true
    }

    /// Checks a raw event, such as a fault, request or response. Called after the facts that the
    /// oracle derives from it.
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
}

/// The identifier, name and class of a [`Checker`]'s property.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct PropertyDef {
    pub(crate) id: &'static str,
    pub(crate) title: &'static str,
    pub(crate) is_liveness: bool,
}

impl PropertyDef {
    /// A safety property: a violation exits with code 1.
    ///
    /// `id` is the fingerprint and names files: an ASCII capital, then letters, digits or `-`.
    /// `title` is a short name without `]`.
    #[must_use]
    pub const fn safety(id: &'static str, title: &'static str) -> Self {
        Self { id, title, is_liveness: false }
    }

    /// As [`safety`](Self::safety), but a violation exits with code 3.
    #[must_use]
    pub const fn liveness(id: &'static str, title: &'static str) -> Self {
        Self { id, title, is_liveness: true }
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
    Failed { message: String, member: Option<MemberId>, lease: Option<LeaseId> },
}

impl Check {
    /// There was nothing to check. Not counted.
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
        Self(Outcome::Failed { message, member: None, lease: None })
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

    /// Whether this is a failure.
    #[must_use]
    pub fn is_failure(&self) -> bool {
        matches!(self.0, Outcome::Failed { .. })
    }
}

/// The checkers to build for each run, in order.
#[derive(Clone, Default)]
pub(crate) struct Registry {
    checkers: Vec<(PropertyDef, Arc<Factory>)>,
    /// Whether a user has added one.
    pub(crate) has_custom: bool,
}

type Factory = dyn Fn(&Scenario) -> Option<Box<CheckFn>> + Send + Sync;
type CheckFn = dyn FnMut(Input<'_>) -> Check + Send;

#[derive(Clone, Copy)]
pub(super) enum Input<'a> {
    Event(&'a Event<'a>),
    Cluster(Duration, &'a ClusterEvent<'a>),
    Fact(&'a Scene<'a>, &'a Fact<'a>),
}

impl Registry {
    pub(crate) fn with<C: Checker>(
        mut self,
        new: impl Fn(&Scenario) -> C + Send + Sync + 'static,
    ) -> Self {
        let PropertyDef { id, title, .. } = C::PROPERTY;
        // The capital keeps it apart from faults, marks and fingerprints such as `expectation`.
        assert!(
            id.starts_with(|c: char| c.is_ascii_uppercase())
                && id.chars().all(|c| c.is_ascii_alphanumeric() || c == '-'),
            "invalid property ID {id:?}: use a capital, then letters, digits or `-`"
        );
        assert!(!title.contains(']'), "invalid property title {title:?}: remove the `]`");
        assert!(self.title_of(id).is_none(), "property ID {id} is already in use");
        let factory = move |scenario: &Scenario| -> Option<Box<CheckFn>> {
            let mut checker = Some(new(scenario)).filter(C::applies)?;
            Some(Box::new(move |input| match input {
                Input::Event(event) => checker.on_event(event),
                Input::Cluster(now, event) => checker.on_cluster_event(now, event),
                Input::Fact(scene, fact) => checker.on_fact(scene, fact),
            }))
        };
        self.checkers.push((C::PROPERTY, Arc::new(factory)));
        self
    }

    /// All of `Property`, then the registered ones.
    pub(crate) fn properties(&self) -> impl Iterator<Item = PropertyDef> {
        let released = super::Property::ALL.into_iter().map(PropertyDef::from);
        let registered = self.checkers.iter().map(|(property, _)| *property);
        released.chain([WAKE_UP]).chain(compat::RETIRED_DEFINITIONS).chain(registered)
    }

    pub(crate) fn title_of(&self, id: &str) -> Option<&'static str> {
        self.properties().find(|property| property.id == id).map(|property| property.title)
    }

    pub(super) fn build(&self, scenario: &Scenario, checks: &mut Judgements) -> Checkers {
        // A count of zero is how a campaign notices a checker that never checks.
        for property in self.properties().skip(super::Property::ALL.len()) {
            checks.add_open(property.id, 0);
        }
        let mut checkers = Checkers::default();
        for (property, new) in &self.checkers {
            match new(scenario) {
                Some(check) => checkers.active.push((*property, check)),
                None => checkers.inapplicable.push(property.id),
            }
        }
        checkers
    }
}

/// The checkers of one run.
#[derive(Default)]
pub(super) struct Checkers {
    active: Vec<(PropertyDef, Box<CheckFn>)>,
    inapplicable: Vec<&'static str>,
}

impl Checkers {
    pub(super) fn check(&mut self, input: Input<'_>, checks: &mut Judgements) -> Vec<Broken> {
        let mut failures = Vec::new();
        for (property, check) in &mut self.active {
            match check(input).0 {
                Outcome::Skipped => continue,
                Outcome::Passed => {}
                Outcome::Failed { message, member, lease } => {
                    failures.push(Broken {
                        member,
                        lease,
                        ..compat::to_broken(*property, &message)
                    });
                }
            }
            checks.add_open(property.id, 1);
        }
        failures
    }

    pub(super) fn inapplicable(&self) -> impl Iterator<Item = &'static str> {
        self.inapplicable.iter().copied()
    }
}
