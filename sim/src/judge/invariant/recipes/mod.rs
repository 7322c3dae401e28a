//! Checkers of locks, elections and watches, from what the built-in clients report and from the log.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use lessor::{Entry, LeaseId, LogIndex};

use crate::judge::{
    Check, Checker, ClusterEvent, End, Event, Fact, Kind, PropertyDef, RecipeEvent, Scene,
};
use crate::scenario::Scenario;

pub(super) mod locks;
#[cfg(test)]
mod tests;
pub(super) mod watch;

/// One property. It starts afresh when the cluster is restored.
pub(super) trait Rule: Default + Send + 'static {
    const PROPERTY: PropertyDef;

    /// `sessions` is the state before the event.
    fn on_recipe(&mut self, sessions: &Sessions, client: &str, event: &RecipeEvent<'_>) -> Check;

    fn on_entry(&mut self, _now: Duration, _entry: &Entry) {}

    fn on_fact(&mut self, _sessions: &Sessions, _scene: &Scene<'_>, _fact: &Fact<'_>) {}

    fn on_end(&mut self, _sessions: &Sessions, _end: &End) -> Check {
        Check::skip()
    }
}

/// Runs a [`Rule`] as a checker.
#[derive(Default)]
pub(super) struct Recipe<R> {
    applies: bool,
    sessions: Sessions,
    rule: R,
}

/// The sessions whose client runs and whose lease the log has not revoked. Others have no guarantees but their tokens.
#[derive(Default)]
pub(super) struct Sessions {
    now: Duration,
    live: BTreeMap<String, Session>,
    revoked: BTreeSet<LeaseId>,
}

struct Session {
    lease: LeaseId,
    attempt: Option<Attempt>,
}

#[derive(Clone, Copy)]
struct Attempt {
    is_election: bool,
    is_try: bool,
    called: Duration,
    queued: Option<Duration>,
    token: Option<LogIndex>,
}

impl<R: Rule> Recipe<R> {
    pub(super) fn new(scenario: &Scenario) -> Self {
        Self {
            applies: scenario.steps.iter().any(|step| step.action.injects("recipes")),
            ..Self::default()
        }
    }

    fn on_agreed(&mut self, now: Duration, entry: &Entry, revoked: Option<LeaseId>) {
        self.sessions.revoked.extend(revoked);
        self.sessions.live.retain(|_, session| Some(session.lease) != revoked);
        self.rule.on_entry(now, entry);
    }
}

impl<R: Rule> Checker for Recipe<R> {
    const PROPERTY: PropertyDef = R::PROPERTY;

    fn applies(&self) -> bool {
        self.applies
    }

    fn on_event(&mut self, event: &Event<'_>) -> Check {
        self.sessions.now = event.now;
        match event.kind {
            Kind::BeganAnew { entries, .. } => {
                (self.sessions, self.rule) = Default::default();
                for entry in entries {
                    self.rule.on_entry(event.now, entry);
                }
            }
            Kind::Ended(end) => return self.rule.on_end(&self.sessions, end),
            _ => {}
        }
        Check::skip()
    }

    fn on_fact(&mut self, scene: &Scene<'_>, fact: &Fact<'_>) -> Check {
        self.rule.on_fact(&self.sessions, scene, fact);
        // Not `Kind::Committed`: a crash can still take that entry from a local log.
        if let Fact::Agreed { entry, applied } = fact {
            self.on_agreed(scene.now, entry, applied.revoked.as_ref().map(|(id, _)| *id));
        }
        Check::skip()
    }

    fn on_cluster_event(&mut self, now: Duration, event: &ClusterEvent<'_>) -> Check {
        let ClusterEvent::Recipe(client, event) = event else { return Check::skip() };
        self.sessions.now = now;
        let check = self.rule.on_recipe(&self.sessions, client, event);
        self.sessions.update(client, event);
        check
    }
}

impl Sessions {
    fn attempt(&self, client: &str) -> Option<Attempt> {
        self.live.get(client)?.attempt
    }

    fn is_live(&self, lease: LeaseId) -> bool {
        self.live.values().any(|session| session.lease == lease)
    }

    /// The other clients' attempts at the same lock or election.
    fn rivals(&self, client: &str, own: Attempt) -> impl Iterator<Item = (&String, Attempt)> {
        let all = self.live.iter().filter_map(|(name, session)| Some((name, session.attempt?)));
        all.filter(move |(name, attempt)| *name != client && attempt.is_election == own.is_election)
    }

    fn update(&mut self, client: &str, event: &RecipeEvent<'_>) {
        match (event, self.live.get_mut(client).map(|session| &mut session.attempt)) {
            (&RecipeEvent::Opened(lease), _) if !self.revoked.contains(&lease) => {
                self.live.insert(client.to_owned(), Session { lease, attempt: None });
            }
            (RecipeEvent::Exited, _) => drop(self.live.remove(client)),
            (&RecipeEvent::Waits { is_election, is_try }, Some(attempt)) => {
                *attempt = Some(Attempt {
                    is_election,
                    is_try,
                    called: self.now,
                    queued: None,
                    token: None,
                });
            }
            (RecipeEvent::Queued, Some(Some(attempt))) => attempt.queued = Some(self.now),
            (RecipeEvent::Acquired(token), Some(Some(attempt))) => attempt.token = Some(*token),
            (RecipeEvent::Released, Some(attempt)) => *attempt = None,
            _ => {}
        }
    }
}
