//! How much of each bounded resource a process uses beyond its idle level.

use std::collections::BTreeMap;
use std::time::Duration;

use lessor::MemberId;

#[derive(Default)]
pub(crate) struct Levels(BTreeMap<(Owner, Resource), Level>);

/// One process of a member or a client, identified by the number of its start.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Owner {
    Member(MemberId, u64),
    Client(usize, u64),
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, strum::Display)]
pub(crate) enum Resource {
    #[strum(to_string = "queue places without a request")]
    QueuePlaces,
    #[strum(to_string = "snapshot transfers")]
    Snapshots,
    #[strum(to_string = "connections without a client")]
    Connections,
    #[strum(to_string = "calls")]
    Calls,
}

#[derive(Clone, Copy)]
pub(crate) struct Level {
    pub(crate) count: usize,
    /// When the count last rose above the idle level.
    pub(crate) since: Duration,
}

impl Levels {
    pub(crate) fn set(&mut self, now: Duration, owner: Owner, resource: Resource, count: usize) {
        if count == 0 {
            self.0.remove(&(owner, resource));
        } else {
            self.0.entry((owner, resource)).or_insert(Level { count, since: now }).count = count;
        }
    }

    /// The resources that are above their idle level.
    pub(crate) fn busy(&self) -> impl Iterator<Item = (Owner, Resource, Level)> {
        self.0.iter().map(|(&(owner, resource), &level)| (owner, resource, level))
    }
}
