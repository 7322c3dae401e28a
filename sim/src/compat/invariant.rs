//! The released form of the built-in fact checkers. [`Broken`] cannot name further subjects, so the simulator works on
//! [`FactCheck`].

use crate::judge::{Broken, Fact, FactCheck, Finding, Judgements, Property, Scene, fact_checks};
use crate::scenario::Scenario;

/// A checker of one or more [`Property`] variants. For a new property, implement
/// [`Checker`](crate::judge::Checker).
pub trait Invariant: Send {
    /// Checks a fact.
    ///
    /// # Errors
    ///
    /// Returns the violation if the fact breaks a property.
    fn observe(
        &mut self,
        scene: &Scene<'_>,
        fact: &Fact<'_>,
        checks: &mut Judgements,
    ) -> Result<(), Broken>;

    /// Whether the invariant observes this variant of [`Fact`]; called once per variant. By default
    /// it observes all.
    fn wants(&self, _fact: &Fact<'_>) -> bool {
        true
    }

    /// Never called. A [`Checker`](crate::judge::Checker) sees faults in its `on_event`.
    fn observe_fault(&mut self, _event: &crate::judge::Event<'_>) {}

    /// Receives the scenario before it runs.
    fn configure(&mut self, _scenario: &Scenario) {}

    /// Whether the invariant keeps its state when the cluster is restored from a backup.
    fn outlives_the_log(&self) -> bool {
        false
    }
}

/// The checkers of [`Property`], in the order in which they run.
#[must_use]
pub fn all() -> Vec<Box<dyn Invariant>> {
    fact_checks().into_iter().map(|check| Box::new(Released(check)) as _).collect()
}

struct Released(Box<dyn FactCheck>);

impl Invariant for Released {
    fn observe(
        &mut self,
        scene: &Scene<'_>,
        fact: &Fact<'_>,
        checks: &mut Judgements,
    ) -> Result<(), Broken> {
        self.0.observe(scene, fact, checks).map_err(Finding::into_broken)
    }

    fn wants(&self, fact: &Fact<'_>) -> bool {
        self.0.wants(fact)
    }

    fn configure(&mut self, scenario: &Scenario) {
        self.0.configure(&scenario.into());
    }

    fn outlives_the_log(&self) -> bool {
        self.0.outlives_the_log()
    }
}

impl Finding {
    /// Converts the finding of a [`FactCheck`].
    pub(crate) fn into_broken(self) -> Broken {
        let property = Property::of_id(&self.id).expect("a fact check has a released property");
        Broken { property, what: self.message_with_rule(), member: self.member, lease: self.lease }
    }
}
