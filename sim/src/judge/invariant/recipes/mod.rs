//! Checkers of locks, elections and watches. They compare what the built-in clients report with the log's history
//! between a call and its result, so no fault needs an allowance.

use std::time::Duration;

use lessor::{Entry, LeaseId};

use self::calls::{Active, Calls};
use crate::judge::{Check, Checker, Event, Fact, Kind, PropertyDef, RecipeEvent, Scene};
use crate::model::recipe::Outcome;
use crate::model::{Applied, State};
use crate::scenario::Script;

mod calls;
mod history;
pub(super) mod leader;
pub(super) mod locks;
pub(super) mod results;
#[cfg(test)]
mod tests;
pub(super) mod watch;

/// A checker of one property. Its state is reset when the cluster is restored.
pub(super) trait Rule: Default + Send + 'static {
    const PROPERTY: PropertyDef;

    /// Checks the result of a call. `calls` is the state before that result.
    fn on_result(&mut self, calls: &Calls, call: &Active, outcome: &Outcome<'_>) -> Check;

    /// Called with every event but a result.
    fn on_recipe(&mut self, _calls: &Calls, _client: &str, _event: &RecipeEvent<'_>) -> Check {
        Check::skip()
    }

    fn on_entry(&mut self, _now: Duration, _entry: &Entry) {}

    fn on_fact(&mut self, _calls: &Calls, _scene: &Scene<'_>, _fact: &Fact<'_>) {}
}

/// Runs a [`Rule`] as a checker.
#[derive(Default)]
pub(super) struct Recipe<R> {
    applies: bool,
    calls: Calls,
    rule: R,
}

impl<R: Rule> Recipe<R> {
    pub(super) fn new(scenario: &Script) -> Self {
        Self { applies: scenario.has_recipes(), ..Self::default() }
    }

    fn on_agreed(&mut self, now: Duration, entry: &Entry, applied: &Applied) {
        self.calls.history.apply(entry, applied);
        self.rule.on_entry(now, entry);
    }
}

impl<R: Rule> Checker for Recipe<R> {
    const PROPERTY: PropertyDef = R::PROPERTY;

    fn applies(&self) -> bool {
        self.applies
    }

    fn on_event(&mut self, event: &Event<'_>) -> Check {
        self.calls.now = event.now;
        if let Kind::BeganAnew { entries, .. } = event.kind {
            self.calls.handle_restore();
            self.rule = R::default();
            let mut state = State::default();
            for entry in entries {
                self.on_agreed(event.now, entry, &state.apply(entry));
            }
            self.calls.history.handle_restore();
        }
        let Kind::Recipe(client, event) = event.kind else { return Check::skip() };
        let check = match *event {
            RecipeEvent::Returned(id, outcome, elapsed) => match self.calls.returns(id, elapsed) {
                Some(call) => self.rule.on_result(&self.calls, &call, outcome),
                // The call began before a restore.
                None => Check::skip(),
            },
            _ => self.rule.on_recipe(&self.calls, client, event),
        };
        self.calls.update(client, event);
        check
    }

    fn on_fact(&mut self, scene: &Scene<'_>, fact: &Fact<'_>) -> Check {
        self.rule.on_fact(&self.calls, scene, fact);
        // `Kind::Committed` would be too early: a crash can still remove that entry from a local log.
        if let Fact::EntryCommitted { entry, applied } = fact {
            self.on_agreed(scene.now, entry, applied);
        }
        Check::skip()
    }
}

/// A failure that names the client, its call and the result. The trace focuses on `lease`, or else on the call's.
fn fail(
    expected: impl std::fmt::Display,
    call: &Active,
    outcome: &Outcome<'_>,
    lease: Option<LeaseId>,
) -> Check {
    Check::fail(expected, format_args!("{call}: {outcome}"))
        .with_lease(lease.or(call.call.lease))
        .with(call.subjects())
}
