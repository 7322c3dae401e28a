//! L19, wake-up: after 20 calm seconds without progress, no live session still waits or has an item
//! in a queue. Not checked while an ended session's items await their revoke, which L1 covers.

use std::time::Duration;

use lessor::driver::simulation::QUEUES;
use lessor::{Entry, Item};

use super::{Rule, Sessions};
use crate::judge::{Check, End, PropertyDef, RecipeEvent};
use crate::model::State;

#[derive(Default)]
pub(crate) struct WakeUp {
    state: State,
    progress: Duration,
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

    fn on_end(&mut self, sessions: &Sessions, end: &End) -> Check {
        let mut items = self.state.holders.iter().filter(|(item, _)| is_queued(item));
        let is_live = |lease| sessions.live.values().any(|session| session.lease == lease);
        let due = self.progress.max(end.stable_since) + Duration::from_secs(20) + end.latency;
        if !end.owed
            || end.primary.is_none()
            || sessions.now < due
            || !items.clone().all(|(_, id)| is_live(*id))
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
