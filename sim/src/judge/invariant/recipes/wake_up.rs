//! L19, wake-up: after 20 calm seconds without progress, no live session still waits or has an item
//! in a queue. Not checked while an ended session's items await their revoke, which L1 covers.
//!
//! An overloaded member is not calm: a session's request that times out behind `Config::queue` others
//! restarts the 20 seconds. S9e checks that those requests are admitted.

use std::collections::BTreeMap;
use std::time::Duration;

use lessor::driver::simulation::QUEUES;
use lessor::{Entry, Item, MemberId, Request};

use super::{Rule, Sessions};
use crate::judge::{Check, End, Fact, PropertyDef, RecipeEvent, Scene};
use crate::model::State;

#[derive(Default)]
pub(crate) struct WakeUp {
    state: State,
    progress: Duration,
    /// Each member's calls that need a permit, and whether all permits were taken when they were sent.
    calls: BTreeMap<MemberId, BTreeMap<u64, bool>>,
    /// When a session's request last timed out under overload.
    overloaded: Duration,
}

impl Rule for WakeUp {
    const PROPERTY: PropertyDef = PropertyDef::liveness("L19", "wake-up");

    fn on_recipe(&mut self, sessions: &Sessions, _: &str, event: &RecipeEvent<'_>) -> Check {
        if let RecipeEvent::Waits { .. } | RecipeEvent::Acquired(_) = event {
            self.progress = sessions.now;
        }
        Check::skip()
    }

    fn on_entry(&mut self, now: Duration, entry: &Entry) {
        if self.state.apply(entry).items.iter().any(is_queued) {
            self.progress = now;
        }
    }

    fn on_fact(&mut self, sessions: &Sessions, scene: &Scene<'_>, fact: &Fact<'_>) {
        match fact {
            Fact::Sent { call, request } if !matches!(request, Request::Renew { .. }) => {
                let calls = self.calls.entry(scene.member).or_default();
                let is_full = scene.has_queue && calls.len() >= scene.config.queue.get() as usize;
                calls.insert(*call, is_full);
            }
            Fact::GivenUp { call, request } | Fact::Left { call, request, unknown: true } => {
                let waited = self.calls.entry(scene.member).or_default().remove(call);
                let is_of_session = request.lease().is_some_and(|lease| sessions.is_live(lease));
                if waited == Some(true) && is_of_session {
                    self.overloaded = scene.now;
                }
            }
            Fact::Left { call, .. } => {
                self.calls.entry(scene.member).or_default().remove(call);
            }
            Fact::Opened { .. } => drop(self.calls.remove(&scene.member)),
            _ => {}
        }
    }

    fn on_end(&mut self, sessions: &Sessions, end: &End) -> Check {
        let mut items = self.state.holders.iter().filter(|(item, _)| is_queued(item));
        let calm = self.progress.max(self.overloaded).max(end.stable_since);
        let due = calm + Duration::from_secs(20) + end.latency;
        if !end.owed
            || end.primary.is_none()
            || sessions.now < due
            || !items.clone().all(|(_, id)| sessions.is_live(*id))
        {
            return Check::skip();
        }
        match (sessions.live.iter().find(|(_, session)| session.attempt.is_some()), items.next()) {
            (Some((client, _)), _) => {
                Check::fail(format_args!("{client} to get its turn"), "no progress")
            }
            (_, Some((item, lease))) => Check::fail("empty queues", item).with_lease(*lease),
            (None, None) => Check::pass(),
        }
    }
}

fn is_queued(item: &Item) -> bool {
    item.key().starts_with(QUEUES)
}
